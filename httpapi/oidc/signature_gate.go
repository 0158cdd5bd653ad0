package oidc

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"lockd/internal/overload"
)

// maxSignatureWait is the time in the queue after which a JWT's signature is not checked.
const maxSignatureWait = time.Second

// ErrBusy is returned if it is unknown whether a JWT is valid, because too many others wait for their checks.
var ErrBusy = errors.New("this node has too many new JWTs to verify")

// signatureGate bounds the checks of signatures that are ahead of any other goroutine (R35). No quota can do that,
// because the caller is unknown until afterwards, and one check can cost as much as a TLS handshake.
type signatureGate struct {
	*overload.Gate

	mu    sync.Mutex
	share overload.Share
}

func newSignatureGate() *signatureGate {
	return &signatureGate{Gate: overload.NewGate(1, maxSignatureWait)}
}

// verify reports whether one of the keys has signed a JWT, or fails with ErrBusy.
func (g *signatureGate) verify(ctx context.Context, keys *keySet, jwt *parsedJWT) (bool, error) {
	if err := g.Enter(ctx); err != nil {
		return false, fmt.Errorf("%w: %w", ErrBusy, err)
	}
	defer g.Leave()
	turn := overload.BeginTurn()
	isSigned := keys.verifies(jwt)
	g.noteTurn(turn.End())
	return isSigned, nil
}

func (g *signatureGate) noteTurn(turn overload.Turn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.share.Note(turn)
	g.SetWidth(g.share.Slots())
}
