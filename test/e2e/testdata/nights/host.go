// This program and the others in its directory run ./report as a scheduled job, each with one library. Their arguments
// are the hold and the TTL in seconds, and overdue_after. Like lockd run -q, they exit silently with 75 if another run
// stands for theirs.
package main

import (
	"context"
	"log"
	"os"
	"os/exec"
	"time"

	"lockd/client"
)

func main() {
	options := client.JobOptions{
		Hold: seconds(os.Args[1]), TTL: seconds(os.Args[2]), Metadata: map[string]string{"overdue_after": os.Args[3]},
	}
	ran, err := client.New().RunJob(context.Background(), options, "jobs/nightly", report)
	if err != nil {
		log.Fatal(err)
	}
	if !ran {
		os.Exit(75)
	}
}

func report(ctx context.Context, _ uint64) error { return exec.CommandContext(ctx, "./report").Run() }

func seconds(number string) time.Duration {
	d, err := time.ParseDuration(number + "s")
	if err != nil {
		log.Fatal(err)
	}
	return d
}
