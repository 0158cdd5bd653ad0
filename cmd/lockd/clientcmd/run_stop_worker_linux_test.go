//go:build slow

package clientcmd_test

import "testing"

// The grace period is longer than the test may take, and a second SIGTERM would abort the worker's cleanup.
func TestStopReachesTheWorkerOfAScriptOnce(t *testing.T) {
	t.Parallel()
	const (
		worker = `echo 'sleep 600 & trap "trap - TERM; sleep 1.5; echo cleaned; exit" TERM
			echo $$ $! >started; wait' >worker; `
		run   = `lockd run --ttl 1h --grace 20m `
		job   = `$a -- sh -c 'sh worker; echo next step' & read workers <started; `
		start = worker + `setsid ` + run
		end   = `; wait $!; echo $?`
	)
	runScripts(t, map[string]scriptCase{
		"the main process": {start + job + `kill $!` + end, "cleaned 143", "that the stopped command has left"},
		"a nested run":     {start + `$b -- ` + run + job + `kill $!` + end, "cleaned 143", ""},
		"the group":        {start + job + `kill -TERM -$!` + end, "cleaned 143", ""},
		"under timeout": {start + `$a -- timeout 1h sh -c 'sh worker; echo next step' & read workers <started
			kill $!` + end, "cleaned 143", ""},
		"a script that forwards it": {start + `$a -- sh -c 'trap "kill \$(cat workers); exit 1" TERM; sh worker & wait' &
			cat started >workers; kill $!` + end, "cleaned 1", ""},
		// The command lives until all have their signal, and shows that the watchdog has handled its own before.
		"one process after the other": {start + `$a -- sh -c 'trap "echo >finish; read x <started; exit 143" TERM
			sh worker & wait' & read workers <started
			kill $!; read x <finish; kill $(pgrep -P $!) $workers; echo >started` + end, "cleaned 143", ""},
	})
}

// Both runs have a reason to stop the worker, as when their host is cut off. The later one must send no second SIGTERM.
func TestNestedRunsStopTheirWorkerOnce(t *testing.T) {
	t.Parallel()
	const start = `echo 'sleep 600 & trap "trap - TERM; echo >finish; sleep 4; echo cleaned; exit" TERM
		echo >started; wait' >worker
		lockd run --ttl 1h --grace 20m $a -- sh -c '
			lockd run --ttl 1h --grace 20m --max-time 3s $b -- sh worker; echo next step' &
		read x <started; `
	runScripts(t, map[string]scriptCase{
		"the outer run first": {start + `kill $!; read x <finish; wait $!; echo $?`, "cleaned 143", "time limit"},
		"the inner run first": {start + `read x <finish; kill $!; wait $!; echo $?`, "cleaned 143", "time limit"},
	})
}
