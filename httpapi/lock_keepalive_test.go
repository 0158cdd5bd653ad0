package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding"
)

const (
	nightlyPath    = "/v1/namespaces/jobs/locks/nightly"
	multiKeepalive = "/v1/multilock/keepalive"
)

// onOpenNode runs a test against a real node without any limits.
func onOpenNode(t *testing.T, test func(*testing.T, *rateFixture)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, newRealFixture(t, guard.Quotas{}, func(n *sharding.Node) Service { return n }))
	})
}

// onNodeWithoutReads runs a test against a real node at which no lock can be read.
func onNodeWithoutReads(t *testing.T, test func(*testing.T, *rateFixture)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, newRealFixture(t, guard.Quotas{}, func(n *sharding.Node) Service { return serviceWithoutReads{n} }))
	})
}

// serviceWithoutReads fails the reads of locks, whose cost depends on their holders and waiters.
type serviceWithoutReads struct{ *sharding.Node }

func (serviceWithoutReads) ReadLock(context.Context, api.LockRead) (*leasepb.LockView, time.Duration, error) {
	return nil, 0, errors.New("a keepalive has read a lock")
}

// post returns the body of a response that must be 200.
func (f *rateFixture) post(path, body string) string {
	f.t.Helper()
	return f.call("POST", path, body).wantStatus(http.StatusOK)
}

func (f *rateFixture) wantNotHolder(path, body string) (detail string) {
	f.t.Helper()
	return f.call("POST", path, body).wantProblem(http.StatusConflict, "not_holder")["detail"].(string)
}

func TestKeepaliveOfALockSucceedsOnlyWhileItsGrantStands(t *testing.T) {
	onNodeWithoutReads(t, func(t *testing.T, f *rateFixture) {
		for _, lock := range []string{nightlyPath, "/v1/namespaces/" + f.remote + "/locks/nightly"} {
			withLease := `{"lease":"` + f.newLease() + `"}`
			keepalive := lock + "/keepalive"
			f.wantNotHolder(keepalive, withLease)

			released := f.post(lock+"/acquire", withLease)
			f.post(keepalive, released)
			f.post(keepalive, withLease)
			f.post(lock+"/release", released)
			f.wantNotHolder(keepalive, released)
			f.wantNotHolder(keepalive, withLease)

			forced := f.post(lock+"/acquire", withLease)
			f.wantNotHolder(keepalive, released)
			f.wantNotHolder(lock+"/release", released)
			f.post(multiKeepalive, withLease)
			f.post(lock+"/force-release", `{"reason":"it hangs","lock_delay":"0s"}`)
			f.wantNotHolder(keepalive, withLease)
			for _, r := range [][2]string{{keepalive, forced}, {multiKeepalive, forced}, {multiKeepalive, withLease}} {
				if detail := f.wantNotHolder(r[0], r[1]); !strings.Contains(detail, `/nightly" was taken away (it hangs)`) {
					t.Errorf("%s %s: %s", r[0], r[1], detail)
				}
			}

			regained := f.post(lock+"/acquire", withLease)
			f.wantNotHolder(keepalive, forced)
			f.post(keepalive, regained)
			f.post(multiKeepalive, withLease)
			f.post("/v1/leases/revoke", withLease)
			f.call("POST", keepalive, regained).wantProblem(http.StatusNotFound, "lease_not_found")
		}
	})
}

func TestKeepaliveOfALockRenewsAndKeepsTheTTL(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		a := f.call("POST", acquirePath, `{"ttl":"2s"}`)
		grant := a.wantStatus(http.StatusOK)
		for range 5 {
			time.Sleep(time.Second)
			f.post(nightlyPath+"/keepalive", grant)
		}
		f.post(nightlyPath+"/keepalive", `{"lease":"`+a.header.Get("Lockd-Lease")+`","ttl":"5s"}`)
		if renewal := f.post(nightlyPath+"/keepalive", grant); !strings.Contains(renewal, `"ttl":"5s"`) {
			t.Errorf("the grant has changed the TTL: %s", renewal)
		}
		time.Sleep(10 * time.Second)
		f.call("POST", nightlyPath+"/keepalive", grant).wantProblem(http.StatusNotFound, "lease_not_found")
	})
}

