package transport

import (
	"lockd/internal/links"
	"lockd/internal/private"
)

type transportAccess = private.Access[*Transport, transportView]

var _ = Transport{}.transportAccess

// transportView has the methods of Transport that only this module may call.
type transportView struct{ Owner *Transport }

func (v transportView) LinkedPeers() links.View { return v.Owner.linkedPeers() }

func (v transportView) StoppedPeers() []uint64 { return v.Owner.stoppedPeers() }
