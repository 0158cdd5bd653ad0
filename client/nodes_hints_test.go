package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

const hintNode = "leader:8080"

// hintRig is a cluster at the configured address "a", whose responses name hintNode as the leader.
// Its fields may change while no request is open.
type hintRig struct {
	t *testing.T
	c *Client
	f *fakeCluster

	cluster, hintCluster string
	atHint               func(*fakeRequest) any // nil: as the configured node
}

func withHint(t *testing.T, test func(*hintRig)) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		h := &hintRig{t: t, c: c, f: f, cluster: "ours", hintCluster: "ours"}
		c.nodes, c.Credentials = newNodeList([]string{"https://a"}), Credentials{AccessToken: "secret"}
		f.leader = hintNode
		f.clusterOf = func(node string) string {
			if node == hintNode {
				return h.hintCluster
			}
			return h.cluster
		}
		f.answer = func(r *fakeRequest) any {
			switch {
			case r.node == hintNode && h.atHint != nil:
				return h.atHint(r)
			case r.isFor("keepalive"):
				return renewAll(r, c.ttl())
			}
			return grantFor(c.ttl())
		}
		test(h)
	})
}

func (h *hintRig) lock() *Lock {
	h.t.Helper()
	l, err := h.c.TryLock(h.t.Context(), Exclusive("jobs/nightly"))
	if err != nil {
		h.t.Fatal(err)
	}
	synctest.Wait() // for the probe
	return l
}

func (h *hintRig) unlock(l *Lock) {
	h.t.Helper()
	if err := l.Unlock(); err != nil {
		h.t.Fatal(err)
	}
	synctest.Wait()
}

// wantNodes checks which nodes got the requests for an action.
func (h *hintRig) wantNodes(action string, want ...string) {
	h.t.Helper()
	var nodes []string
	for _, r := range h.f.sent(action) {
		nodes = append(nodes, r.node)
		if named := r.Header.Get(clusterHeader); action != "healthz" && (named != "") != (r.node == hintNode) {
			h.t.Errorf("the request to %s names the cluster %q", r.node, named)
		}
	}
	if !slices.Equal(nodes, want) {
		h.t.Errorf("%s went to %q, want %q", action, nodes, want)
	}
}

func always(answer any) func(*fakeRequest) any { return func(*fakeRequest) any { return answer } }

// badHints are what may listen at a hint, with the cluster that it names.
var badHints = map[string]struct {
	cluster string
	answer  func(*fakeRequest) any
}{
	"another cluster grants":         {"theirs", always(&api.Grant{Token: 1, Validity: grantFor(time.Hour).Validity})},
	"a nameless server grants":       {"", always(&api.Grant{Token: 1, Validity: grantFor(time.Hour).Validity})},
	"another cluster refuses":        {"theirs", always(problem(http.StatusMisdirectedRequest, api.WrongCluster))},
	"a stranger knows no such lease": {"", always(problem(http.StatusNotFound, api.LeaseNotFound))},
	"a stranger's lock is held":      {"", always(refusedHeld)},
	"another program":                {"", always(problem(http.StatusNotFound, ""))},
	"our node without our proxy":     {"ours", always(problem(http.StatusUnauthorized, "unauthenticated"))},
	"no TLS":                         {"", always(http.ErrSchemeMismatch)},
	"a wrong certificate":            {"", always(&tls.CertificateVerificationError{Err: errConnection})},
	"silence":                        {"", func(*fakeRequest) any { return hang() }},
}

func TestBadHintGetsOnlyAProbe(t *testing.T) {
	for name, bad := range badHints {
		t.Run(name, func(t *testing.T) {
			withHint(t, func(h *hintRig) {
				h.hintCluster, h.atHint = bad.cluster, bad.answer
				for range 2 {
					h.unlock(h.lock())
					time.Sleep(2 * hintTimeout)
				}
				h.wantNodes("acquire", "a", "a")
				h.wantNodes("release", "a", "a")
				h.wantNodes("healthz", hintNode)
				if token := h.f.sent("healthz")[0].Header.Get("Authorization"); token != "" {
					h.t.Errorf("the probe has sent %q", token)
				}
			})
		})
	}
}

