//go:build curl

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// Three listed nodes and an unlisted one share the files of the page. A holder keeps its lock throughout.
func TestSharedCAPage(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/certificates.md", "One CA for all nodes")
	create, serve, changes := blocks[0], blocks[1], blocks[2:]
	shell := manual.NewShell(t, proc.BuildBinary(t), "LOCKD_GROUPS=1", "LOCKD_REJOIN_IF_EMPTY=true")
	shell.Run(create)

	var listen, peers []string
	for i := 1; i <= 4; i++ {
		listen = append(listen, proc.FreeAddress(t))
		peers = append(peers, fmt.Sprintf("10.0.0.%d:7080", i), proc.FreeAddress(t))
	}
	start := func(i int) {
		command := strings.NewReplacer("--name n1", fmt.Sprint("--name n", i), "--listen :8080", "--listen "+listen[i-1],
			"--peer-listen 10.0.0.1", fmt.Sprint("--peer-listen 10.0.0.", i)).Replace(serve.Text())
		command = strings.TrimSpace(strings.NewReplacer(peers...).Replace(command))
		shell.Script(fmt.Sprintf("LOCKD_DATA_DIR=n%d %s 2>n%[1]d.log & n%[1]d=$!", i, command))
	}
	awaitReady := func(i int) {
		shell.Script(fmt.Sprintf("until lockd health --secure --listen %s; do kill -0 $n%d; sleep 0.2; done", listen[i-1], i))
	}
	for i := 1; i <= 4; i++ {
		start(i)
	}
	for i := 1; i <= 4; i++ {
		awaitReady(i)
	}

	// The client has a copy of the CA, which lags behind the nodes wherever the page allows it.
	shell.Script(`cp ca.crt client.crt
token=$(lockd access token job lock --data-dir n1)
request() {
  echo "Authorization: Bearer $token" |
    curl -fsS --retry 30 --retry-all-errors --retry-delay 1 --cacert client.crt -H @- "$@"
}`)
	lock := func(i int) string { return "https://" + listen[i-1] + "/v1/namespaces/jobs/locks/a" }
	shell.Script(`request -H 'Idempotency-Key: first' -d '{"ttl":"30m","owner":"holder"}' ` + lock(1) + "/acquire")
	wantHeld := func() {
		t.Helper()
		for i := 1; i <= 4; i++ {
			state, _ := shell.Script("request " + lock(i))
			wantInOutput(t, state, `"owner":"holder"`)
		}
	}
	for step, change := range changes {
		shell.Run(change)
		shell.Script(fmt.Sprintf(`kill -HUP $n1 $n2 $n3 $n4
for n in n1 n2 n3 n4; do
  until [ "$(grep -c 'this node has signed its certificate' $n.log)" = %d ]; do sleep 0.1; done
  cmp ca.crt $n/ca.pem
done`, step+2))
		wantHeld()
		shell.Script("cp ca.crt client.crt")
	}
	last, _ := shell.Script("grep 'has signed' n4.log | tail -n 1")
	wantInOutput(t, last, `"signed_by":"CN=lockd 2","trusts":["CN=lockd 2"]`)

	// The unlisted node loses its disk, and takes its name back.
	shell.Script("kill -KILL $n4; wait $n4 || true; rm -r n4")
	start(4)
	awaitReady(4)
	wantHeld()
}
