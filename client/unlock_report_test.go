package client

import (
	"encoding/json"
	"math"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

func TestReportIsRepaired(t *testing.T) {
	for status, want := range map[int]int{0: 0, 3: 3, 255: 255, 256: 255, 512: 255, -1: 255, math.MinInt: 255} {
		if got := *newReport(status, "").ExitStatus; got != want {
			t.Errorf("status %d becomes %d, want %d", status, got, want)
		}
	}
	long := strings.Repeat("x", maxSentReasonBytes-1)
	for reason, want := range map[string]string{"disk full\r\n": "disk full", "a\xffb": "a\ufffdb", long + "äx": long + "\ufffd"} {
		if got := newReport(1, reason).Reason; got != want {
			t.Errorf("reason %.20q becomes %.20q of %d bytes, want %.20q", reason, got, len(got), want)
		}
	}
}

// releaseShapes has a Lock for each way in which a release is split into requests.
var releaseShapes = map[string]struct {
	wants         []Want
	hold          time.Duration
	isLeaseShared bool
	parts         int
}{
	"one lock":               {[]Want{Exclusive("jobs/a")}, 0, false, 1},
	"a slash":                {[]Want{Exclusive("jobs/a/b")}, 0, false, 1},
	"a slash and a Hold":     {[]Want{Exclusive("jobs/a/b")}, time.Hour, false, 1},
	"two locks":              {[]Want{Exclusive("jobs/a"), Exclusive("jobs/b")}, 0, false, 1},
	"two locks and a Hold":   {[]Want{Exclusive("jobs/a"), Exclusive("jobs/b")}, time.Hour, false, 2},
	"a shared lease":         {[]Want{Exclusive("jobs/a"), Exclusive("jobs/b")}, 0, true, 2},
	"a shared lease, a Hold": {[]Want{Exclusive("jobs/a"), Exclusive("jobs/b")}, time.Hour, true, 4},
}

// forEachRelease calls unlock for each shape, and passes the requests of the release to check.
func forEachRelease(
	t *testing.T, unlock func(*Lock) error, respond func(*fakeRequest) any,
	check func(t *testing.T, sent []*fakeRequest, parts int),
) {
	for name, shape := range releaseShapes {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				c.Hold = shape.hold
				f.answer = func(r *fakeRequest) any {
					if r.isFor("release") {
						return respond(r)
					}
					return grantFor(max(c.Hold, c.ttl()))
				}
				l, err := c.Lock(t.Context(), shape.wants...)
				if err != nil {
					t.Fatal(err)
				}
				if shape.isLeaseShared {
					l.Lease()
				}
				if err := unlock(l); err != nil {
					t.Fatal(err)
				}
				if err := l.UnlockWithStatus(9, "too late"); err != nil {
					t.Fatal(err)
				}
				sent := f.sent("release")
				for _, r := range sent {
					if strings.Contains(r.body, "lock_delay") != (shape.hold > 0) {
						t.Errorf("with a Hold of %v, a release is %s", shape.hold, r.body)
					}
				}
				check(t, sent, shape.parts)
			})
		})
	}
}

func unlockAsFailed(l *Lock) error { return l.UnlockWithStatus(3, "disk full") }

func TestUnlockReportsNothing(t *testing.T) {
	accept := func(*fakeRequest) any { return struct{}{} }
	forEachRelease(t, (*Lock).Unlock, accept, func(t *testing.T, sent []*fakeRequest, parts int) {
		if len(sent) != parts {
			t.Errorf("%d requests, want %d", len(sent), parts)
		}
		for _, r := range sent {
			if strings.Contains(r.body, "exit_status") || strings.Contains(r.body, "reason") {
				t.Errorf("a release is %s", r.body)
			}
		}
	})
}

func TestReportIsInEveryPartAndRetry(t *testing.T) {
	isKnown := make(map[string]bool)
	failOnce := func(r *fakeRequest) any {
		if !isKnown[r.key] {
			isKnown[r.key] = true
			return errConnection
		}
		return struct{}{}
	}
	forEachRelease(t, unlockAsFailed, failOnce, func(t *testing.T, sent []*fakeRequest, parts int) {
		if len(sent) != 2*parts {
			t.Errorf("%d requests, want %d", len(sent), 2*parts)
		}
		for _, r := range sent {
			if !strings.Contains(r.body, `"exit_status":3,"reason":"disk full"`) {
				t.Errorf("a release is %s", r.body)
			}
		}
	})
}

func TestRefusedReportDoesNotCostTheRelease(t *testing.T) {
	for name, refusal := range map[string]*api.Problem{
		"gateway with codes": {Status: http.StatusBadRequest, Code: "filtered"},
		"proxy":              {Status: http.StatusForbidden},
	} {
		refuse := func(r *fakeRequest) any {
			if strings.Contains(r.body, "exit_status") {
				return refusal
			}
			return struct{}{}
		}
		t.Run(name, func(t *testing.T) {
			forEachRelease(t, unlockAsFailed, refuse, func(t *testing.T, sent []*fakeRequest, parts int) {
				if len(sent) != 2*parts {
					t.Fatalf("%d requests, want %d", len(sent), 2*parts)
				}
				for i := 0; i < len(sent); i += 2 {
					requireSameWithoutReport(t, sent[i], sent[i+1])
				}
			})
		})
	}
}

func requireSameWithoutReport(t *testing.T, first, second *fakeRequest) {
	t.Helper()
	decode := func(r *fakeRequest) (body map[string]any) {
		if err := json.Unmarshal([]byte(r.body), &body); err != nil {
			t.Fatal(err)
		}
		return body
	}
	want := decode(first)
	delete(want, "exit_status")
	delete(want, "reason")
	isSame := first.key == second.key && first.URL.RequestURI() == second.URL.RequestURI()
	if !isSame || !reflect.DeepEqual(decode(second), want) {
		t.Errorf("%s %s %s is followed by %s %s %s", first.URL, first.key, first.body, second.URL, second.key, second.body)
	}
}
