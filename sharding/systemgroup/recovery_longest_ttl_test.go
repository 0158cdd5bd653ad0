package systemgroup

import (
	"testing"
	"time"

	"lockd/sharding/shardpb"
)

func TestLongestTTLNeverFalls(t *testing.T) {
	s, a, _ := founded(t)
	for _, ttl := range []time.Duration{time.Hour, time.Minute} {
		applyAll(s, shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RaiseLongestTtl{RaiseLongestTtl: &shardpb.RaiseLongestTTL{TtlMs: ttl.Milliseconds()}}}))
		if got := a.Current(); got.LongestTTL != time.Hour || got.CountedAllTTLs {
			t.Errorf("%v, %v", got.LongestTTL, got.CountedAllTTLs)
		}
	}
}

func TestTTLBoundIsAtMostTwiceTheTTL(t *testing.T) {
	for ttl := 10 * time.Minute; ttl <= 24*time.Hour; ttl += time.Second {
		if bound := TTLBound(ttl); bound < ttl || bound > 2*ttl {
			t.Fatalf("a TTL of %v has the bound %v", ttl, bound)
		}
	}
	for _, stored := range TtlSteps {
		if bound := TTLBound(stored); bound != stored {
			t.Errorf("a restore changes the bound %v to %v", stored, bound)
		}
	}
}

// A replay rounds each TTL again, so other steps need a new format and an old rule.
func TestTTLBoundsOfFormat10(t *testing.T) {
	s, topology, _ := founded(t)
	for _, n := range s.State.Nodes {
		applyAll(s, registering(&shardpb.Node{Id: n.Id, Name: n.Name, Format: 10}))
	}
	var previous time.Duration
	for _, minutes := range []time.Duration{1, 10, 20, 30, 60, 120, 240, 480, 720, 1440} {
		ttl, want := previous+time.Millisecond, minutes*time.Minute
		raise := &shardpb.RaiseLongestTTL{TtlMs: ttl.Milliseconds()}
		applyAll(s, shardpb.MustMarshal(&shardpb.SystemCommand{
			Op: &shardpb.SystemCommand_RaiseLongestTtl{RaiseLongestTtl: raise},
		}))
		if got := topology.Current().LongestTTL; got != want {
			t.Errorf("a TTL of %v has the bound %v, want %v", ttl, got, want)
		}
		previous = want
	}
}
