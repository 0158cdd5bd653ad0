package httpapi

import (
	"testing"
	"time"

	"lockd/lease"
)

func TestAlignedRenewalsFormBoundedCrowds(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 10 * time.Second, time.Hour} {
		for _, perSecond := range []time.Duration{200, 6000} {
			var aligner renewalAligner
			began, crowds := time.Unix(1e9, 0), make(map[time.Time]int)
			for i := range 3 * perSecond {
				receivedAt := began.Add(i * time.Second / perSecond)
				results := []lease.KeepaliveResult{{TTL: ttl, ExpiresIn: ttl}}
				aligner.align(receivedAt, results)
				if loss := ttl - results[0].ExpiresIn; loss < 0 || loss > min(ttl/40, time.Second) {
					t.Fatalf("the promise for a TTL of %v is %v", ttl, results[0].ExpiresIn)
				}
				if i >= perSecond { // the rate is known
					crowds[receivedAt.Add(results[0].ExpiresIn-ttl*2/3)]++
				}
			}
			for _, size := range crowds {
				if size > maxCrowd {
					t.Errorf("TTL %v, %d a second: %d renewals fall due together", ttl, perSecond, size)
				}
			}
			if len(crowds) > int(perSecond) {
				t.Errorf("TTL %v: %d renewals fall due at %d moments", ttl, 2*perSecond, len(crowds))
			}
		}
	}
}

func TestUnusualPromisesAreNotAligned(t *testing.T) {
	for name, result := range map[string]lease.KeepaliveResult{
		"a slow renewal":        {TTL: 10 * time.Second, ExpiresIn: 9500 * time.Millisecond},
		"an unknown expiry":     {TTL: 10 * time.Second, ExpiresIn: -time.Millisecond},
		"an earlier, long TTL":  {TTL: 10 * time.Second, ExpiresIn: time.Minute},
		"a long lease":          {TTL: 72 * time.Hour, ExpiresIn: time.Hour},
		"a lease that is ended": {Err: lease.ErrLeaseNotFound},
	} {
		results := []lease.KeepaliveResult{result}
		new(renewalAligner).align(time.Unix(1e9, 1e8), results)
		if results[0].ExpiresIn != result.ExpiresIn {
			t.Errorf("%s: %v became %v", name, result.ExpiresIn, results[0].ExpiresIn)
		}
	}
}
