//go:build slow

package clientcmd_test

import (
	"testing"

	"lockd/client"
)

// sharedTools is a file of shell functions for the commands of nested runs.
//
//   - "writer LOCK" queues an exclusive run, which creates the file "written".
//   - "queued LOCK N" returns when N calls wait for the lock.
//   - "free LOCK" prints 0 if the lock is free, and otherwise 75.
//   - "inside FLAGS... <<END" runs a script with these functions under lockd run.
const sharedTools = `cat >tools <<'TOOLS'
queued() { until lockd status --output json $1 | grep -q "\"queue_length\": *$2"; do sleep 0.1; done; }
writer() { echo $1 >writers; queued $1 1; }
free() { env -u LOCKD_LEASE lockd run -n $1 -- true 2>/dev/null; echo $?; }
inside() { lockd run "$@" -- sh -c ". ./tools; $(cat)"; }
TOOLS
. ./tools; mkfifo writers; export c=c$a
(read lock <writers; [ -z "$lock" ] || lockd run $lock -- touch written) &
trap 'exec 3<>writers; echo >&3; wait' EXIT
`

func TestSharedRunInsideSharedRun(t *testing.T) {
	t.Parallel()
	cases := map[string]scriptCase{
		"the same lock": {`inside -s $a <<'END'
			writer $a; lockd run -s $a -- echo inner
END`, "inner", ""},
		"an added lock": {`inside -s $a <<'END'
			writer $a
			lockd run -s $a $b -- sh -c '. ./tools; free $b; exit 3'; echo $?
			free $b; lockd history $b | grep -c "status 3"; [ -e written ] || echo unwritten
END
			wait; ls written`, "75 3 0 1 unwritten written", ""},
		"only a try": {`inside -s $a <<'END'
			writer $a; lockd run -s -n $a $b -- echo inner
END`, "inner", ""},
		"the variables": {`inside -s $a <<'END'
			writer $a; export lease=$LOCKD_LEASE token=$LOCKD_FENCING_TOKEN
			inside -s $b $a $c <<'INNER'
				tokenOf() { lockd status $1 | sed -n 's/.*last token //p'; }
				[ $LOCKD_LOCK = default/$b,default/$a,default/$c ] && echo names
				[ $LOCKD_FENCING_TOKEN = $(tokenOf $b),$token,$(tokenOf $c) ] && echo tokens
				[ $LOCKD_LEASE != $lease ] && lockd status $b | grep -qF ${LOCKD_LEASE%.*} && echo lease
				lockd release; free $b
INNER
END`, "names tokens lease 75", "nothing was released"},
		"a grant of its own without a writer": {`inside -s $a <<'END'
			lockd run -s $a $b -- sh -c 'lockd status $a | grep -cF ${LOCKD_LEASE%.*}'
			lockd run -s $a $b -- printenv LOCKD_FENCING_TOKEN | grep -vc "^$LOCKD_FENCING_TOKEN,"
END`, "1 1", ""},
		"deeper": {`inside -s $a <<'END'
			writer $a; export token=$LOCKD_FENCING_TOKEN
			inside -s $a $b <<'INNER'
				env -u LOCKD_LEASE lockd run $b -- true & queued $b 1
				for locks in "$a" "$a $b" "$a $b $c"; do
					lockd run -s $locks -- lockd run -s $locks -- printenv LOCKD_FENCING_TOKEN | cut -d, -f1 |
						grep -cx $token
				done
				kill $!; wait
INNER
END`, "1 1 1", ""},
		"the locks of two outer runs": {`inside -s $a <<'END'
			writer $a; export token=$LOCKD_FENCING_TOKEN lease=$LOCKD_LEASE
			inside -s $b <<'INNER'
				lockd run -s $a $b -- printenv LOCKD_FENCING_TOKEN LOCKD_LEASE >got
				printf '%s\n' $token,$LOCKD_FENCING_TOKEN $lease | cmp - got; echo $?
INNER
END`, "0", ""},
		"past a lease that cannot lend": {`inside -s $a <<'END'
			LOCKD_LEASE=$(lockd acquire -s --ttl 1h $a); writer $a; lockd run -s $a -- echo inner; lockd release
END`, "inner", ""},
		"the added lock is busy": {`lease=$(lockd acquire --ttl 1h $b); export lease; inside -s $a <<'END'
			writer $a; lockd run -s $a $b -- echo inner & queued $b 1; LOCKD_LEASE=$lease lockd release; wait
END`, "inner", "waiting for default/b"},
		"the added lock is refused": {`inside -s $a <<'END'
			writer $a; lockd run -s -n $a held -- true; echo $?; lockd run -s -w 50ms $a held -- true; echo $?
END`, "75 75", "lockdtest.Take"},
		"the refusal names the added lock": {`lockd run --hold 1h $b -- false; inside -s $a <<'END'
			writer $a; lockd run -s -n $a $b -- true 2>log; cat log >&2; grep -c "default/$b opens" log
END`, "1", "failed with status 1"},
		"the outer lock is lost": {`inside -s --ttl 12s $a <<'END'
			writer $a
			lockd run -s --ttl 1h $a $b -- sh -c 'echo $$ >inner; lockd take --now --reason test $a >/dev/null
				exec sleep 600'
END
			echo $?; kill -0 $(cat inner) || echo gone`, "124 gone", "taken away"},
		"the added lock is lost": {`inside -s --ttl 1h $a <<'END'
			writer $a
			lockd run -s --ttl 12s $a $b -- sh -c 'lockd take --now --reason test $b >/dev/null; exec sleep 600'
			echo $?; [ -e written ] || echo unwritten
END`, "124 unwritten", "taken away"},
		"a minimum hold is not borrowed": {`inside -s $a <<'END'
			writer $a; lockd run -s --hold 1h $a $b -- true; echo $?; free $b
END`, "75 0", ""},
		"inside an exclusive run": {`lockd run $a -- lockd run -s $a $b -- true; echo $?; free $b`,
			"75 0", "by the inherited lease"},
		"beside an exclusive run's lock": {`inside $b <<'END'
			lockd run -s $a -- lockd run -s $a $b -- true; echo $?
END`, "75", "by the inherited lease"},
	}
	runScripts(t, withSharedTools(cases))
}

