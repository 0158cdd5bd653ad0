//go:build upgrade

package upgrade

import (
	"flag"
	"fmt"
	"os"
	"testing"

	"lockd/internal/testing/proc"
)

var runsAll = flag.Bool("upgrade.all", false, "run all combinations of version, cluster size, shutdown and snapshots")

// version is a commit whose data must stay readable.
type version struct {
	name   string
	commit string
	format int64
}

var (
	v010     = version{"v0.1.0", "5b7405b", 1}
	format2  = version{"format2", "d7b6fb3", 2}
	format3  = version{"format3", "e9b35a9", 3}
	v020     = version{"v0.2.0", "49f3441", 4}
	previous = version{"previous", "4852690", 5}

	// versions has one version for each released format. A new release adds one; none is ever removed.
	versions = []version{v010, format2, format3, v020, previous}
	// rollingVersions can be upgraded node by node. The others need all nodes to stop once.
	rollingVersions = []version{v020, previous}
)

// accessFormat is the first format with access tokens and rules.
const accessFormat = 3

func TestMain(m *testing.M) {
	// The tests mostly wait for elections, so more of them than there are cores can run at once.
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	code := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}
