package oidc

import (
	"context"
	"errors"
	"testing"
	"time"

	"lockd/internal/overload"
	"lockd/internal/testing/testissuer"
)

func TestOnlyNewJWTsWaitForAdmission(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	known, fresh := f.issuer.JWT("job1", time.Hour), f.issuer.JWT("job2", time.Hour)
	f.wantAccepted(known)

	f.signatures.Gate = overload.NewGate(1, maxSignatureWait)
	if err := f.signatures.Enter(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.wantAccepted(known)
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := f.Verify(ctx, f.policy, fresh, time.Now()); !errors.Is(err, ErrBusy) {
		t.Errorf("at a full gate: got %v, want ErrBusy", err)
	}
	f.signatures.Leave()
	f.wantAccepted(fresh)
}
