package client

import (
	"cmp"
	"net/http"
	"strconv"
	"testing"
	"time"

	"lockd/api"
)

// holdersPage returns the response about a lock whose holders have the tokens from 1 to count. Each wait ends with a
// change.
func holdersPage(t *testing.T, r *fakeRequest, count int) *State {
	number := func(name string) int {
		n, err := strconv.Atoi(cmp.Or(r.URL.Query().Get(name), "0"))
		if err != nil {
			t.Error(err)
		}
		return n
	}
	after := number("holders_after")
	state := &State{Held: true, HoldersCount: count, Index: uint64(number("index") + 1 + after)}
	for token := after + 1; token <= min(after+100, count); token++ {
		state.Holders = append(state.Holders, api.Holder{Token: uint64(token)})
	}
	if after+100 < count {
		state.HoldersNext = uint64(after + 100)
	}
	return state
}

func TestWatchListsAllHolders(t *testing.T) {
	for _, tt := range []struct{ holders, listed, requests, warnings int }{
		{100, 100, 1, 0}, {101, 101, 2, 0}, {10_000, 10_000, 100, 0}, {10_001, 10_000, 100, 1},
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(r *fakeRequest) any { return holdersPage(t, r, tt.holders) }
			warnings, states := 0, uint64(0)
			c.ObserveWarning = func(string) { warnings++ }
			for state, err := range c.Watch(t.Context(), "jobs/a/b") {
				states++
				isCut := state.HoldersNext != 0
				isRight := len(state.Holders) == tt.listed && state.HoldersCount == tt.holders && state.Index == states
				if err != nil || !isRight || isCut != (tt.listed < tt.holders) {
					t.Errorf("%+v: %d of %d holders at index %d, cut: %v, %v",
						tt, len(state.Holders), state.HoldersCount, state.Index, isCut, err)
				}
				if states == 2 {
					break
				}
			}
			if len(f.all()) != 2*tt.requests || warnings != tt.warnings {
				t.Errorf("%+v: two states took %d requests, with %d warnings", tt, len(f.all()), warnings)
			}
		})
	}
}

func TestWatchNeverYieldsAShortList(t *testing.T) {
	for name, tt := range map[string]struct {
		page func(r *fakeRequest) any
		want int // holders; 0 for an error
	}{
		"outage": {func(r *fakeRequest) any {
			if r.sentAt < time.Second {
				return errConnection
			}
			return holdersPage(t, r, 250)
		}, 250},
		"holders leave": {func(r *fakeRequest) any { return holdersPage(t, r, 120) }, 120},
		"refusal":       {func(*fakeRequest) any { return problem(http.StatusForbidden, "forbidden") }, 0},
		"dropped query": {func(*fakeRequest) any {
			return &State{Holders: []api.Holder{{Token: 1}}, HoldersNext: 100}
		}, 0},
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(r *fakeRequest) any {
				if r.URL.Query().Has("holders_after") {
					return tt.page(r)
				}
				return holdersPage(t, r, 250)
			}
			for state, err := range c.Watch(t.Context(), "jobs/x") {
				if len(state.Holders) != tt.want || state.HoldersCount != tt.want || (err != nil) != (tt.want == 0) {
					t.Errorf("%s: %d of %d holders, %v", name, len(state.Holders), state.HoldersCount, err)
				}
				break
			}
		})
	}
}
