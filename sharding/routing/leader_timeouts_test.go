package routing

import (
	"testing"
	"time"
)

// The search for a leader outlasts longer elections, but a request with a long wait must still fail soon at a node
// that is cut off.
func TestLeaderSearchFollowsTheElectionTimeout(t *testing.T) {
	for election, want := range map[time.Duration]time.Duration{
		0:                      LeaderTimeout,
		100 * time.Millisecond: LeaderTimeout,
		time.Second:            2 * LeaderTimeout,
		time.Minute:            ResponseTimeout,
	} {
		s := leaderSearch{requests: NewRequests(Config{ElectionTimeout: election}), deadline: time.Hour}
		if got := s.limit(0); got != want {
			t.Errorf("election timeout %v: the search ends after %v, want %v", election, got, want)
		}
	}
}