// A view of a lock lists only its first hundred holders.
func TestKeepaliveTellsManySharedHoldersApart(t *testing.T) {
	onNodeWithoutReads(t, func(t *testing.T, f *rateFixture) {
		var holders []*answered
		for range 250 {
			holders = append(holders, f.call("POST", acquirePath, `{"mode":"shared"}`))
		}
		for i, a := range holders {
			withLease := `{"lease":"` + a.header.Get("Lockd-Lease") + `"`
			othersToken := holders[(i+1)%len(holders)].header.Get("Lockd-Token")
			f.post(nightlyPath+"/keepalive", a.text)
			f.post(nightlyPath+"/keepalive", withLease+"}")
			f.wantNotHolder(nightlyPath+"/keepalive", withLease+`,"token":`+othersToken+"}")
		}
	})
}

func TestKeepaliveOfAMultilockNeedsEveryLock(t *testing.T) {
	onNodeWithoutReads(t, func(t *testing.T, f *rateFixture) {
		var locks []string
		for i := range 64 {
			locks = append(locks, fmt.Sprintf(`{"namespace":%q,"lock":"%d"}`, []string{"jobs", f.remote}[i%2], i))
		}
		a := f.call("POST", multiAcquire, `{"locks":[`+strings.Join(locks, ",")+`]}`)
		f.post(multiKeepalive, a.text) // before the other group has learned of the commit (R4)
		withLease := `{"lease":"` + a.header.Get("Lockd-Lease") + `"`
		f.post("/v1/namespaces/"+f.remote+"/locks/63/release", withLease+"}")
		if detail := f.wantNotHolder(multiKeepalive, a.text); !strings.Contains(detail, f.remote+"/63") {
			t.Errorf("the detail is %q", detail)
		}
		f.post(multiKeepalive, withLease+`,"locks":[`+strings.Join(locks[:63], ",")+`]}`)
		f.call("POST", multiKeepalive, withLease+`,"locks":[]}`).wantInvalid("locks")
	})
}

func TestKeepaliveInDoubtIsNeitherSuccessNorLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := prepare(t, &fakeService{check: func(ctx context.Context, c *lease.LockCheck) {
			switch c.Lock {
			case "leaderless":
				c.Err = &api.UnavailableError{Reason: "no leader"}
			case "silent":
				<-ctx.Done()
				c.Err = ctx.Err()
			case "held":
				c.IsHeld = true
			default:
				c.Err = lease.ErrNotHolder
			}
		}})
		keepalive := func(first, second string) *answered {
			const body = `{"lease":%q,"locks":[{"namespace":"a","lock":%q},{"namespace":"a","lock":%q}]}`
			return n.call("POST", multiKeepalive, fmt.Sprintf(body, fakeLeaseSecret, first, second))
		}
		for _, doubtful := range []string{"leaderless", "silent"} {
			keepalive(doubtful, "free").wantProblem(http.StatusConflict, "not_holder")
			began := time.Now()
			keepalive("held", doubtful).wantProblem(http.StatusGatewayTimeout, "outcome_unknown")
			if time.Since(began) > 5*time.Second {
				t.Errorf("the %s lock took %v", doubtful, time.Since(began))
			}
		}
	})
}

// The lifetime suite finds the routes that renew by this ending, and requires a holder for each.
func TestRoutesThatRenewEndInKeepalive(t *testing.T) {
	for _, r := range prepare(t, new(fakeService)).server.allRoutes() {
		if (r.countedAs == asRenewal) != strings.HasSuffix(r.path, "/keepalive") {
			t.Errorf("%s %s", r.method, r.path)
		}
	}
}
