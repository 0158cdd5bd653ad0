package client

import (
	"strings"
	"testing"

	"lockd/api"
)

func TestAnyOfThatCannotBeSent(t *testing.T) {
	shared := AnyOf("a/x", "a/y")
	shared.Mode = ModeShared
	for _, tt := range []struct {
		wants   []Want
		message string
	}{
		{[]Want{AnyOf()}, "no lock is named"},
		{[]Want{AnyOf("a/x", "")}, "does not name a lock"},
		{[]Want{Exclusive("a/z"), AnyOf("a/x", "a/y")}, "cannot be combined"},
		{[]Want{AnyOf("a/x"), AnyOf("a/y")}, "cannot be combined"},
		{[]Want{shared}, "cannot be combined"},
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			_, err := c.Lock(t.Context(), tt.wants...)
			if err == nil || !strings.Contains(err.Error(), tt.message) || len(f.all()) > 0 {
				t.Errorf("got %v after %d requests, want %q", err, len(f.all()), tt.message)
			}
		})
	}
}

func TestAnyOfAcceptsOnlyOneOfItsLocks(t *testing.T) {
	x, y, z := api.LockName{Namespace: "a", Lock: "x"}, api.LockName{Namespace: "a", Lock: "y"}, api.LockName{Lock: "z"}
	a := acquisition{names: []api.LockName{x, y}, anyOrder: []int{1, 0}}
	for _, grants := range [][]api.GrantedLock{nil, {{LockName: z}}, {{LockName: x}, {LockName: y}}} {
		if a.checkGrant(&api.Grant{Grants: grants}) == nil {
			t.Errorf("%v is accepted", grants)
		}
	}
}

func TestAnyOfSharesSeatsOnlyWithTheSameLocks(t *testing.T) {
	seat := func(locks ...string) api.LockName {
		a := acquisition{anyOrder: make([]int, len(locks))}
		for _, lock := range locks {
			a.names = append(a.names, api.LockName{Namespace: "a", Lock: lock})
		}
		return a.seatName()
	}
	if seat("x", "y") != seat("y", "x") || seat("x", "y") == seat("x", "z") {
		t.Errorf("x and y: %q, y and x: %q, x and z: %q", seat("x", "y"), seat("y", "x"), seat("x", "z"))
	}
}
