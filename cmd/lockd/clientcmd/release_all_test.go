package clientcmd_test

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"lockd/api"
	"lockd/client"
)

// Without a key, a release in several groups takes another path than that of lockd release.
func TestReleaseOfAllLocksClosesThemInEveryGroup(t *testing.T) {
	t.Parallel()
	node := start(t, io.Discard, "--data-dir", t.TempDir())
	defer node.Stop()
	c := client.New(node.URL)
	defer c.Close()
	post := func(path string, body, result any) error {
		return c.Do(t.Context(), client.Request{Method: "POST", Path: path, Body: body}, result)
	}
	var locks []api.LockName
	for i := range 12 {
		locks = append(locks, api.LockName{Namespace: fmt.Sprint("n", i), Lock: "x"})
	}
	var grant struct{ Lease string }
	if err := post("/v1/multilock/acquire", map[string]any{"locks": locks, "ttl": "1h"}, &grant); err != nil {
		t.Fatal(err)
	}
	var released api.Revocation
	err := post("/v1/multilock/release", api.ReleaseRequest{Lease: grant.Lease, LockDelay: "1h"}, &released)
	if err != nil || released.Count() != len(locks) {
		t.Fatalf("released %+v, %v", released, err)
	}
	for _, l := range locks {
		err := post(l.Path()+"/acquire", nil, nil)
		if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Code != api.LockHeld {
			t.Errorf("%v is open: %v", l, err)
		}
	}
}
