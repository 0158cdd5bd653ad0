package clientcmd_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
)

const crowdedPath = "/v1/namespaces/jobs/locks/crowded"

// crowdLock gives the lock jobs/crowded more holders than one page has, and returns their tokens in order.
func crowdLock(t *testing.T, c *client.Client) []uint64 {
	tokens := make([]uint64, 105)
	var acquires sync.WaitGroup
	for i := range tokens {
		acquires.Go(func() {
			var grant api.Grant
			body := map[string]string{"mode": "shared", "ttl": "10m"}
			request := client.Request{Method: http.MethodPost, Path: crowdedPath + "/acquire", IdempotencyKey: strconv.Itoa(i), Body: body}
			if err := c.Do(t.Context(), request, &grant); err != nil {
				t.Error(err)
			}
			tokens[i] = grant.Token
		})
	}
	acquires.Wait()
	slices.Sort(tokens)
	return tokens
}

func tokensOf(holders []api.Holder) (tokens []uint64) {
	for _, h := range holders {
		tokens = append(tokens, h.Token)
	}
	return tokens
}

func mustDo(t *testing.T, c *client.Client, r client.Request, response any) {
	t.Helper()
	if err := c.Do(t.Context(), r, response); err != nil {
		t.Fatalf("%s: %v", r.Path, err)
	}
}

func TestAllHoldersAreReadInPages(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	c := patientClient(node)
	tokens := crowdLock(t, c)
	next, last := tokens[99], tokens[len(tokens)-1]
	after := "holders_after=" + strconv.FormatUint(next, 10)
	for query, want := range map[string]struct {
		tokens []uint64
		next   uint64
	}{
		"":                                    {tokens[:100], next},
		after:                                 {tokens[100:], 0},
		after + "&consistency=stale":          {tokens[100:], 0},
		after + "&index=0&wait=1m":            {tokens[100:], 0},
		fmt.Sprintf("holders_after=%d", last): {nil, 0},
	} {
		var l api.LockState
		mustDo(t, c, client.Request{Path: crowdedPath + "?" + query}, &l)
		if !slices.Equal(tokensOf(l.Holders), want.tokens) || l.HoldersNext != want.next || l.HoldersCount != len(tokens) || !l.Held {
			t.Errorf("?%s: %+v", query, l)
		}
	}

	type verification struct {
		Valid  bool     `json:"valid"`
		Tokens []uint64 `json:"current_tokens"`
		Next   uint64   `json:"holders_next"`
	}
	var first verification
	mustDo(t, c, client.Request{Path: fmt.Sprintf("%s/verify?token=%d", crowdedPath, last)}, &first)
	if !first.Valid || !slices.Equal(first.Tokens, tokens[:100]) || first.Next != next {
		t.Errorf("the first page of verify: %+v", first)
	}
	for _, r := range []client.Request{
		{Path: fmt.Sprintf("%s/verify?token=%d&%s", crowdedPath, tokens[0], after)},
		{Method: http.MethodPost, Path: crowdedPath + "/verify", Body: map[string]uint64{"token": tokens[0], "holders_after": next}},
	} {
		var second verification
		if mustDo(t, c, r, &second); !second.Valid || !slices.Equal(second.Tokens, tokens[100:]) || second.Next != 0 {
			t.Errorf("the second page of verify: %+v", second)
		}
	}

	_, err := c.TryLock(t.Context(), client.Exclusive("jobs/crowded"), client.Exclusive("jobs/free"))
	if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.HoldersNext != next || refusal.BlockedBy[0].HoldersNext != next {
		t.Errorf("the refusal %v does not name the next page", err)
	}

	node.Expire("jobs/crowded")
	var l api.LockState
	if mustDo(t, c, client.Request{Path: crowdedPath}, &l); l.Held {
		t.Errorf("%d holders are left after Expire", l.HoldersCount)
	}
}

func TestCommandsSeeAllHolders(t *testing.T) {
	node := lockdtest.Start(t)
	t.Setenv("LOCKD_ADDR", node.Addr())
	tokens := crowdLock(t, patientClient(node))
	run := func(args ...string) string {
		t.Helper()
		status, stdout, stderr := lockd(t, args...)
		if status != cli.ExitOK {
			t.Fatalf("lockd %q: status %d: %s", args, status, stderr)
		}
		return stdout
	}
	var listed []api.LockState
	if err := json.Unmarshal([]byte(run("locks", "jobs", "--output", "json")), &listed); err != nil {
		t.Fatal(err)
	}
	if len(listed) != 1 || !slices.Equal(tokensOf(listed[0].Holders), tokens) {
		t.Errorf("lockd locks lists %+v", listed)
	}
	var shown api.LockState
	if err := json.Unmarshal([]byte(run("status", "jobs/crowded", "--output", "json")), &shown); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(tokensOf(shown.Holders), tokens) {
		t.Errorf("lockd status shows %+v", shown)
	}
	run("take", "jobs/crowded", "--reason", "test", "--now", "--token", strconv.FormatUint(tokens[len(tokens)-1], 10))
	if taken := strings.Count(run("take", "jobs/crowded", "--reason", "test", "--now"), "taken from"); taken != len(tokens)-1 {
		t.Errorf("the lock was taken from %d holders", taken)
	}
}

// A holder of the Go client publishes a value. Watch and the event stream report it.
func TestHolderPublishesAValue(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	c := patientClient(node)
	c.Owner, c.Metadata = "ann", map[string]string{"address": "old"}
	l, err := c.Lock(t.Context(), client.Exclusive("jobs/leader"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Unlock()
	events, err := http.Get("http://" + node.Addr() + "/v1/namespaces/jobs/events")
	if err != nil {
		t.Fatal(err)
	}
	defer events.Body.Close()
	for state, err := range c.Watch(t.Context(), "jobs/leader") {
		if err != nil {
			t.Fatal(err)
		}
		h := state.Holders[0]
		if h.Owner != "ann" || h.Token != l.Token() {
			t.Fatalf("the holder is %+v", h)
		}
		if h.Metadata["address"] == "new" {
			break
		}
		var grant api.Grant
		body := api.AcquireOptions{Lease: l.Lease(), Metadata: map[string]string{"address": "new"}}
		mustDo(t, c, client.Request{Method: http.MethodPost, Path: "/v1/namespaces/jobs/locks/leader/acquire", IdempotencyKey: "k", Body: body}, &grant)
		if grant.Token != l.Token() {
			t.Fatalf("token %d, and %d before", grant.Token, l.Token())
		}
	}
	for lines := bufio.NewScanner(events.Body); lines.Scan(); {
		if name, isName := strings.CutPrefix(lines.Text(), "event: "); isName {
			if name != "updated" {
				t.Errorf("the first event is %s", name)
			}
			return
		}
	}
	t.Error("the stream has ended without an event")
}
