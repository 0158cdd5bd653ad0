//go:build slow

package clientcmd_test

import "testing"

func TestRunInScripts(t *testing.T) {
	t.Parallel()
	runScripts(t, map[string]scriptCase{
		"a helper finishes under the lock": {`lockd run --ttl 1h --grace 30m $a -- sh -c '
			(while kill -0 $$; do sleep 0.01; done; env -u LOCKD_LEASE lockd run -n $a -- true; echo helper $?) &
			exit 3'; echo $?`, "helper 75 3", ""},
		"a daemon is named": {`lockd run --grace 50ms $a -- sh -c '
			sleep 600 & until grep -q sleep /proc/$!/comm; do :; done'; echo $?`, "143", `("sleep")`},
		"a signal reaches the helpers": {`lockd run --ttl 1h --grace 30m $a -- sh -c '
			(while kill -0 $$; do sleep 0.01; done; echo >started; exec sleep 600) &' &
			read x <started; while kill $!; do sleep 0.1; grep -qs "^State:.[^Z]" /proc/$!/status || break; done
			wait $!; lockd run -n $a -- echo free`, "free", ""},
		"a time limit": {`lockd run --max-time 50ms $a -- sleep 600; echo $?; lockd run -n $a -- echo free`,
			"123 free", "time limit of 50ms"},
		"within the time limit": {`lockd run --max-time 1h $a -- sh -c 'exit 3'; echo $?`, "3", ""},
		"no wait": {`lockd run -w 0 held -- true; echo $?; lockd acquire --ttl 30s -w 0s held; echo $?
			lockd run --hold 0 held -- true; echo $?; lockd run -n -w 0 $a -- true; echo $?`, "75 75 75 0", ""},
		"flock's flags": {`lockd run -xn $a -c 'echo 1 | cat'
			lockd run --timeout 0.05 --conflict-exit-code 9 held -- true
			echo $?; lockd run --nonblock held -- true; echo $?; lockd run -w 10 $a -- echo 2`, "1 9 75 2", ""},
		"a flag that only flock has": {`lockd run -u $a; echo $?`, "125", "lockd release"},
		"no dashes":                  {`lockd run $a ls -l; echo $?`, "125", "a command after --"},
		"a status that wraps to 0":   {`lockd acquire -E 256 held; echo $?`, "2", "at most 255"},
		"sh -c without dashes":       {`lockd run -E 0 $a sh -c 'echo ran'; echo $?`, "125", "-- sh -c"},
		"a time limit in seconds":    {`lockd run --max-time 0.05 $a -- sleep 600; echo $?`, "123", "of 50ms"},
		"too much metadata": {`lockd run --meta "k=$(printf %5000s x)" x -- true; echo $?`,
			"125", "default/x: metadata must be at most 4 KiB"},
		"the lock is taken away": {`lockd run --ttl 12s $a -- sh -c 'lockd take --reason test $a >/dev/null
			exec sleep 600' 2>log; echo $?; cat log >&2
			grep -c "$a: .*was taken away, or released by another process$" log`,
			"124 2", "was taken away, or released"},
		"an empty address": {`lockd run --addr "" $a -- printenv LOCKD_ADDR | grep -cF $LOCKD_ADDR`, "1", "is empty"},
		"a script without #!": {`echo 'echo "$1"' >old; printf '\177ELF\0\n' >binary; chmod +x old binary
			lockd run $a -- ./old 1; PATH=.:$PATH lockd run $a -- old 2; lockd run $a -- ./binary; echo $?`,
			"1 2 126", "exec format error"},
		"a refusal that -E 0 has hidden": {`LOCKD_LEASE=$(lockd acquire --ttl 30s -n -E 0 held 2>&1); echo $?
			export LOCKD_LEASE; lockd keepalive; echo $?`, "0 2", "got no lock"},
	})
}

