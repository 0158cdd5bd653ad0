package clientcmd

import (
	"context"
	"testing"

	"lockd/client"
)

func TestOnlyAConfirmedCheckIsASuccess(t *testing.T) {
	for err, want := range map[error]int{nil: 0, client.ErrLost: 124, context.DeadlineExceeded: 124} {
		if got := outcomeOfCheck(err); got.Status != want || (got.Reason == "") != (want == 0) {
			t.Errorf("%v: got %+v, want status %d", err, got, want)
		}
	}
}
