//go:build slow

package clientcmd_test

import "testing"

func TestRunIsMadeOnceForItsDueTime(t *testing.T) {
	t.Parallel()
	// The hosts start after each other's hold.
	const host = `host() { due=$1; shift; lockd run --every 1d --hold 0 --meta lockd_due=$due "$@"; echo $?; }; `
	runScripts(t, map[string]scriptCase{
		"a success":      {host + `for due in mon mon tue; do host $due $a -- echo ran 2>&1; done`, "ran 0 75 ran 0", ""},
		"a failure":      {host + `host mon $a -- false; host mon $a -- echo ran`, "1 ran 0", ""},
		"a later run":    {host + `host mon $a -- false; host noon $a -- true; host mon $a -- echo ran`, "1 0 75", ""},
		"without -q":     {host + `host mon $a -- true; host mon --quiet=false $a -- true`, "0 75", `the run for "mon"`},
		"an empty value": {host + `host "" $a -- echo ran`, "125", "1 to 32 bytes"},
		"the local time": {`before=$(TZ=Asia/Tokyo date '+%F %R')
			TZ=Asia/Tokyo lockd run --every 1d $a -- lockd status --output json $a >state
			grep -Ec "$before|$(TZ=Asia/Tokyo date '+%F %R')" state`, "1", ""},
		"two locks have no due time": {`for host in 1 2; do lockd run --every 1d --hold 0 $a $b -- echo ran; done`,
			"ran ran", ""},
	})
}

func TestRunAgain(t *testing.T) {
	t.Parallel()
	const (
		job    = `lockd run --every 1d $a -- `
		repeat = `; lockd run --again --every 1d $a -- echo ran; echo $?`
		open   = `; lockd take --now --reason x $a >/dev/null`
	)
	runScripts(t, map[string]scriptCase{
		"within the hold": {job + `false` + repeat + repeat, "ran 0 1", "its last run has succeeded"},
		"after the hold":  {job + `false` + open + repeat, "ran 0", ""},
		"fails again":     {job + `false; lockd run --again --every 1d $a -- false` + repeat, "ran 0", ""},
		"not monitored":   {`lockd run --hold 1h $a -- false; lockd run --again --hold 1h $a -- echo ran`, "ran", ""},
		"inside a run":    {job + `false; lockd run $b -- lockd run --again --every 1d $a -- echo ran`, "ran", ""},
		"an unknown job":  {`true` + repeat, "1", "knows no run"},
		"-E 0 hides nothing": {job + `true; lockd run --again --every 1d -E 0 $a -- echo ran; echo $?`,
			"1", "has succeeded"},
		"after a take": {job + `lockd take --now --reason x $a >/dev/null` + repeat, "1", "may still be working"},
		"beside a pause": {job + `false` + open + `; x=$(lockd acquire --owner ann --ttl 10m $a)` + repeat,
			"1", `running or paused: held by "ann"`},
		"six at once": {job + `false
			for i in 1 2 3 4 5 6; do lockd run --again --every 1d $a -- echo ran & done; wait`, "ran", "not repeated"},
		"with --close": {job + `false; lockd run --again --close --every 1d $a -- echo ran`,
			"ran", "may still be working"},
		"two locks": {`lockd run --again --every 1d $a $b -- echo ran; echo $?`, "125", "one exclusive lock"},
	})
}