func TestNestedRuns(t *testing.T) {
	t.Parallel()
	// sibling keeps an inner run going until the script writes to finish.
	const sibling = `-- sh -c "echo >started; read x <finish" & read x <started; `
	runScripts(t, map[string]scriptCase{
		"the lock outlives the inner run": {`lockd run $a -- sh -c 'lockd run $a -- sh -c "exit 3"; echo $?
			lockd run $a -- echo again; env -u LOCKD_LEASE lockd run -n $a -- true; echo $?'`, "3 again 75", ""},
		"through other runs": {`lockd run $a -- sh -c 'show="printenv LOCKD_LEASE LOCKD_FENCING_TOKEN LOCKD_LOCK"
			$show >outer; lockd run $b -- lockd run $a -- lockd run $a -- $show | cmp - outer; echo $?'`, "0", ""},
		"siblings": {`lockd run $a $b -- sh -c 'lockd run $a ` + sibling + `lockd run $a -- true; echo $?
			lockd run $b $a -- true; echo $?; lockd run $b -- echo other
			echo >finish; wait; lockd run $a -- echo later'`,
			"75 75 other later", "another nested run"},
		"cousins": {`lockd run $a -- sh -c 'lockd run $b -- lockd run $a ` + sibling + `lockd run $a -- true; echo $?
			echo >finish'`, "75", "another nested run"},
		"a sibling was killed": {`lockd run $a -- sh -c 'lockd run $a -- sh -c "kill -KILL \$PPID"
			lockd run $a -- true; echo $?'`, "75", "another nested run"},
		"shared siblings": {`lockd run -s $a -- sh -c 'lockd run -s $a ` + sibling + `
			lockd run -s $a -- printenv LOCKD_LEASE | grep -cF $LOCKD_LEASE; echo >finish'`, "1", ""},
		"a second permit": {`lockd run --limit 2 $a -- sh -c 'lockd run --limit 2 $a ` + sibling + `
			lockd run --limit 2 $a -- printenv LOCKD_LEASE >lease; echo $?; grep -cF $LOCKD_LEASE lease; echo >finish'`,
			"0 0", ""},
		"more permits": {`lockd run --limit 2 $a -- lockd run --limit 2 --permits 2 $a -- true; echo $?`,
			"75", "1 of 2"},
		"an upgrade":        {`lockd run -s $a -- lockd run $a -- true; echo $?`, "75", "shared, not exclusive"},
		"a downgrade":       {`lockd run $a -- lockd run -s $a -- true; echo $?`, "75", "exclusive, not shared"},
		"some of the locks": {`lockd run $a -- lockd run $a $b -- true; echo $?`, "75", "only some"},
		"a hold":            {`lockd run $a -- lockd run --hold 1h $a -- true; echo $?`, "75", "--hold"},
		"a mistake with -E 0": {`lockd run $a -- lockd run -E 0 -s $a -- echo ran; echo $?`,
			"0", "exclusive, not shared"},
		"a sibling with -E 0": {`lockd run $a -- sh -c 'lockd run $a ` + sibling + `
			lockd run -E 0 $a -- echo ran 2>&1; echo $?; echo >finish'`, "0", ""},
		"a lease from a script": {`LOCKD_LEASE=$(lockd acquire --ttl 1h $a) lockd run $a -- true; echo $?`,
			"75", "renews"},
		"a lease in quotes": {`LOCKD_LEASE=\"$(lockd acquire --ttl 1h $a)\" lockd run $a -- true; echo $?`,
			"75", "renews"},
		"text that is no lease": {`LOCKD_LEASE="no lease" lockd run $a -- echo ran`, "ran", ""},
		"another cluster": {`lockd run $a -- lockd run --addr $OTHER $a -- \
			env -u LOCKD_LEASE lockd run -n $a -- true; echo $?`, "75", "held by"},
		"a lost lock": {`lockd run --ttl 1h $a -- sh -c 'lockd take --now --reason test $a >/dev/null
			lockd run $a -- echo ran; echo $?'; echo $?`, "124 124", "no longer holds"},
		"an inner run outlives the command": {`lockd run --grace 50ms $a -- sh -c '
			lockd run $a -- sh -c "trap \"\" TERM; echo \$\$ >started; exec sleep 600" & cat started >inner'
			kill -0 $(cat inner) || echo gone`, "gone", "terminating"},
		"variables outside the outer run": {`lockd run $a -- sh -c 'export -p >variables
			echo >started; read x <finish' &
			read x <started; . ./variables; lockd run $a -- true; echo $?
			echo >finish; wait; lockd run $a -- echo later`,
			"75 later", "does not descend"},
	})
}
