package lease

import (
	"errors"
	"fmt"
	"testing"

	"lockd/lease/leasepb"
)

// The details are those that released nodes send, and that their logs contain.
func TestLimitsOfALeaseHaveTheirOwnError(t *testing.T) {
	for detail, want := range map[string]bool{
		"the lease holds or waits for 10000 locks, the most one can; release some":             true,
		"the lease has locks in too many namespaces; release some":                             true,
		"too many acquires of the lease are under way, or it has locks in too many namespaces": true,

		fmt.Sprint(maxAttemptsPerRequest, " requests of the lease wait for these locks already"):          true,
		fmt.Sprint(maxDependentRequests, " requests of the lease for other locks wait together with a/b"): true,

		"10000 others wait for jobs/the lease already":                       false,
		"too many idempotency keys are remembered; try again in two minutes": false,
	} {
		err := ResultError(&leasepb.Result{Code: leasepb.Code_QUOTA_EXCEEDED, Detail: detail})
		if errors.Is(err, ErrLeaseLimit) != want || !errors.Is(err, ErrQuotaExceeded) {
			t.Errorf("%v: want a quota error, and ErrLeaseLimit: %t", err, want)
		}
		if err.Error() != "quota exceeded: "+detail {
			t.Errorf("the detail %q has become %q", detail, err)
		}
	}
}
