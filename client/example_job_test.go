package client_test

import (
	"context"
	"fmt"
	"time"

	"lockd/client"
)

// Three replicas start a job, and one runs it.
func ExampleClient_RunJob_replicas() {
	c := client.New()
	defer c.Close()
	ctx := context.Background()
	sendInvoices := func(context.Context, uint64) error {
		fmt.Println("sent")
		return nil
	}
	for range 3 {
		nightly := client.JobOptions{Hold: 2 * time.Hour, OverdueAfter: 26 * time.Hour}
		ran, err := c.RunJob(ctx, nightly, "cron/billing", sendInvoices)
		fmt.Println(ran, err)
	}
	// Output:
	// sent
	// true <nil>
	// false <nil>
	// false <nil>
}