func TestCallCompletesAfterAConfirmedHintGoesBad(t *testing.T) {
	for name, bad := range badHints {
		for _, action := range []string{"acquire", "release"} {
			t.Run(name+"/"+action, func(t *testing.T) {
				withHint(t, func(h *hintRig) {
					l := h.lock()
					h.hintCluster, h.atHint = bad.cluster, bad.answer
					if action == "release" {
						h.unlock(l)
						h.wantNodes(action, hintNode, "a")
					} else {
						if token := h.lock().Token(); token != l.Token() {
							h.t.Errorf("token %d is not from our cluster", token)
						}
						h.wantNodes(action, "a", hintNode, "a")
					}
					sent := h.f.sent(action)
					first, retry := sent[len(sent)-2], sent[len(sent)-1]
					if retry.key != first.key || retry.sentAt-first.sentAt > hintTimeout { // on the bubble's clock
						h.t.Errorf("key %q after %q, %v later", retry.key, first.key, retry.sentAt-first.sentAt)
					}
				})
			})
		}
	}
}

func TestRefusalOfAConfirmedHintCounts(t *testing.T) {
	withHint(t, func(h *hintRig) {
		h.unlock(h.lock())
		h.atHint = always(refusedHeld)
		if _, err := h.c.TryLock(h.t.Context(), Exclusive("jobs/nightly")); !errors.Is(err, ErrHeld) {
			h.t.Error(err)
		}
		h.wantNodes("acquire", "a", hintNode)
	})
}

// The request at the hint holds the place in the queue, so it must outlive the second of silence.
func TestWaitAtAHintStaysOpen(t *testing.T) {
	withHint(t, func(h *hintRig) {
		h.unlock(h.lock())
		h.f.answer = func(r *fakeRequest) any {
			if r.node != hintNode && r.isFor("acquire") {
				return hang()
			}
			if r.isFor("acquire") {
				time.Sleep(5 * hintTimeout)
			}
			return grantFor(h.c.ttl())
		}
		ctx, cancel := context.WithTimeout(h.t.Context(), time.Hour)
		defer cancel()
		if _, err := h.c.Lock(ctx, Exclusive("jobs/nightly")); err != nil {
			h.t.Fatal(err)
		}
		h.wantNodes("acquire", "a", hintNode, "a")
	})
}

// A node of the replaced cluster still runs at the hint.
func TestClientMovesToARestoredCluster(t *testing.T) {
	withHint(t, func(h *hintRig) {
		h.unlock(h.lock())
		h.cluster = "restored"
		if err := h.c.Do(h.t.Context(), Request{Path: "/v1/cluster"}, nil); err != nil {
			h.t.Fatal(err)
		}
		h.unlock(h.lock())
		h.wantNodes("acquire", "a", "a")
		h.hintCluster = "restored"
		time.Sleep(failedHintPause)
		h.unlock(h.lock())
		h.wantNodes("release", hintNode, "a", hintNode)
	})
	withHint(t, func(h *hintRig) { // a client that talks only to the hint
		h.unlock(h.lock())
		h.cluster = "restored"
		time.Sleep(hintLifetime)
		h.unlock(h.lock())
		h.wantNodes("acquire", "a", "a")
		h.wantNodes("release", hintNode, "a")
	})
}

func TestKeepalivesDoNotFollowHints(t *testing.T) {
	withHint(t, func(h *hintRig) {
		h.c.TTL = 3 * time.Second
		h.lock()
		time.Sleep(h.c.TTL / 2)
		h.wantNodes("keepalive", "a")
	})
}

func TestHintsThatAreNotFollowed(t *testing.T) {
	check := func(h *hintRig) {
		h.unlock(h.lock())
		h.wantNodes("release", "a")
		h.wantNodes("healthz")
	}
	withHint(t, func(h *hintRig) {
		h.cluster, h.hintCluster = "", "" // a proxy drops the header
		check(h)
	})
	t.Setenv("LOCKD_IGNORE_LEADER_HINTS", "1")
	withHint(t, check)
}

func TestCloseDoesNotWaitForAProbe(t *testing.T) {
	withHint(t, func(h *hintRig) {
		h.atHint = func(*fakeRequest) any { return hang() }
		h.lock()
		if err := h.c.Close(); err != nil || h.f.elapsed() != 0 {
			h.t.Errorf("%v after %v on the bubble's clock", err, h.f.elapsed())
		}
	})
}

func TestHintErrorBlamesTheAddressOnlyIfItIsUnusable(t *testing.T) {
	paused := &Error{*problem(http.StatusServiceUnavailable, api.Unavailable)}
	if got := (hintError{paused}).Error(); got != paused.Error() {
		t.Errorf("the leader has responded, but the error is %q", got)
	}
	for _, cause := range []error{
		errSilentNode, newError(http.StatusBadGateway, nil),
		&Error{*problem(http.StatusUnauthorized, "unauthenticated")},
	} {
		if got := (hintError{cause}).Error(); got != "the leader's address is of no use: "+cause.Error() {
			t.Errorf("got %q", got)
		}
	}
}
