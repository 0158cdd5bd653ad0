package client_test

import (
	"context"
	"fmt"
	"log"

	"lockd/client"
)

// Reentrant is deprecated. This example shows what it does in existing programs. In new code, pass the *Lock to addRow,
// which then acquires nothing.
func ExampleOptions_reentrant() {
	c := client.New()
	defer c.Close()
	outer, err := c.Lock(context.Background(), client.Exclusive("reports/sales"))
	if err != nil {
		log.Fatal(err)
	}
	defer outer.Unlock()
	saveRow := func(_ context.Context, row string, token uint64) error {
		_, err := fmt.Println(row, "has the caller's token:", token == outer.Token())
		return err
	}

	addRow := func(ctx context.Context, row string) error { // under a lock, pass its Context()
		l, err := c.LockWith(ctx, client.Options{Reentrant: true}, client.Exclusive("reports/sales"))
		if err != nil {
			return err
		}
		defer l.Unlock()
		return saveRow(l.Context(), row, l.Token())
	}
	fmt.Println(addRow(outer.Context(), "north"))
	// Output:
	// north has the caller's token: true
	// <nil>
}
