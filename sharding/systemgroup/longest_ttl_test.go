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
