package datagroup

import (
	"lockd/internal/groupstats"
	"lockd/internal/overload"
	"lockd/internal/private"
)

type configAccess = private.Access[*Config, configView]

var _ = Config{}.configAccess

// configView has the methods of Config that only this module may call.
type configView struct{ Owner *Config }

func (v configView) SetHost(host overload.Host) { v.Owner.host = host }

type shardAccess = private.Access[*Shard, shardView]

var _ = Shard{}.shardAccess

// shardView has the methods of Shard that only this module may call.
type shardView struct{ Owner *Shard }

// OverloadPolicy implements overload.Machine.
func (v shardView) OverloadPolicy() *overload.Policy { return v.Owner.overloadPolicy() }

// ScreenProposal implements the proposalScreener of package consensus.
func (v shardView) ScreenProposal(data []byte) (refusal any) { return v.Owner.screenProposal(data) }

// LatestUsage may be called from any goroutine.
func (v shardView) LatestUsage() *groupstats.Usage { return v.Owner.Metrics.latestUsage.Load() }
