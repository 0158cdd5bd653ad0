//go:build python

package python_test

import (
	"fmt"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/manual"
)

// installedProgram uses both modules. Lines that never run have a type error for each.
const installedProgram = `
import asyncio, importlib.metadata, sys
import lockd, lockd_asyncio

async def main() -> None:
    async with lockd_asyncio.Client() as client, client.lock("jobs/installed") as lock:
        print(lock.token > first.token)
        if lock.lost:
            len(lock.token)
            len(first.token)

print(lockd.__file__.startswith(sys.prefix), importlib.metadata.version("lockd") == lockd.__version__)
with lockd.Client().lock("jobs/installed") as first:
    pass
asyncio.run(main())
`

// pip installs the modules into an empty virtual environment, without an index. They take locks, and mypy finds their
// types.
func TestInstall(t *testing.T) {
	t.Parallel()
	n := lockdtest.Start(t)
	shell := manual.NewShell(t, "/bin/false", "LOCKD_ADDR="+n.Addr(), "CHECKOUT="+manual.Root(t),
		"PIP_NO_INDEX=1", "PIP_NO_CACHE_DIR=1", "PIP_DISABLE_PIP_VERSION_CHECK=1", "PYTHONDONTWRITEBYTECODE=1")
	// The repository has the files of the source distribution, so this also covers changes that are not committed.
	shell.Script(`
python3 -m venv venv
source venv/bin/activate
(cd "$CHECKOUT" && PYTHONPATH=client/python python -c "import lockd_build; lockd_build.build_sdist('$OLDPWD')")
mkdir repository
tar -xzf lockd-*.tar.gz -C repository --strip-components 1
git -C repository init -q
git -C repository add .
git -C repository -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -q -m test
cat > program.py <<'EOF'` + installedProgram + "EOF")

	for _, source := range []string{`"$CHECKOUT"`, `"git+file://$PWD/repository"`} {
		got, _ := shell.Script(fmt.Sprintf("pip install -q --force-reinstall --no-build-isolation %s\npython program.py",
			source))
		if want := "True True\nTrue\n"; got != want {
			t.Errorf("from %s: got %q, want %q", source, got, want)
		}
	}

	// Debian's mypy cannot query newer interpreters. It requires py.typed in PYTHONPATH too, unlike in MYPYPATH.
	report, _ := shell.Script("PYTHONPATH=$(echo $PWD/venv/lib/*/site-packages) " +
		"/usr/bin/mypy --strict --cache-dir /dev/null program.py || true")
	if strings.Count(report, `incompatible type "int"`) != 2 || !strings.Contains(report, "Found 2 errors") {
		t.Errorf("want one error for each module's token, got:\n%s", report)
	}
}
