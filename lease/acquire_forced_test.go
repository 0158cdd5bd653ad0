package lease

import (
	"errors"
	"testing"

	"lockd/lease/leasepb"
)

func TestForcedEndOfAWaitGivesItsReason(t *testing.T) {
	for reason, want := range map[string]string{
		"":           `an operator has ended the wait: do not retry`,
		"wrong host": `an operator has ended the wait: "wrong host"; do not retry`,
	} {
		attempt := AttemptResult{refusalCode: leasepb.Code_LEASE_NOT_FOUND, isForced: true, cancelReason: reason}
		if err := ResultError(attempt.Result()); !errors.Is(err, ErrForcedEnd) || err.Error() != want {
			t.Errorf("with the reason %q: %v, want %s", reason, err, want)
		}
	}
}
