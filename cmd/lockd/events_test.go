package main

import (
	"bufio"
	"context"
	"net/http"
	"strings"
	"testing"

	"lockd/client"
	"lockd/client/lockdtest"
)

// A reader that is disconnected before its first event gets what has happened since, and nothing older.
func TestEventStreamResumesBeforeItsFirstEvent(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	firstField := func(name, lastID string) string {
		r := client.Request{Path: "/v1/namespaces/jobs/events", Header: http.Header{"Last-Event-Id": {lastID}}}
		resp, err := node.Client().SendTo(ctx, "http://"+node.Addr(), r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			if value, ok := strings.CutPrefix(lines.Text(), name+": "); ok {
				return value
			}
		}
		t.Fatalf("the stream has no %s", name)
		return ""
	}
	node.Take("jobs/before")
	id := firstField("id", "")
	node.Take("jobs/between")
	if data := firstField("data", id); !strings.Contains(data, `"lock":"between"`) {
		t.Errorf("after the id %s, the stream begins with %s", id, data)
	}
}
