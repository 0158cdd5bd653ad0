//go:build tools

package js_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// pagePrelude has the functions that the examples of the page call.
const pagePrelude = `
const createReport = async () => "report";
const save = (report, token) => console.log("saved", report, token);
const cleanUp = () => console.log("cleaned up");
const saveRow = (row) => console.log(row);
const sendInvoices = () => console.log("invoiced");
const cron = { schedule: (expression, task) => task() };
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

// pageExamples returns the JavaScript examples of the manual that form one program. The reference comes before the
// guide's leader, which runs until the program is stopped.
func pageExamples(t *testing.T) []*manual.Block {
	parse := func(page string) []*manual.Block { return manual.Parse(page, manual.Read(t, page)) }
	guide := slices.DeleteFunc(parse("docs/javascript.md"), hasOwnTest)
	leader := slices.IndexFunc(guide, func(b *manual.Block) bool { return b.IsUnder("A leader") })
	if leader < 0 {
		t.Fatal("the guide has no leader")
	}
	blocks := slices.Insert(guide, leader, parse("docs/clients.md")...)
	return slices.DeleteFunc(blocks, func(b *manual.Block) bool { return b.Language != "js" })
}

// hasOwnTest reports whether an example of the guide needs a setup of its own, which another subtest has.
func hasOwnTest(b *manual.Block) bool {
	needsSecuredNode := b.IsUnder("Connect") && strings.Contains(b.Text(), "tokenFile")
	return needsSecuredNode || b.IsUnder("A whole program") || b.IsUnder("Web servers")
}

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
	for _, b := range manual.Blocks(t, "docs/javascript.md", "Install") {
		shell.Script("rm -rf node_modules package-lock.json && echo {} > package.json")
		shell.Run(b)
		if out, _ := shell.Script(checkInstallation); out != "function\n" {
			t.Errorf("after %s: got %q", b.Text(), out)
		}
	}
	examples := pagePrelude
	for _, b := range pageExamples(t) {
		if strings.Contains(b.Text(), "client.watch(") { // the leader calls it
			examples += "async function follow() {\n" + b.Text() + "}\n"
		} else {
			examples += b.Text()
		}
	}
	// Debian has no node-cron, and the test cannot wait for the night.
	examples = strings.NewReplacer(`import cron from "node-cron";`, "", "cron.schedule(", "await cron.schedule(").
		Replace(examples)
	node := lockdtest.Start(t)
	env := []string{"LOCKD_ADDR=" + node.Addr()}

	t.Run("the examples run", func(t *testing.T) {
		write("page.mjs", examples)
		const leader = "the leader is page.mjs on "
		got := run(t, shell.Dir, env, "node", "page.mjs")
		got = regexp.MustCompile(`^saved report [1-9]\d*`).ReplaceAllString(got, "saved report TOKEN")
		want := "saved report TOKEN\ncleaned up\ncleaned up\ninvoiced\nnorth\nsouth\n" + leader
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
	// The shell belongs to the outer test, so the whole program has no subtest.
	wholeProgram := manual.Blocks(t, "docs/javascript.md", "A whole program")
	write("report.mjs", wholeProgram[0].Text())
	shell.Script("export " + env[0])
	shell.Run(wholeProgram[1])

	connect := manual.Blocks(t, "docs/javascript.md", "Connect")
	t.Run("the client reaches a secured cluster", func(t *testing.T) {
		secured := make(map[string]string)
		for _, variable := range startSecuredNode(t) {
			name, value, _ := strings.Cut(variable, "=")
			secured[name] = value
		}
		addr := secured["TEST_SECURE_ADDR"]
		example := strings.NewReplacer(
			"https://10.0.0.1:8080", addr, "https://10.0.0.2:8080", addr, "https://10.0.0.3:8080", addr,
			"/etc/myapp/lockd.token", secured["TEST_TOKEN_FILE"], "/etc/myapp/ca.pem", secured["TEST_CA"],
		).Replace(connect[1].Text())
		write("secured.mjs", `import { Client } from "lockd";`+example+
			`await client.request("jobs/secured", () => console.log("locked"));`)
		noDefault := []string{"LOCKD_ADDR=" + proc.RefusingAddress(t)}
		if got := run(t, shell.Dir, noDefault, "node", "secured.mjs"); got != "locked\n" {
			t.Errorf("got %q", got)
		}
	})
	t.Run("the web server has a status for a free, a held and a lost lock, and for an outage", func(t *testing.T) {
		handler := connect[0].Text() + manual.Blocks(t, "docs/javascript.md", "Web servers")[0].Text() + `
const db = {
  async transaction(work) {
    const transaction = {};
    await work(transaction);
    if (transaction.lock && !(await client.state(transaction.lock)).held) throw new Error("a commit without the lock");
  },
};
async function settle(transaction, name) {
  if (name !== "lost") {
    transaction.lock = "accounts/" + name;
    return;
  }
  for await (const { held } of client.watch("accounts/lost")) if (!held) return;
}
for (const name of process.argv.slice(2)) console.log(await settleAccount(name));
`
		node.Take("accounts/taken")
		var operator sync.WaitGroup
		t.Cleanup(operator.Wait)
		operator.Go(func() {
			for state, err := range node.Client().Watch(t.Context(), "accounts/lost") {
				if err == nil && state.Held {
					node.Expire("accounts/lost")
					return
				}
			}
		})
		// A busy machine is no outage.
		write("patient.mjs", strings.Replace(handler, "timeout(1500)", "timeout(60_000)", 1))
		if got := run(t, shell.Dir, env, "node", "patient.mjs", "alice", "taken", "lost"); got != "200\n409\n503\n" {
			t.Errorf("got %q, want 200, 409 and 503", got)
		}
		write("handler.mjs", handler)
		outage := []string{"LOCKD_ADDR=" + proc.RefusingAddress(t)}
		if got := run(t, shell.Dir, outage, "node", "handler.mjs", "alice"); !strings.HasSuffix(got, "503\n") {
			t.Errorf("in an outage: got %q, want 503", got)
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
	t.Run("an ESM bundle runs with the page's option", func(t *testing.T) {
		option := regexp.MustCompile(`--external:\w+`).FindString(manual.Read(t, "docs/javascript.md"))
		run(t, shell.Dir, nil, "esbuild", "report.mjs", "--bundle", "--platform=node", "--format=esm", option,
			"--outfile=bundle.mjs")
		if got := run(t, shell.Dir, env, "node", "bundle.mjs"); !strings.HasSuffix(got, "finished\n") {
			t.Errorf("got %q", got)
		}
	})
	t.Run("a bundle renews its lock while the event loop is blocked", func(t *testing.T) {
		write("blocked.cjs", `
const { Client } = require("lockd");
new Client({ ttlMs: 6000 }).request("bundled/lock", () => {
  require("node:child_process").execSync("sleep 7");
}).then(() => console.log("kept"));`)
		elsewhere := t.TempDir()
		run(t, shell.Dir, nil, "esbuild", "blocked.cjs", "--bundle", "--minify", "--platform=node", "--outdir="+elsewhere)
		if got := run(t, elsewhere, env, "node", "blocked.js"); got != "kept\n" {
			t.Errorf("got %q", got)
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
