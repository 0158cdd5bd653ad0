//go:build slow

package clientcmd_test

import (
	"testing"

	"lockd/internal/testing/manual"
)

func TestRunRank(t *testing.T) {
	t.Parallel()
	const held = `lease=$(lockd acquire --ttl 1h $a)
		queued() { until lockd status $a | grep -q "rank=$1 "; do sleep 0.01; done; }
		`
	cases := map[string]scriptCase{
		"the greatest number runs, whatever the order": {held + `
			lockd run --rank 2 $a -- echo two & two=$!; queued 2
			lockd run --rank 3 $a -- echo three & wait $two; echo $?
			lockd run --rank 1 $a -- echo one; echo $?
			LOCKD_LEASE=$lease lockd release; wait`, "0 0 three", "rank 1 does not run"},
		"a free lock remembers it": {`lockd run --rank 9007199254740991 $a -- echo new
			lockd run --rank 3 $a -- echo old; lockd acquire --ttl 30s --rank 3 $a; echo $?
			lockd run --rank 9007199254740991 $a -- echo again; lockd status $a | grep '^rank'`,
			"new 75 again rank: 9007199254740991", "superseded by rank 9007199254740991"},
		"a successor without a number": {held + `lockd run --rank 2 $a -- echo two & two=$!; queued 2
			lockd run --latest $a -- echo back & wait $two; echo $?
			LOCKD_LEASE=$lease lockd release; wait`, "75 back", "superseded by"},
		"a wait that is over fails": {held + `lockd run --rank 1 -w 50ms $a -- echo ran; echo $?`, "75", "held by"},
		"a rollback, and a cleared number": {`lockd run --rank 9 $a -- true; lockd run --latest $a -- echo back
			lockd clear-rank $a --reason test; lockd clear-rank $a --reason test; echo $?
			lockd run --rank 1 $a -- echo one`, "back the rank is cleared 1 one", "has no rank"},
		"nested": {`lockd run $a -- lockd run --rank 1 $a -- echo ran; echo $?`, "75", "only the outer run"},
	}
	for flags, message := range map[string]string{
		"--rank ''":               "must be a whole number",
		"--rank 0":                "must be a whole number",
		"--rank 9007199254740992": "must be a whole number",
		"--rank 1 -E 0":           "excludes --held-exit 0",
		"--rank 1 -n":             "excludes --no-wait",
		"--rank 1 $b":             "goes with one lock",
		"--rank 1 --any":          "--any excludes",
	} {
		cases[flags] = scriptCase{"lockd run " + flags + " $a -- echo ran; echo $?", "125", message}
	}
	runScripts(t, cases)
}

func TestRollbackRecipe(t *testing.T) {
	h := newRecipeHost(t)
	h.writeFile("git", "#!/bin/sh\necho $2 > checkout\n")
	h.writeFile("deploy", "#!/bin/sh\ncat checkout\n")
	h.run(0, "lockd run --rank 9 production -- true")
	recipe := blockTexts(t, 1, manual.Blocks(t, "docs/deployments.md", "Roll back a deployment"))[0]
	if output := h.run(0, recipe); output != "v1.4.2\n" {
		t.Errorf("the rollback prints %q", output)
	}
}
