package httpapi

import (
	"context"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
)

func TestHolderPagesNameTheNextOne(t *testing.T) {
	n := start(t, &fakeService{lock: func(_ context.Context, read api.LockRead) (*leasepb.LockView, time.Duration, error) {
		v := fakeLock(read.Namespace, read.Lock)
		v.HoldersCount, v.MoreHolders = 2, true
		return v, -1, nil
	}})
	for _, path := range []string{"/v1/namespaces/jobs/locks/a?consistency=linearizable", "/v1/namespaces/jobs/locks/a/verify?token=1"} {
		if next := n.ask("GET", path, "").object()["holders_next"]; next != 42.0 {
			t.Errorf("%s: holders_next is %v", path, next)
		}
		n.ask("GET", path+"&holders_after=x", "").wantInvalid("holders_after")
	}
}
