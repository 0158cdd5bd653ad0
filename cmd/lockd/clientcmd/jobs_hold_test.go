package clientcmd_test

import (
	"testing"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
)

func TestCommandsShowAndEndAHoldOfTheRESTAPI(t *testing.T) {
	node := lockdtest.Start(t)
	c := patientClient(node)
	startJob := func(lock string) {
		body := api.AcquireOptions{TTL: "75m", Hold: "2h", Metadata: map[string]string{api.MetadataOverdueAfter: "26h"}}
		path := api.LockName{Namespace: "jobs", Lock: lock}.Path() + "/acquire"
		request := client.Request{Method: "POST", Path: path, Body: body, IdempotencyKey: lock}
		var grant api.Grant
		if err := c.Do(t.Context(), request, &grant); err != nil {
			t.Fatal(err)
		}
		t.Setenv("LOCKD_LEASE", grant.Lease)
	}
	want := func(command, pattern string) {
		t.Helper()
		wantOutput(t, node.Addr(), command, cli.ExitOK, pattern)
	}

	startJob("a")
	want("locks jobs", `jobs/a +exclusive, minimum hold 2h `)
	want("status jobs/a", `MIN-HOLD\n.* 2h\n`)
	want("jobs", `now held for .* \(minimum hold 2h\)`)
	want("release --exit-status 0", `^$`)
	want("status jobs/a", `(?s)closed by a lock-delay for .*last hold`)
	want("jobs", `jobs/a +succeeded `)

	startJob("b")
	want("release --lock-delay 0", `^$`)
	want("status jobs/b", `^jobs/b: free`)
}
