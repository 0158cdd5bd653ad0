package consultest

import (
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// consulStandIn checks the arguments of the consul command, which Debian does not package and go install cannot build.
// It prints the address that the command would use.
const consulStandIn = `consul() { [ "$*" = "lock nightly ./report" ] && printenv CONSUL_HTTP_ADDR; }`

// The page's node serves api.Lock at the page's address, and the key of "consul lock" has the documented name.
func TestPage(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/consul.md", "")
	listen := proc.FreeAddress(t)
	shell := manual.NewShell(t, proc.BuildBinary(t),
		"LOCKD_LISTEN="+listen, "LOCKD_ADDR="+listen, "LOCKD_PEER_LISTEN="+proc.FreeAddress(t))
	shell.Rewrite = strings.NewReplacer("127.0.0.1:8500", proc.FreeAddress(t)).Replace
	shell.Script(strings.TrimSpace(shell.Rewrite(blocks[0].Text())) + " &")
	shell.Script("until lockd health; do kill -0 $!; sleep 0.1; done")
	shell.Script(consulStandIn)
	n := &node{consulAddr: strings.TrimSpace(shell.Run(blocks[1]))}

	lock := newLock(t, n.client(t), api.LockOptions{Key: "nightly/.lock"})
	take(t, lock)
	if locks, _ := shell.Script("lockd locks consul"); !strings.Contains(locks, "consul/nightly/.lock") {
		t.Errorf("lockd locks prints:\n%s", locks)
	}
	if err := lock.Unlock(); err != nil {
		t.Error(err)
	}
}
