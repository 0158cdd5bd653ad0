package routing

import (
	"slices"
	"testing"
	"time"

	"lockd/sharding/shardpb"
)

func TestLoadHistory(t *testing.T) {
	type sample struct{ at, boot, uptime int64 } // in seconds
	for _, c := range []struct {
		name    string
		samples []sample
		readAt  int64
		want    []int64 // uptimes
	}{
		{"a young process has begun at 0", []sample{{0, 1, 5}}, 0, []int64{0, 5}},
		{"the mean of a long life says nothing of now", []sample{{0, 1, 900}}, 0, []int64{900}},
		{"a restart", []sample{{0, 1, 900}, {5, 2, 3}}, 5, []int64{0, 3}},
		{"an overtaken sample", []sample{{0, 1, 900}, {0, 1, 899}, {0, 1, 900}}, 0, []int64{900}},
		{"a node that no longer reports", []sample{{0, 1, 900}, {5, 1, 905}}, 20, nil},
		{"a gap", []sample{{0, 1, 900}, {20, 1, 920}}, 20, []int64{920}},
		{
			"one sample is at least the span old",
			[]sample{{0, 1, 100}, {9, 1, 109}, {18, 1, 118}, {27, 1, 127}, {36, 1, 136}, {45, 1, 145}},
			45, []int64{109, 118, 127, 136, 145},
		},
	} {
		var loads Loads
		for _, s := range c.samples {
			load := &shardpb.NodeLoad{Boot: uint64(s.boot), UptimeMs: 1000 * s.uptime}
			loads.Note(time.Duration(s.at)*time.Second, 1, load)
		}
		var got []int64
		for _, s := range loads.History(time.Duration(c.readAt)*time.Second, 1) {
			got = append(got, s.UptimeMs/1000)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
