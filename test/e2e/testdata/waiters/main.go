// Command waiters lets many clients wait for one lock until it is killed. BenchmarkWaiters builds it with the client of
// several releases.
package main

import (
	"context"
	"flag"
	"log"
	"time"

	"lockd/client"
)

func main() {
	count := flag.Int("count", 1, "number of clients")
	ttl := flag.Duration("ttl", 30*time.Second, "TTL of each")
	arrival := flag.Duration("arrival", 17*time.Second, "time within which they begin")
	name := flag.String("lock", "", "the lock")
	flag.Parse()
	for range *count {
		c := client.New(flag.Args()...)
		c.TTL = *ttl
		go func() {
			_, err := c.Lock(context.Background(), client.Exclusive(*name))
			log.Fatalf("a wait has ended, with the error %v", err)
		}()
		time.Sleep(*arrival / time.Duration(*count))
	}
	select {}
}
