//go:build slow

package clientcmd_test

import "testing"

func TestRunClose(t *testing.T) {
	t.Parallel()
	const (
		daemon = `setsid sleep 60 >/dev/null 2>&1 & echo $! >pid; `
		check  = `; echo $?; lockd run -n $a -- echo free; if kill $(cat pid); then echo left; else echo stopped; fi`
		run    = `lockd run --grace 100ms `
		// The inner run has started its command before the outer command exits.
		nested = ` $a -- sh -c "echo \$\$ >pid; echo >started; exec sleep 60" & read x <started'`
	)
	runScripts(t, map[string]scriptCase{
		"without the flag": {run + `$a -- sh -c '` + daemon + `exit 3'` + check, "3 free stopped", "terminating"},
		"the command exits": {`lockd run --ttl 1h --grace 30m -o $a -- sh -c '` + daemon + `exit 3'` + check,
			"3 free left", ""},
		"the command is killed": {run + `--close $a -- sh -c '` + daemon + `kill -KILL $$'` + check,
			"137 free stopped", ""},
		"the command exits after a signal": {run + `--close $a -- sh -c 'trap "exit 0" TERM; ` + daemon +
			`echo >started; wait' & read x <started; kill $!; wait $!` + check, "0 free stopped", ""},
		// As after Ctrl-C, when the watchdog is late: only its idle process shows the signal yet.
		"the command exits before the signal is forwarded": {run + `--close $a -- sh -c '` + daemon +
			`pkill -TERM -x -P $(ps -o ppid= $PPID) cat; exit 1'` + check, "1 free stopped", "terminating"},
		"the time is over": {run + `--close --max-time 1s $a -- sh -c 'trap "" TERM; ` + daemon +
			`trap "exit 0" TERM; wait'` + check, "123 free stopped", ""},
		"a nested run remains": {run + `--close $a -- sh -c 'lockd run` + nested + check,
			"143 free stopped", "terminating"},
		"a shared nested run remains": {run + `--close -s $a -- sh -c 'lockd run -s` + nested + check,
			"143 free stopped", "terminating"},
		"both nested runs have the flag": {run + `-o -s $a -- lockd run -o -s $a -- sh -c '` + daemon + `'` + check,
			"0 free left", ""},
	})
}

func TestReleaseWithLockDelay(t *testing.T) {
	t.Parallel()
	const (
		acquire = `export LOCKD_LEASE; LOCKD_LEASE=$(lockd acquire --ttl 1h `
		closed  = `; echo $?; unset LOCKD_LEASE; lockd locks | grep -c "/$a.*lock-delay"`
	)
	runScripts(t, map[string]scriptCase{
		"one lock": {acquire + `$a); lockd release --lock-delay 1h` + closed, "0 1", ""},
		"many namespaces": {acquire + `$(seq -f "n%g/$a" 30)); lockd release --lock-delay 1h --output json |
			grep -c '"token"'` + closed, "30 0 30", ""},
		"a permit": {acquire + `--limit 2 $a); lockd release --lock-delay 1h; unset LOCKD_LEASE
			lockd run -n --limit 2 $a -- echo one; lockd run -n --limit 2 --permits 2 $a -- true; echo $?`,
			"one 75", ""},
		"too long": {acquire + `$a); lockd release --lock-delay 25h; echo $?; lockd keepalive >/dev/null; echo $?`,
			"2 0", "--lock-delay 25h0m0s is not from 0 to 24h"},
		"twice": {acquire + `$a); lockd release; lockd release --lock-delay 1h; echo $?`, "1", "lease"},
	})
}
