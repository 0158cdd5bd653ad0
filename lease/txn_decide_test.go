package lease

import (
	"testing"

	"lockd/lease/leasepb"
)

// A client must be able to tell a wait that its own release has ended from one that has found the lock held.
func TestR10AbortReportsWhetherAReleaseCancelledTheWait(t *testing.T) {
	for detail, want := range map[string]bool{ReleasedDetail: true, "": false, "another reason": false} {
		s := newScript(t)
		s.commands("own h\ncreate a ns=h\nacquire h/x,p/x a wait=9s attempt=1/1")
		abort := s.build(parseCall(t, "decide abort 1 a code=lock_held"))
		abort.GetDecide().Detail = detail
		results := s.applied(s.index+1, abort).AttemptResults
		if len(results) != 1 {
			t.Fatalf("detail %q: %d attempts have ended, want 1", detail, len(results))
		}
		if r := results[0].Result(); r.Code != leasepb.Code_LOCK_HELD || r.WaitCancelled != want {
			t.Errorf("detail %q: got %v, want lock_held with wait_cancelled %t", detail, r, want)
		}
	}
}
