//go:build upgrade

package upgrade

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/internal/testing/testenv"
)

var runsAll = flag.Bool("upgrade.all", soak.Enabled(),
	"run all combinations of version, cluster size, shutdown, snapshots and restore, and switch off each old rule")

// version is a commit whose data must stay readable.
type version struct {
	name   string
	commit string
	format int64
}

var (
	v010    = version{"v0.1.0", "5b7405b", 1}
	format2 = version{"format2", "d7b6fb3", 2}
	format3 = version{"format3", "e9b35a9", 3}
	v020    = version{"v0.2.0", "49f3441", 4}
	format5 = version{"format5", "4852690", 5}
	v030    = version{"v0.3.0", "6d720d9d", 6}
	v040    = version{"v0.4.0", "4bf36ca8", 7}
	v050    = version{"v0.5.0", "c00b39e9", 8}
	v060    = version{"v0.6.0", "59df49d5", 9}
	v070    = version{"v0.7.0", "8c900efe", 10}
	v080    = version{"v0.8.0", "950f2cb9", 11}
	v090    = version{"v0.9.0", "8258a386", 12}
	v0100   = version{"v0.10.0", "ec389ac5", 13}
	v0110   = version{"v0.11.0", "b1bda376", 14}
	v0120   = version{"v0.12.0", "d48bdb87", 15}

	// versions has every release, and every format that was released. None is ever removed.
	versions = []version{
		v010, format2, format3, v020, format5, v030, v040, v050, v060, v070, v080, v090, v0100, v0110, v0120,
	}
	// previous is the only version that can be upgraded node by node.
	previous = versions[len(versions)-1]
	// beforePrevious is the newest version that is too old for that.
	beforePrevious = versions[len(versions)-2]
)

// accessFormat is the first format with access tokens and rules.
const accessFormat = 3

// oldBinaries has the binary of each version that a test has asked for.
var oldBinaries struct {
	sync.Mutex
	dir string
}

// binary returns the path of the version's binary. The tests share it: even with everything cached, the go command
// needs about a second to find that out.
func (v version) binary(t *testing.T) string {
	t.Helper()
	oldBinaries.Lock()
	defer oldBinaries.Unlock()
	path := filepath.Join(oldBinaries.dir, v.commit)
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Rename(proc.BuildCommit(t, v.commit), path)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	// The tests mostly wait for elections, so more of them than there are cores can run at once.
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	// The nodes inherit this. Their heaps are tiny, so by default they collect garbage all the time.
	if err := os.Setenv("GOGC", "400"); err != nil {
		panic(err)
	}
	dir, err := os.MkdirTemp("", "lockd-upgrade")
	if err != nil {
		panic(err)
	}
	oldBinaries.dir = dir
	code := m.Run()
	if err := errors.Join(os.RemoveAll(dir), proc.RemoveBinary()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}
