package datagroup

import "time"

// ProcessLinks has no effect.
//
// Deprecated: A leader follows the call of each waiting request, not the connections of processes.
type ProcessLinks struct{}

// NewProcessLinks returns a value for NewShard.
//
// Deprecated: Pass nil to NewShard.
func NewProcessLinks(uint64, func() time.Duration) *ProcessLinks { return &ProcessLinks{} }

// LinkOpened has no effect.
func (*ProcessLinks) LinkOpened(uint64) {}

// LinkClosed has no effect.
func (*ProcessLinks) LinkClosed(uint64) {}
