//go:build unix

package connect

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
)

func TestRefreshTakesOnlyAUsableList(t *testing.T) {
	reply := func(w http.ResponseWriter, nodes *api.NodeAddresses) {
		if err := json.NewEncoder(w).Encode(api.AccessCaller{Nodes: nodes}); err != nil {
			t.Error(err)
		}
	}
	grown := func(w http.ResponseWriter, r *http.Request) { reply(w, nodesAt("C", 2, r.Host+" b:1")) }
	moved := func(w http.ResponseWriter, _ *http.Request) { reply(w, nodesAt("C", 2, "b:1")) }
	cutOff := func(w http.ResponseWriter, _ *http.Request) { reply(w, nil) }
	// proof is the access token that the other cluster has recognized, if any.
	otherCluster := func(proof, otherNodes string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			caller := api.AccessCaller{TokenID: proof, Nodes: nodesAt("R", 2, r.Host+otherNodes)}
			if err := json.NewEncoder(w).Encode(caller); err != nil {
				t.Error(err)
			}
		}
	}
	hanging := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	for name, tt := range map[string]struct {
		workStatus  int
		whoami      http.HandlerFunc
		wantQueries int64
		takenFrom   string // the cluster
	}{
		"after a success":         {http.StatusNoContent, grown, 1, "C"},
		"after a skip":            {http.StatusConflict, grown, 1, "C"},
		"after a 401":             {http.StatusUnauthorized, grown, 0, ""},
		"no list":                 {http.StatusNoContent, cutOff, 1, ""},
		"an error":                {http.StatusNoContent, http.NotFound, 1, ""},
		"no response":             {http.StatusNoContent, hanging, 1, ""},
		"not the working address": {http.StatusNoContent, moved, 1, ""},
		"restored":                {http.StatusNoContent, otherCluster("id", " b:1"), 1, "R"},
		"restored, still alone":   {http.StatusNoContent, otherCluster("id", ""), 1, ""},
		"a second open cluster":   {http.StatusNoContent, otherCluster("", " b:1"), 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var queries atomic.Int64
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/v1/whoami" {
					w.WriteHeader(tt.workStatus)
					return
				}
				queries.Add(1)
				tt.whoami(w, r)
			}))
			defer node.Close()
			want := stamped(node.URL+"\nhttp://gone:1\n", nodesAt("C", 1, node.Listener.Addr().String()+" gone:1"))
			dir, path := newAddressFile(t, want)
			c := client.New(node.URL)
			defer c.Close()
			c.ObserveCall = func(client.Call) {}
			o := Options{clientDir: dir, addrsFile: path}
			refresh := o.FollowNodes(c, time.Hour, func(text string) { t.Errorf("cron would mail this: %s", text) })
			err := c.Do(t.Context(), client.Request{Path: "/work"}, nil)
			if (err == nil) != (tt.workStatus == http.StatusNoContent) {
				t.Fatalf("the work ends with %v", err)
			}
			refresh()
			if tt.takenFrom != "" {
				nodes := nodesAt(tt.takenFrom, 2, node.Listener.Addr().String()+" b:1")
				want = stamped(node.URL+"\nhttp://b:1\n", nodes)
			}
			wantFile(t, path, want)
			if queries.Load() != tt.wantQueries {
				t.Errorf("%d queries, want %d", queries.Load(), tt.wantQueries)
			}
		})
	}
}

// A service under lockd run does not exit for months, so it must learn of a new node before its last old one is gone.
func TestRunningCommandOutlivesItsNodes(t *testing.T) {
	next := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	}))
	defer next.Close()
	queries := make(chan struct{})
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/whoami" {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		select {
		case queries <- struct{}{}:
		default:
		}
		caller := api.AccessCaller{Nodes: nodesAt("C", 2, r.Host+" "+next.Listener.Addr().String())}
		if err := json.NewEncoder(w).Encode(caller); err != nil {
			t.Error(err)
		}
	}))
	defer old.Close()
	dir, _ := newAddressFile(t, stamped(old.URL+"\n", nodesAt("C", 1, old.Listener.Addr().String())))
	t.Setenv("LOCKD_ADDR", "")
	t.Setenv(DirectoryVariable, dir)
	o, report := Options{clientDir: dir}, func(text string) { t.Errorf("the command prints: %s", text) }
	c := o.NewClient(report)
	defer c.Close()
	c.ObserveCall = func(client.Call) {}
	defer o.FollowNodes(c, time.Millisecond, report)()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := c.Do(ctx, client.Request{Path: "/work"}, nil); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second query follows the first one's write
		select {
		case <-queries:
		case <-ctx.Done():
			t.Fatal("the command does not query the addresses while it runs")
		}
	}
	old.Close()
	if err := c.Do(ctx, client.Request{Path: "/work"}, nil); err != nil {
		t.Fatalf("without the old node: %v", err)
	}
}
