package httpapi

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// limitedNode serves two callers, ci and web. refusals has the quotas that were exceeded.
func limitedNode(t *testing.T, svc *fakeService, q guard.Quotas) (n *node, ci, web []string, refusals chan api.Quota) {
	ciText, ciToken := tokenFor(1, "ci", "lock")
	webText, webToken := tokenFor(2, "web", "lock")
	svc.policy, refusals = policyOf(ciToken, webToken), make(chan api.Quota, 1000)
	n = start(t, svc, func(c *Config) {
		c.Quotas, c.CountRefusal = q, func(q api.Quota) { refusals <- q }
	})
	return n, bearer(ciText), bearer(webText), refusals
}

// exhaust sends requests until one is refused.
func (n *node) exhaust(caller []string) *answered {
	for {
		if a := n.ask("POST", acquirePath, "", caller...); a.status != http.StatusOK {
			return a
		}
	}
}

// A caller that has used up its requests can still keep its locks and give them back.
func TestRenewalsAndReleasesAreNeverLimited(t *testing.T) {
	n, ci, web, refusals := limitedNode(t, new(fakeService), guard.Quotas{RequestsPerSecond: 1})
	p := n.exhaust(ci).wantProblem(http.StatusTooManyRequests, "quota_exceeded")
	if after, _ := p["retry_after_ms"].(float64); p["quota"] != "caller_rate" || after < 1 || after > 1000 {
		t.Errorf("refused with %v", p)
	}
	if q := <-refusals; q != api.CallerRate {
		t.Errorf("counted as %q", q)
	}
	n.ask("POST", acquirePath, "", web...).wantStatus(http.StatusOK)
	for _, rt := range n.server.allRoutes() {
		if rt.needs != needsName {
			continue
		}
		n.exhaust(ci)
		e := examples[rt.method+" "+rt.path]
		n.ask(rt.method, e.path, e.body, ci...).wantStatus(http.StatusOK)
	}
}

func TestWaitsOfACaller(t *testing.T) {
	waiting := make(chan struct{})
	svc := &fakeService{do: func(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		if cmd.GetAcquire().WaitMs > 0 {
			waiting <- struct{}{}
			<-ctx.Done()
		}
		return nil, lease.ErrNotHolder
	}}
	n, ci, web, refusals := limitedNode(t, svc, guard.Quotas{Waits: 1})
	const body, events = `{"wait":"1m"}`, "/v1/namespaces/jobs/events"
	wait := func(caller []string) net.Conn {
		conn := n.raw(fmt.Sprintf("POST %s HTTP/1.1\r\nHost: localhost\r\n%s: %s\r\nContent-Length: %d\r\n\r\n%s", acquirePath, caller[0], caller[1], len(body), body))
		<-waiting
		return conn
	}
	first := wait(ci)
	for path, method := range map[string]string{acquirePath: "POST", "/v1/namespaces/jobs/locks/nightly?index=1&wait=1m": "GET", events: "GET"} {
		p := n.ask(method, path, body, ci...).wantProblem(http.StatusTooManyRequests, "quota_exceeded")
		if q := <-refusals; p["quota"] != "caller_waits" || q != api.CallerWaits {
			t.Errorf("%s: refused with %v, and counted as %q", path, p, q)
		}
	}
	n.ask("POST", acquirePath, "", ci...).wantProblem(http.StatusConflict, "not_holder") // does not wait
	wait(web)
	first.Close()
	for n.ask("HEAD", events, "", ci...).status != http.StatusOK { // the node notices soon that the client has left
	}
}

func TestWebPageCountsAsOneRequest(t *testing.T) {
	n, ci, _, _ := limitedNode(t, new(fakeService), guard.Quotas{RequestsPerSecond: 1})
	n.ask("GET", "/ui/locks", "", ci...).wantStatus(http.StatusOK) // it lists the namespaces, and then their locks
	for n.ask("GET", "/ui/locks", "", ci...).status != http.StatusTooManyRequests {
	}
}
