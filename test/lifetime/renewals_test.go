package lifetime

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"testing"

	"lockd/api"
	"lockd/internal/testing/manual"
)

// The routes that renew a lease, as the OpenAPI document names them.
const (
	byLease     = "/v1/leases/{lease}/keepalive"
	byBatch     = "/v1/leases/keepalive"
	byLock      = "/v1/namespaces/{namespace}/locks/{lock}/keepalive"
	byMultilock = "/v1/multilock/keepalive"
)

// renewals has a way to send one keepalive for each route. lock is the first of the lease's last grant.
var renewals = map[string]func(ctx context.Context, l *lease, lock string) error{
	byLease: func(ctx context.Context, l *lease, _ string) error { return l.renew(ctx, nil) },
	byBatch: func(ctx context.Context, l *lease, _ string) error {
		var response api.KeepaliveResults
		sent, body := now(), map[string][]string{"leases": {l.currentSecret()}}
		if err := l.send(ctx, post(byBatch, "", body), &response); err != nil {
			return err
		}
		result := response.Results[0]
		if result.Code != "" {
			return fmt.Errorf("the lease was not renewed: %s", result.Code)
		}
		l.noteRenewal(sent, result)
		return nil
	},
	byLock: func(ctx context.Context, l *lease, lock string) error {
		return l.sendKeepalive(ctx, post(lockName(lock).Path()+"/keepalive", "", l.lastGrant))
	},
	byMultilock: func(ctx context.Context, l *lease, _ string) error {
		return l.sendKeepalive(ctx, post(byMultilock, "", l.lastGrant))
	},
}

// A route that no bystander uses could lose its precedence (R35) unnoticed.
func TestEveryRouteThatRenewsHasABystander(t *testing.T) {
	var routes []string
	paths := regexp.MustCompile(`(?m)^  (/v1/\S*/keepalive):$`)
	for _, match := range paths.FindAllStringSubmatch(manual.Read(t, "api/openapi.yaml"), -1) {
		routes = append(routes, match[1])
	}
	slices.Sort(routes)
	if judged := slices.Sorted(maps.Keys(renewals)); !slices.Equal(judged, routes) {
		t.Errorf("bystanders renew at %q, but the API has %q", judged, routes)
	}
}
