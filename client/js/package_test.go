//go:build tools

package js_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/manual"
)

// pagePrelude has the functions that the examples of the page call.
const pagePrelude = `
const createReport = async () => "report";
const save = (report, token) => console.log("saved", report, token);
const cleanUp = () => console.log("cleaned up");
const saveRow = (row) => console.log(row);
const sendInvoices = () => console.log("invoiced");
const connectTo = (address) => {
  if (address) {
    console.log("following", address);
    process.kill(process.pid, "SIGTERM");
  }
};
const schedule = (token, signal) => new Promise((resolve) => {
  signal.addEventListener("abort", resolve);
  follow();
});
`

const checkInstallation = `find node_modules/lockd -name README.md | grep -q . &&
node -p 'typeof require("lockd").Client'`

// The commands of the page install the package offline, in a project outside the checkout.
func TestInstalledPackage(t *testing.T) {
	t.Parallel()
	shell := manual.NewShell(t, "/bin/false", // the page does not run lockd
		"CHECKOUT="+manual.Root(t), "npm_config_cache="+t.TempDir(), "npm_config_offline=true",
		"npm_config_audit=false", "npm_config_update_notifier=false")
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(shell.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("package.json", `{"private": true}`)
	// This repository has the files that npm reads, so it also covers changes that are not committed.
	shell.Script(`
mkdir -p repository/client
cp "$CHECKOUT/package.json" repository && cp -r "$CHECKOUT/client/js" repository/client
git -C repository init -q && git -C repository add .
git -C repository -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -q -m test`)
	repository := "file://" + shell.Dir + "/repository"
	shell.Rewrite = strings.NewReplacer("https://git.example.com/infra/lockd.git", repository).Replace
	for _, b := range manual.Blocks(t, "docs/clients.md", "JavaScript") {
		shell.Script("rm -rf node_modules package-lock.json && echo {} > package.json")
		shell.Run(b)
		if out, _ := shell.Script(checkInstallation); out != "function\n" {
			t.Errorf("after %s: got %q", b.Text(), out)
		}
	}
	examples := pagePrelude
	for _, b := range manual.LibraryExamples(t) {
		if b.Language != "js" {
			continue
		}
		if strings.Contains(b.Text(), "client.watch(") { // the leader calls it
			examples += "async function follow() {\n" + b.Text() + "}\n"
		} else {
			examples += b.Text()
		}
	}
	node := lockdtest.Start(t)
	env := []string{"LOCKD_ADDR=" + node.Addr()}

	t.Run("the examples run", func(t *testing.T) {
		write("page.mjs", examples)
		const leader = "the leader is page.mjs on "
		got := run(t, shell.Dir, env, "node", "page.mjs")
		want := "saved report 1\ncleaned up\ncleaned up\nnorth\nsouth\ninvoiced\n" + leader
		if !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want the prefix %q", got, want)
		}
		if !strings.HasSuffix(got, "following 10.0.0.7:9000\n") {
			t.Errorf("got %q, want the leader's address", got)
		}
		node.Take("jobs/cleanup")
		got = run(t, shell.Dir, env, "node", "page.mjs")
		want = "\nheld by lockdtest.Take\nnorth\nsouth\n" + leader
		if !strings.Contains(got, want) || strings.Contains(got, "cleaned") {
			t.Errorf("got %q, want %q and no cleanup", got, want)
		}
	})
	t.Run("require and import give the same classes", func(t *testing.T) {
		got := run(t, shell.Dir, env, "node", "-e", `
const required = require("lockd");
new required.Client().request("installed/lock", async (lock) => {
  const imported = await import("lockd");
  console.log(lock.name, Object.keys(required).filter((name) => imported[name] === required[name]).join());
});`)
		want := "installed/lock Client,LockdError,LockHeldError,LockLostError,JobBlockedError," +
			"SupersededError,ClientClosedError\n"
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
	t.Run("the types work in both kinds of module", func(t *testing.T) {
		usage := manual.Read(t, "client/js/testdata/usage.ts")
		write("usage.mts", usage)
		write("usage.cts", usage)
		run(t, shell.Dir, nil, "tsc", "--strict", "--noEmit", "--skipDefaultLibCheck", "--target", "es2020",
			"--module", "node16", "usage.mts", "usage.cts")
	})
}