// Calls that cannot borrow still wait, because the holder need not be waiting for them.
func TestWaitBehindAnInheritedLeaseWarns(t *testing.T) {
	t.Parallel()
	// warns queues a call behind a writer, and counts its warnings.
	warns := func(call string) string {
		return `writer $a; lockd ` + call + ` <>started >/dev/null 2>log & queued $a 2
			until grep -q "default/$a.*wait for itself" log; do sleep 0.1; done; kill -KILL $!; grep -c itself log`
	}
	// isSilent queues a lockd acquire, which prints its messages before it does.
	isSilent := func(flags, lock string) string {
		return `lockd acquire --ttl 30s ` + flags + ` ` + lock + ` 2>log & queued ` + lock + ` 1
			kill $!; grep -q itself log; echo $?`
	}
	inside := func(flags, script string) string { return "inside " + flags + " $a <<'END'\n" + script + "\nEND" }
	runScripts(t, withSharedTools(map[string]scriptCase{
		"acquire":        {inside("-s", warns("acquire -s --ttl 1s $a")), "1", ""},
		"several locks":  {inside("-s", warns("acquire -s --ttl 1s $b $a")), "1", ""},
		"exclusive":      {inside("", warns("acquire --ttl 1s $a")), "1", ""},
		"hold":           {inside("-s", warns("hold -s $a")), "1", ""},
		"a rank":         {inside("-s", warns("run -s -q --rank 1 $a -- true")), "1", ""},
		"another holder": {inside("", isSilent("", "held")), "1", ""},
		"a permit":       {inside("--limit 1", isSilent("--limit 1", "$a")), "1", ""},
		"a try":          {inside("", "lockd acquire --ttl 30s -n $a 2>&1 | grep -q itself; echo $?"), "1", ""},
		"a lease from a script": {"LOCKD_LEASE=$(lockd acquire -s --ttl 1h $a); export LOCKD_LEASE; " +
			warns("run -s -q $a $b -- true") + "; lockd release", "1", ""},
	}))
}

func withSharedTools(cases map[string]scriptCase) map[string]scriptCase {
	for name, tt := range cases {
		tt.script = sharedTools + tt.script
		cases[name] = tt
	}
	return cases
}

// A node lists only the first 100 holders in a lock's state.
func TestSharedRunFindsItsLenderAmongManyHolders(t *testing.T) {
	h := newRecipeHost(t)
	readers := patientClient(h.node)
	defer readers.Close()
	for range 150 {
		if _, err := readers.Lock(t.Context(), client.Shared("prices")); err != nil {
			t.Fatal(err)
		}
	}
	h.run(0, `lockd run -s prices -- sh -c 'lockd run -s prices -- printenv LOCKD_LEASE | grep -qxF $LOCKD_LEASE'`)
}
