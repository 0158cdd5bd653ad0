package client

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

func TestDoKeepsTheReasonIfItsDeadlineEndsARetry(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		c.nodes = newNodeList([]string{"a"})
		hasRefused := false
		f.answer = func(*fakeRequest) any {
			if hasRefused {
				return hang()
			}
			hasRefused = true
			return &api.Problem{Status: http.StatusServiceUnavailable, Code: api.Unavailable, Detail: "no cluster yet"}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := c.Do(ctx, Request{Path: "/v1/cluster"}, nil)
		if codeOf(err) != api.OutcomeUnknown || !strings.Contains(err.Error(), "no cluster yet") {
			t.Errorf("got %v, want an unknown outcome with the node's reason", err)
		}
	})
}
