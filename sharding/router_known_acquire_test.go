package sharding

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"lockd/internal/overload"
)

// R35: a node without room for new waits recognizes one that another node has queued, wherever its key is stored.
func TestR35FullNodeAcceptsOnlyQueuedWaits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		namespaces := inGroups(t, nodes[0])
		here, there := namespaces[0], namespaces[1]
		rival, errFull := leaseIn(t, nodes[0], there), errors.New("the node is full")
		full := overload.RefuseNewWork(t.Context(), errFull)
		for i, id := range [][]byte{nil, leaseIn(t, nodes[0], here)} {
			for j, in := range [][]string{{here}, {there}, {here, there}} {
				w := withdrawable{t: t, lease: id}
				for k, namespace := range in {
					w.locks = append(w.locks, fmt.Sprintf("%s/%d-%d-%d", namespace, i, j, k))
				}
				last := w.locks[len(w.locks)-1]
				blocking, ended := held(t, nodes[0], rival, last), make(chan error, len(nodes))
				acquire := func(ctx context.Context, n *Node) {
					_, err := n.ExecuteCommand(ctx, w.command())
					ended <- err
				}
				acquire(full, nodes[1])
				if err := <-ended; !errors.Is(err, errFull) {
					t.Fatalf("%v: a new wait ends with %v", w.locks, err)
				}
				go acquire(t.Context(), nodes[0])
				within(t, time.Minute, "the acquire waits", func() bool {
					return readLockByName(t, nodes[0], last).QueueLength == 1
				})
				go acquire(full, nodes[1])
				go acquire(full, nodes[2])
				time.Sleep(time.Second) // virtual; the group must recognize the wait, and not only its grant
				if _, err := nodes[0].ExecuteCommand(t.Context(), release(blocking)); err != nil {
					t.Fatal(err)
				}
				if err := errors.Join(<-ended, <-ended, <-ended); err != nil {
					t.Errorf("%v: the requests of a queued wait end with %v", w.locks, err)
				}
			}
		}
	})
}
