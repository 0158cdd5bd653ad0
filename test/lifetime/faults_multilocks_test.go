package lifetime

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"

	"lockd/api"
)

// multilockCallers is the full size of these floods.
const multilockCallers = 1000

// floodWithLongMultilocks sends large acquires that each need one vote from another group, in an early round (R44).
func floodWithLongMultilocks(w *world) (end func()) {
	namespaces := make([]string, 64) // the most that an acquire may name
	for i := range namespaces {
		namespaces[i] = lockName(w.locks[1]).Namespace
	}
	namespaces[len(namespaces)-1] = lockName(w.locks[2]).Namespace
	return w.cycleMultilocks("long multi-locks", namespaces, func() string { return "" }).stop
}

// floodWithWideMultilocks sends acquires that each cause many entries in all groups, and create their leases.
func floodWithWideMultilocks(w *world) (end func()) {
	return w.cycleMultilocks("wide multi-locks", wideNamespaces(), func() string { return "" }).stop
}

// floodWithLeasedMultilocks sends the same acquires under existing leases, so that they are ordinary transactions.
func floodWithLeasedMultilocks(w *world) (end func()) {
	namespaces := wideNamespaces()
	leases := make([]string, scaled(multilockCallers))
	for i := range leases {
		leases[i] = w.createFloodLease(namespaces[i%len(namespaces)])
	}
	var calls atomic.Int64
	nextLease := func() string { return leases[int(calls.Add(1))%len(leases)] }
	return w.cycleMultilocks("wide multi-locks of leases", namespaces, nextLease).stop
}

func wideNamespaces() (namespaces []string) {
	for i := range 16 {
		namespaces = append(namespaces, fmt.Sprint("wide", i))
	}
	return namespaces
}

// cycleMultilocks acquires and releases new locks, one for each element of namespaces. nextLease returns "" for an
// acquire that creates its lease.
func (w *world) cycleMultilocks(name string, namespaces []string, nextLease func() string) *flood {
	return w.startFlood(name, scaled(multilockCallers), func(f *flood) error {
		defer f.pace()
		options := api.AcquireOptions{Lease: nextLease()}
		if options.Lease == "" {
			options.TTL = bystanderTTL.String()
		}
		names := make([]api.LockName, len(namespaces))
		for i, namespace := range namespaces {
			names[i] = api.LockName{Namespace: namespace, Lock: strings.Repeat(rand.Text(), 8)} // 208 bytes
		}
		var grant json.RawMessage
		if err := f.send(post(multilockPath, "", multilockRequest(options, names)), &grant); err != nil {
			return err
		}
		return f.send(post("/v1/multilock/release", "", grant), new(struct{}))
	})
}
