package consulapi

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
)

// probedService has a lock with the index 50. Its blocking reads notice no change, like
// those that wait at an unreachable leader.
type probedService struct {
	fakeService
	began time.Time
	// probe decides the outcome of a read without a wait that starts at the given time.
	probe func(at time.Duration) probeOutcome
}

type probeOutcome struct {
	takes   time.Duration
	changed bool
	err     error
}

func (p *probedService) ReadLock(ctx context.Context, read api.LockRead) (*leasepb.LockView, time.Duration, error) {
	if !read.IsUrgent {
		time.Sleep(2 * maxUnconfirmed) // as on a busy node
	}
	outcome := probeOutcome{takes: read.Wait}
	if read.Wait == 0 && !read.Stale {
		outcome = p.probe(time.Since(p.began))
	}
	select {
	case <-time.After(outcome.takes):
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
	switch {
	case outcome.err != nil:
		return nil, 0, outcome.err
	case outcome.changed:
		return &leasepb.LockView{Index: 51}, -1, nil
	}
	return &p.view, -1, nil
}

// The clock of this test is simulated.
func TestBlockingQueryStaysOpenOnlyWhileConfirmed(t *testing.T) {
	const (
		faultAt = 10*time.Second + time.Millisecond // directly after a probe
		wait    = 5 * time.Minute
	)
	noLeader := probeOutcome{takes: 1500 * time.Millisecond, err: &api.UnavailableError{Reason: "no leader"}}
	silence := probeOutcome{takes: time.Hour}
	broken := probeOutcome{err: errors.New("bug")}
	for name, tt := range map[string]struct {
		fault  probeOutcome
		lasts  time.Duration
		status int
		endsAt time.Duration
	}{
		"no fault":                 {probeOutcome{}, 0, http.StatusOK, wait},
		"short election":           {noLeader, 2500 * time.Millisecond, http.StatusOK, wait},
		"silent leader, replaced":  {silence, 2500 * time.Millisecond, http.StatusOK, wait},
		"slow leader":              {probeOutcome{takes: 2500 * time.Millisecond}, wait, http.StatusOK, wait},
		"no leader":                {noLeader, wait, http.StatusInternalServerError, 14 * time.Second},
		"silent leader":            {silence, wait, http.StatusInternalServerError, 14 * time.Second},
		"change at another leader": {probeOutcome{changed: true}, wait, http.StatusNotFound, 11 * time.Second},
		"unexpected error":         {broken, wait, http.StatusInternalServerError, 11 * time.Second},
	} {
		for _, mode := range []string{"", "&consistent", "&stale"} {
			t.Run(name+mode, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					service := &probedService{began: time.Now(), probe: func(at time.Duration) probeOutcome {
						if at >= faultAt && at < faultAt+tt.lasts {
							return tt.fault
						}
						return probeOutcome{}
					}}
					service.holdBySession(keyMetadata{session: testSession})
					response := send(t, New(Config{Namespace: "old"}, service), "GET /v1/kv/a?index=51"+mode, "")
					if endedAt := time.Since(service.began); response.StatusCode != tt.status || endedAt != tt.endsAt {
						t.Errorf("%s after %v, want %d after %v", response.Status, endedAt, tt.status, tt.endsAt)
					}
				})
			})
		}
	}
}

// A response that was delayed on its way proves only that the key was unchanged when the
// probe started.
func TestLateProbeDoesNotExtendABlockingQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		service := &probedService{began: time.Now(), probe: func(at time.Duration) probeOutcome {
			switch at {
			case time.Second:
				return probeOutcome{takes: 2500 * time.Millisecond}
			case 2 * time.Second:
				return probeOutcome{}
			}
			return probeOutcome{takes: time.Hour}
		}}
		service.holdBySession(keyMetadata{session: testSession})
		response := send(t, New(Config{Namespace: "old"}, service), "GET /v1/kv/a?index=51", "")
		endedAt := time.Since(service.began)
		if response.StatusCode != http.StatusInternalServerError || endedAt != 6*time.Second {
			t.Errorf("%s after %v, want 500 after 6s", response.Status, endedAt)
		}
	})
}
