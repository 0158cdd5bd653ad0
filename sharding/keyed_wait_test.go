package sharding

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestKeyedWaitOfAnOldClusterOutlastsItsClient(t *testing.T) {
	for cause, want := range map[error]time.Duration{nil: keyedWaitGrace, errors.New("revoked"): 0} {
		synctest.Test(t, func(t *testing.T) {
			client, leave := context.WithCancelCause(t.Context())
			ctx, done := outlastClient(client)
			defer done()
			began := time.Now()
			leave(cause)
			<-ctx.Done()
			if took := time.Since(began); took != want {
				t.Errorf("cause %v: the call ended %v after its client, want %v", cause, took, want)
			}
		})
	}
}
