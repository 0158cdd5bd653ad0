//go:build slow

package clientcmd_test

import "testing"

func TestRunAny(t *testing.T) {
	t.Parallel()
	const (
		show   = ` -- printenv LOCKD_RESOURCE LOCKD_LOCK | sed "s|$a/|ns/|"`
		takeX  = `x=$(lockd acquire --ttl 1h --owner repair $a/x); `
		takeY  = `lockd acquire --ttl 1h --owner repair $a/y >/dev/null; `
		queued = `until lockd status $a/x | grep -q "^job .*exclusive,any"; do sleep 0.01; done; `
	)
	runScripts(t, map[string]scriptCase{
		"the free one":    {takeX + `lockd run --any $a/x $a/y` + show, "y ns/y", ""},
		"a repeated name": {takeX + `lockd run --any $a/x $a/y $a/x $a/y` + show, "y ns/y", ""},
		"a list of one":   {`lockd run --any $a/x` + show, "x ns/x", ""},
		"no namespace":    {`lockd run --any $a default/$a -- sh -c '[ $LOCKD_RESOURCE = $a ] && echo ok'`, "ok", ""},
		"all are held": {takeX + takeY + `lockd run -n --any $a/x $a/y -- true; echo $?`,
			"75", `: x (held by "repair"), y (held by "repair")`},
		"commas":                           {`lockd run --any $a/x,y -- true; echo $?`, "125", "give each lock by itself"},
		"a quoted list":                    {`lockd run --any "$a/x $a/y" -- true; echo $?`, "125", "give each lock by itself"},
		"a quoted list without namespaces": {`lockd run --any "$a-x $a-y" -- echo ran`, "ran", "without quotes"},
		"acquire names it": {takeX + `lockd acquire --ttl 30s --any $a/x $a/y 2>&1 >/dev/null |
			grep -c "acquired $a/y$"`,
			"1", ""},
		"the first that becomes free": {takeX + takeY + `lockd run --owner job --any $a/x $a/y` + show + ` & ` + queued +
			`LOCKD_LEASE=$x lockd release; wait`, "x ns/x", "waiting: no lock is free in"},
		"as JSON": {takeX + `lockd acquire --ttl 30s --any --output json $a/x $a/y |
			tr -d ' \n' | grep -o '"lock":"[^"]*"'`,
			`"lock":"y"`, ""},
		"a hold closes only that one": {`lockd run --hold 1h --any $a/x $a/y -- true
			for i in 1 2; do lockd run --hold 1h --any $a/x $a/y -- true; echo $?; done`,
			"0 75", "x (closed or reserved), y (closed or reserved)"},
		"more jobs than devices": {`for i in $(seq 12); do
				lockd run --any $a/x $a/y $a/z -- sh -c 'mkdir $LOCKD_RESOURCE && rmdir $LOCKD_RESOURCE && echo ran' &
			done | wc -l`, "12", ""},

		"an inner run borrows it": {takeX + `lockd run --any $a/x $a/y -- lockd run $a/y` + show, "y ns/y", ""},
		"an inner run acquires another": {takeX + `lockd run --any $a/x $a/y -- lockd run -n $a/x -- true; echo $?`,
			"75", `held by "repair"`},
		"an inner --any borrows": {`lockd run $a/y -- lockd run --any $a/x $a/y $a/z` + show, "y ns/y", ""},
		"from the nearest run": {`lockd run $a/x -- lockd run $a/y -- lockd run --any $a/x $a/y` + show,
			"y ns/y", ""},
		"a sibling takes another": {`lockd run $a/x -- sh -c '
			lockd run --any $a/x -- sh -c "echo >started; cat finish" & read _ <started
			lockd run --any $a/x $a/y -- printenv LOCKD_RESOURCE
			lockd run --any $a/x -- true; echo $?; echo >finish; wait'`, "y 75", "which this run cannot use"},
		"the lease of lockd acquire is not borrowed": {takeX + `LOCKD_LEASE=$x lockd run --any $a/x $a/y` + show,
			"y ns/y", ""},
		"nor is a shared lock": {`lockd run -s $a/x -- lockd run --any $a/x $a/y` + show, "y ns/y", ""},
	})
}

func TestRunRefusesWrongAny(t *testing.T) {
	t.Parallel()
	cases := map[string]scriptCase{}
	for flags, message := range map[string]string{
		"-s":                "--any acquires one exclusive lock",
		"--limit 2":         "--any acquires one exclusive lock",
		"--permits 2":       "--any acquires one exclusive lock",
		"--pool x,y":        "--any acquires one exclusive lock",
		"--latest":          "--any excludes --latest",
		"lab/x":             "must be in one namespace",
		"$(seq -f d%g 64)":  "at most 64 locks, not 65",
		"$(seq -f d%g 640)": "at most 64 locks, not 641",
	} {
		cases[flags] = scriptCase{"lockd run --any " + flags + " $a -- echo ran; echo $?", "125", message}
	}
	runScripts(t, cases)
}
