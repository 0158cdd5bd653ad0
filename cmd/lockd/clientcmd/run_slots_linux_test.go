//go:build slow

package clientcmd_test

import "testing"

func TestRunWithSlots(t *testing.T) {
	t.Parallel()
	const show = ` -- printenv LOCKD_SLOT LOCKD_RESOURCE`
	runScripts(t, map[string]scriptCase{
		"the lowest free slots": {`first=$(lockd acquire --ttl 1h --limit 4 $a)
			lockd acquire --ttl 1h --limit 4 $a >/dev/null; LOCKD_LEASE=$first lockd release
			lockd run --limit 4 --permits 2 $a -- printenv LOCKD_SLOT`, "0,2", ""},
		"a pool": {`lockd acquire --ttl 1h --pool x,y,z $a >/dev/null
			lockd run --pool 'x, y' --pool z --permits 2 $a` + show, "1,2 y,z", ""},
		"several locks": {`lockd acquire --ttl 1h --pool x,y $a >/dev/null; lockd run --pool x,y $a $b` + show,
			"1,0 y,x", ""},
		"as JSON": {`lockd acquire --ttl 1h --pool x,y $a >/dev/null
			lockd acquire --ttl 30s --pool x,y --output json $a $b | tr -d ' \n' | grep -o '"resources":[^]]*]' | sort`,
			`"resources":["x"] "resources":["y"] "resources":["y"]`, ""},
		"another list": {`lockd acquire --ttl 1h --pool x,y $a >/dev/null; lockd run --pool x,y,z $a -- true; echo $?
			lockd run --limit 3 $a -- true; echo $?`, "125 125", "pool"},
		"more permits than a holder can have slots": {
			`lockd run --limit 1000000 --permits 900000 $a -- sh -c 'echo ${LOCKD_SLOT-none}'`, "none", ""},
		"a borrowed resource": {`lockd acquire --ttl 1h --pool x,y,z $a >/dev/null
			lockd run --pool x,y,z --permits 2 $a -- lockd run --pool x,y,z $a` + show, "1 y", ""},
		"an inner run of another lock": {`lockd run --pool x,y $a -- lockd run $b` + show, "0 x", ""},
		"an inner run with another list": {`lockd run --pool x,y $a -- lockd run --pool y,x $a -- true; echo $?`,
			"75", `its pool is ["x" "y"], not ["y" "x"]`},
	})
}

func TestRunLatest(t *testing.T) {
	t.Parallel()
	const functions = `lease=$(lockd acquire --ttl 1h $a)
		queued() { until lockd status $a | grep -q "^$1 "; do sleep 0.01; done; }
		`
	runScripts(t, map[string]scriptCase{
		"only the newest runs, in the place of the first": {functions + `
			lockd run --latest --owner one $a -- echo one & one=$!; queued one
			lockd run --owner plain $a -- echo plain & queued plain
			lockd acquire --ttl 30s --latest -E 9 --owner two $a & two=$!; wait $one; echo $?
			lockd run --latest --owner three $a -- echo three & wait $two; echo $?
			LOCKD_LEASE=$lease lockd release; wait`, "75 9 three plain", `superseded by "two"`},
		"superseded with -E 0": {functions + `
			lockd run --latest -E 0 --owner one $a -- echo one & one=$!; queued one
			lockd run --latest $a -- echo two & wait $one; echo $?
			LOCKD_LEASE=$lease lockd release; wait`, "0 two", ""},
		"nested": {`lockd run --latest $a -- lockd run --latest $a -- echo ran`, "ran", ""},
	})
}

func TestRunRefusesWrongPoolsAndLatest(t *testing.T) {
	t.Parallel()
	cases := map[string]scriptCase{}
	for flags, message := range map[string]string{
		"--pool ''":              "has no name",
		"--pool x,,y":            "has no name",
		"--pool x,y --pool x":    `"x" is named twice`,
		"--pool x --limit 1":     "exclude each other",
		"--pool x y z":           "separate resources with commas",
		"--pool x -s":            "exclude each other",
		"--pool x -x":            "--exclusive excludes",
		"--pool x,y --permits 3": "the size of --pool, which is 2",
		"--latest -n":            "excludes --no-wait",
		"--latest --hold 1h":     "excludes --hold",
		"--latest $b":            "goes with one lock",
	} {
		cases[flags] = scriptCase{"lockd run " + flags + " $a -- echo ran; echo $?", "125", message}
	}
	runScripts(t, cases)
}
