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

// standardFields has each field of PEP 621, in the forms that people write.
const standardFields = `
[project]  # a comment
name = 'lockd'
dynamic = ["version"]
description = "Locks \"#1\" \u00e9"
readme = "README.md"
license = {text = """
Two
lines"""}
license-files = ["LICEN[CS]E*"]
authors = [{name = "A Team"}, {name = "Ops, Inc.", email = "ops@example.com"}]
keywords = [
  "a", # first
  "b",
]
dependencies = []
optional-dependencies.fast = ['gevent>=23; python_version > "3"']
scripts = {lockd-version = "lockd:Client"}

[[project.maintainers]]
email = "me@example.com"

[project.urls]
"Bug Tracker" = "https://example.com/issues"

[tool.other]
version = 3.8
strict = true

[build-system]
requires = []
build-backend = "lockd_build"
backend-path = ["client/python"]
`

func TestBuildAcceptsStandardFields(t *testing.T) {
	t.Parallel()
	shell := manual.NewShell(t, "/bin/false", "CHECKOUT="+manual.Root(t), "PYTHONDONTWRITEBYTECODE=1")
	got, _ := shell.Script(`
mkdir client && cp -r "$CHECKOUT/client/python" client
echo "# Title" > README.md && echo terms > LICENSE
cat > pyproject.toml <<'EOF'` + standardFields + `EOF
PYTHONPATH=client/python python3 -c "import lockd_build; lockd_build.build_sdist('.')"
tar -xzf lockd-*.tar.gz && cd lockd-*/
PYTHONPATH=client/python python3 - <<'EOF'
import importlib.metadata, lockd_build
(package,) = importlib.metadata.distributions(path=[lockd_build.build_wheel(".")])
print(package.read_text("METADATA"), package.read_text("licenses/LICENSE"), *(p.name for p in package.entry_points))
EOF`)
	for _, want := range []string{
		`Summary: Locks "#1" é`, "Description-Content-Type: text/markdown", "License: Two\n        lines",
		"License-File: LICENSE", "Author: A Team", `Author-email: "Ops, Inc." <ops@example.com>`, "Keywords: a,b",
		"Provides-Extra: fast", `Requires-Dist: gevent>=23 ; (python_version > "3") and extra == "fast"`,
		"Maintainer-email: me@example.com", "Project-URL: Bug Tracker, https://example.com/issues",
		"\n\n# Title\n terms\n lockd-version",
	} {
		if !strings.Contains(got, want+"\n") {
			t.Errorf("%q is missing in:\n%s", want, got)
		}
	}
}
