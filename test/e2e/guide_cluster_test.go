//go:build curl && promtool

package e2e

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// guideMachine is a shell in a home directory, with its own directory of programs.
type guideMachine struct {
	*manual.Shell
	bin string
}

// guideCluster stands in for the cluster of docs/getting-started.md, on loopback addresses and without the package.
// test/packaging follows that page itself.
type guideCluster struct{ n1 *guideMachine }

// startGuideCluster starts three secured nodes. install installs the binary that is in a machine's home directory.
func startGuideCluster(t *testing.T, binary string, install func(*guideMachine)) guideCluster {
	t.Helper()
	n1 := &guideMachine{bin: t.TempDir()}
	n1.Shell = manual.NewShell(t, binary, "HOME="+t.TempDir(), "PATH="+n1.bin+":/usr/bin:/bin")
	n1.Script(fmt.Sprintf("cd; cp '%s' .", binary))
	install(n1)

	var replacements []string
	var join string
	for i := 1; i <= 3; i++ {
		onMachine := func() string {
			_, port, _ := strings.Cut(proc.FreeAddress(t), ":")
			return net.JoinHostPort(fmt.Sprint("127.0.0.", i), port)
		}
		rest, peer := onMachine(), onMachine()
		replacements = append(replacements, fmt.Sprintf("10.0.0.%d:8080", i), rest)
		n1.Script(fmt.Sprintf("lockd serve --secure --name n%[1]d --data-dir n%[1]d --listen %s --peer-listen %s %s &",
			i, rest, peer, join))
		n1.Script("until lockd health --secure --listen " + rest + "; do kill -0 $!; sleep 0.1; done")
		if i == 1 {
			n1.Script("export LOCKD_DATA_DIR=n1 LOCKD_ADDR=" + rest)
			command, _ := n1.Script("lockd access invite --uses 2 'n*'")
			join = regexp.MustCompile(`--join .*`).FindString(command)
		}
	}
	n1.Rewrite = strings.NewReplacer(replacements...).Replace
	return guideCluster{n1}
}
