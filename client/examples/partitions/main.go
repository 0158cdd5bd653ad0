// Partitions is an example of workers that share the partitions of a queue. Start it on any number of hosts:
//
//	LOCKD_ADDR=10.0.0.1:8080 go run ./client/examples/partitions -partitions 24
//
// Each member holds the shared lock partitions/members, and watches who else does. From that list, all members compute
// the same assignment, and each leads its share. While the list changes, they may briefly disagree. A partition still
// never has two workers, because its own lock decides.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"lockd/client"
)

func main() {
	namespace := flag.String("namespace", "partitions", "the namespace of the locks")
	count := flag.Int("partitions", 24, "the number of partitions, which must be the same for all members")
	flag.Parse()
	if err := run(*namespace, *count); err != nil {
		log.Fatal(err)
	}
}

func run(namespace string, count int) error {
	// Without this, SIGTERM would leave the partitions without a worker for a TTL.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c := client.New()
	c.TTL = 10 * time.Second // for how long a crashed member keeps its partitions
	m := member{client: c, group: namespace + "/members", partitions: partitionNames(namespace, count), work: consume}
	return errors.Join(m.run(ctx), c.Close())
}

func partitionNames(namespace string, count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprintf("%s/p%d", namespace, i))
	}
	return names
}

// consume stands for the work on a partition. Real work passes token to its storage, and stops when ctx is done.
func consume(ctx context.Context, partition string, token uint64) error {
	fmt.Println("leading", partition, "with token", token)
	<-ctx.Done()
	fmt.Println("leaving", partition)
	return nil
}
