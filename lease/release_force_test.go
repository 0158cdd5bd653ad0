package lease

import (
	"slices"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

func (s formatScript) lockDelays(namespace, lock string) (delays []time.Duration) {
	if k := s.state.lockRecord(lockName{namespace, lock}); k != nil {
		for _, d := range k.lockDelays {
			delays = append(delays, milliseconds(d.delayMillis))
		}
	}
	return delays
}

func TestR14ForcedReleaseWaitsForTheHolder(t *testing.T) {
	for name, tt := range map[string]struct {
		lines []string
		want  []time.Duration
	}{
		"its TTL": {[]string{"create a ttl=30s", "acquire jobs/x a", "force jobs/x"}, []time.Duration{30 * time.Second}},
		"its promise": {
			[]string{"create a ttl=1h", "acquire jobs/x a", "ttl a ttl=10s promised=50m", "force jobs/x"},
			[]time.Duration{50 * time.Minute},
		},
		"a long lease":         {[]string{"create a ttl=72h", "acquire jobs/x a", "force jobs/x"}, []time.Duration{time.Hour}},
		"an operator's choice": {[]string{"create a ttl=30s", "acquire jobs/x a", "force jobs/x delay=0s"}, nil},
		"a free lock":          {[]string{"force jobs/x"}, nil},
		"a remote holder beside a local one": {
			[]string{
				"prepare 1 jobs/x:shared a ns=far", "finish commit 1 jobs a locks=jobs/x:1 decision=9",
				"create b ttl=5m", "acquire jobs/x:shared b", "force jobs/x noted=1 noteddelay=20s",
			},
			[]time.Duration{20 * time.Second, 5 * time.Minute},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := formatScript{newScript(t), Format}
			s.do("own jobs")
			s.do(tt.lines...)
			if got := s.lockDelays("jobs", "x"); !slices.Equal(got, tt.want) {
				t.Errorf("the lock is closed for %v, want %v", got, tt.want)
			}
		})
	}
}

// The Drop of a lease that was ended by force would close the lock, but a forced release of the lock can overtake it.
func TestR14HomeGroupReportsTheTimeToStop(t *testing.T) {
	for name, last := range map[string]string{"alive": "lease a", "ended": "end a forced"} {
		for format, want := range map[uint64]time.Duration{uint64(oldOpenAfterForce): 0, Format: 40 * time.Second} {
			t.Run(name, func(t *testing.T) {
				s := formatScript{newScript(t), format}
				s.do("own jobs", "create a ttl=40s", "acquire far/x a attempt=1/1", "decide commit 1 a locks=far/x:2", last)
				note := s.build(parseCall(t, "lose far/x a token=2"))
				note.GetNoteLostLocks().UntilStopped = true
				if got := milliseconds(s.applied(1, note).Result.LockDelayMs); got != want {
					t.Errorf("format %d: the lock is to close for %v, want %v", format, got, want)
				}
			})
		}
	}
}

func TestMalformedDelayOfRemoteHolders(t *testing.T) {
	for format, want := range map[uint64]leasepb.Code{
		uint64(oldOpenAfterForce): leasepb.Code_OK, Format: leasepb.Code_INVALID,
	} {
		s := formatScript{newScript(t), format}
		s.do("own jobs")
		if got := s.result("force jobs/x noteddelay=-1s").Code; got != want {
			t.Errorf("format %d: %v, want %v", format, got, want)
		}
	}
}
