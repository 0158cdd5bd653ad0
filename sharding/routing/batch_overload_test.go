package routing

import (
	"errors"
	"strings"
	"testing"

	"lockd/api"
	"lockd/lease/leasepb"
)

// The details are those that released nodes send.
func TestOnlyShedOperationsAreOverloaded(t *testing.T) {
	for detail, want := range map[string]bool{"overloaded": true, "the group remembers too many batches": false} {
		outcome := &leasepb.BatchOutcome{Code: leasepb.Code_UNAVAILABLE, Detail: detail}
		err := new(batchPart).classifyOutcome(response{}, new(leasepb.BatchOperation), outcome).err
		if e, ok := errors.AsType[*api.UnavailableError](err); !ok || e.Overloaded != want {
			t.Errorf("%q has become %#v, want Overloaded: %t", detail, err, want)
		}
		if strings.Contains(err.Error(), "overloaded") != want {
			t.Errorf("the Go client, which knows overload by that word, would misread %q", err)
		}
	}
}
