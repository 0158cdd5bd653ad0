package httpapi

import (
	"testing"
	"time"

	"lockd/lease/leasepb"
)

func TestR47MaxClientSilence(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		ttl, wait time.Duration // a TTL of 0 stands for an existing lease
		hasKey    bool
		want      time.Duration // 0: no probes
	}{
		"a try":                        {ttl: s},
		"curl":                         {ttl: 20 * s, wait: 600 * s, want: 24 * s},
		"a key has a grace period":     {ttl: 20 * s, wait: 600 * s, hasKey: true, want: 23 * s},
		"the shortest TTL":             {ttl: s, wait: 50 * s, hasKey: true, want: 4 * s},
		"a library, the shortest TTL":  {ttl: s, wait: 5 * s, hasKey: true},
		"a library, the default TTL":   {ttl: 30 * s, wait: 33 * s, hasKey: true},
		"a little longer than allowed": {ttl: 30 * s, wait: 35 * s, want: 34 * s},
		"a hold":                       {ttl: time.Hour, wait: 600 * s, want: 64 * s},
		"a long lease":                 {ttl: 90 * 24 * time.Hour, wait: 600 * s, want: 64 * s},
		"an existing lease":            {wait: 600 * s, want: 64 * s},
	} {
		op := &leasepb.Acquire{WaitMs: tt.wait.Milliseconds()}
		if tt.ttl > 0 {
			op.OneShot = &leasepb.NewLease{TtlMs: tt.ttl.Milliseconds()}
		}
		got, needsProbes := maxClientSilence(op, tt.hasKey)
		if needsProbes != (tt.want > 0) || needsProbes && got != tt.want {
			t.Errorf("%s: a silence of %v, probes: %v; want %v", name, got, needsProbes, tt.want)
		}
	}
}
