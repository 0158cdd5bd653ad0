package storage

import "lockd/internal/private"

type configAccess = private.Access[*PebbleConfig, configView]

var _ = PebbleConfig{}.configAccess

// configView has the methods of PebbleConfig that only this module may call.
type configView struct{ Owner *PebbleConfig }

func (v configView) SetMemoryBytes(bytes int64) { v.Owner.memoryBytes = bytes }
