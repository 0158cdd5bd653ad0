package lifetime

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	consul "github.com/hashicorp/consul/api"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// A patientUser is the client of bystanders. It can hold several locks at a time.
type patientUser struct {
	user
	ttl time.Duration
	// spansGroups: it also holds a lock in a second group, and needs both.
	spansGroups bool
}

// createPatientUsers returns a user with bystanderTTL for each client and route, and enough users with longTTL that
// some connection of theirs goes through the Service to each node.
func (w *world) createPatientUsers() (users []patientUser) {
	for _, r := range []route{{"direct", w.cluster.addrs(restPort)}, w.haproxy.rest, w.haproxy.service} {
		var env []string
		if len(r.addrs) == 1 {
			env = []string{"LOCKD_IGNORE_LEADER_HINTS=1"} // or the client would bypass the proxy
		}
		for _, c := range adapter.Clients {
			process := adapter.Start(w.t, adapter.Options{
				CommandLine: c.CommandLine(w.t), Addrs: r.addrs, Owner: "bystander/" + string(c) + "/" + r.name,
				TTL: bystanderTTL, Env: env, Stderr: w.log.Writer(),
			})
			users = append(users, patientUser{user: program{w, c, r, process}.user(), ttl: bystanderTTL})
		}
		for _, renewal := range slices.Sorted(maps.Keys(renewals)) {
			users = append(users, w.patientLeaseUser(r, renewal, bystanderTTL))
		}
	}
	for range w.cluster.Nodes {
		users = append(users, w.patientLeaseUser(w.haproxy.service, byLease, longTTL))
	}
	return users
}

// patientLeaseUser returns a user that renews at one of the routes in renewals.
func (w *world) patientLeaseUser(r route, renewal string, ttl time.Duration) patientUser {
	rest := client.New(r.addrs...) // with connections of its own
	take := func(ctx context.Context, locks []string) (grant, error) {
		l, err := createLease(ctx, rest, r, lockName(locks[0]).Namespace, ttl)
		if err != nil {
			return grant{}, err
		}
		renewing, cancel := context.WithCancel(ctx)
		tokens, err := l.acquire(ctx, locks)
		if err != nil {
			cancel()
			return grant{}, err // the lease expires
		}
		var renewer sync.WaitGroup
		renewer.Go(func() {
			w.renewOnTime(renewing, l, r, ttl, func(ctx context.Context) error {
				return renewals[renewal](ctx, l, locks[0])
			})
		})
		return grant{tokens, l.isValid, func() error {
			cancel()
			renewer.Wait()
			return l.delete(ctx)
		}}, nil
	}
	return patientUser{user{leaseKind, r.name + renewal, take}, ttl, renewal == byMultilock}
}

// renewOnTime follows docs/any-language.md. Nothing else may send requests for the lease meanwhile.
func (w *world) renewOnTime(ctx context.Context, l *lease, r route, ttl time.Duration, renew func(context.Context) error) {
	const retryPause = 200 * time.Millisecond
	for next, failures := now(), 0; sleep(ctx, next-now()); {
		next = now() + ttl/3
		attempt, cancel := context.WithTimeout(ctx, ttl/6)
		err := renew(attempt)
		cancel()
		if err != nil {
			w.logf("bystander lease/%s: renew at %s: %v", r.name, l.addr, err)
			failures++
			l.addr, next = r.addrs[failures%len(r.addrs)], now()+retryPause
		}
	}
}

// createConsulBystanders returns one for each node, and one behind haproxy.
func (w *world) createConsulBystanders() (bystanders []*bystander) {
	var all []string
	for _, n := range w.cluster.Nodes {
		r := route{n.Name, []string{w.cluster.addr(n.Name, consulPort)}}
		bystanders, all = append(bystanders, w.consulBystander(r, n.Name)), append(all, n.Name)
	}
	return append(bystanders, w.consulBystander(w.haproxy.consul, all...))
}

func (w *world) consulBystander(r route, tiedTo ...string) *bystander {
	c, err := consul.NewClient(&consul.Config{Address: r.addrs[0]})
	if err != nil {
		w.t.Fatal(err)
	}
	take := func(ctx context.Context, locks []string) (grant, error) {
		// docs/consul.md asks for a retry to ride out a slow election, and this TTL has room for one.
		return takeConsulLock(ctx, c, consul.LockOptions{
			Key: lockName(locks[0]).Lock, SessionName: "bystander/consul/" + r.name, MonitorRetries: 1,
		})
	}
	return &bystander{
		patientUser: patientUser{user: user{consulKind, r.name, take}, ttl: bystanderTTL},
		position:    position{namespace: lockName(consulLock).Namespace, tiedTo: tiedTo},
	}
}
