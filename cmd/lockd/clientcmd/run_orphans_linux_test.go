//go:build slow

package clientcmd_test

import (
	"os"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// noSubreaperVariable gives a process of lockd what it has on macOS: orphans become the children of init.
const noSubreaperVariable = "_LOCKD_TEST_NO_SUBREAPER"

func init() {
	if os.Getenv(noSubreaperVariable) == "" {
		return
	}
	const (
		load, ifEqual, result = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_RET
		number, firstArgument = 0, 16 // offsets in struct seccomp_data
	)
	filter := []unix.SockFilter{
		{Code: load, K: number}, {Code: ifEqual, K: unix.SYS_PRCTL, Jf: 3},
		{Code: load, K: firstArgument}, {Code: ifEqual, K: unix.PR_SET_CHILD_SUBREAPER, Jf: 1},
		{Code: result, K: unix.SECCOMP_RET_ERRNO}, // with the error 0, the call succeeds without an effect
		{Code: result, K: unix.SECCOMP_RET_ALLOW},
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		panic(err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC,
		uintptr(unsafe.Pointer(&program))); errno != 0 {
		panic(errno)
	}
}

// The worker of a script ignores SIGTERM, and outlives its shell. It must be gone when lockd run has exited.
func TestRunWithoutASubreaper(t *testing.T) {
	t.Parallel()
	const (
		run = noSubreaperVariable + `=1 lockd run --ttl 1h --grace 200ms `
		// Only for cases that wait for a renewal or an expiry, because a busy machine can lose such a lock.
		shortTTL = `--ttl 4s `
		// In a session of its own, the worker can be found only because it was seen before.
		worker = `setsid sh -c 'trap "" TERM; echo $$ >worker; echo >started; exec sleep 600' >/dev/null 2>&1`
		start  = `cat >job <<'END'` + "\necho $PPID >supervisor; " + worker + "; echo done\nEND\n" + run
		job    = ` $a -- sh job & read x <started; `
		check  = `wait $!; echo $?; grep -qs '^State:.[^Z]' /proc/$(cat worker)/status && kill -KILL $(cat worker) && echo alive; `
		free   = check + `lockd run -w 1m $a -- echo free`
		// The watchdog gets no notice of this death, so it must have looked before.
		seen = `sleep 2; `
		// The shell exits before the watchdog can see it. Its worker reports that once it is an orphan.
		unseen = `cat >job <<'END'` + "\necho $PPID >supervisor; trap '' TERM HUP; " +
			`sh -c "while kill -0 $$; do sleep 0.01; done; echo >started; exec sleep 600" >/dev/null 2>&1 & ` +
			"echo $! >worker\nEND\n"
		withoutTerminal = unseen + `setsid -w env ` + run + shortTTL + `--grace 2s` + job
		// Each process starts the next one and exits, so a list of all processes often has none of them.
		chain = `cat >job <<'END'` + "\ntrap '' TERM; echo >>log; sh job >/dev/null 2>&1 &\nEND\n"
	)
	runScripts(t, map[string]scriptCase{
		"the imitation works": {run + `--close $a -- sh -c 'echo $PPID >supervisor
			sh -c "sleep 600 >/dev/null 2>&1 & echo \$! >worker"
			grep -c "^PPid:.$(cat supervisor)$" /proc/$(cat worker)/status; kill $(cat worker)'`, "0", ""},
		"a time limit":       {start + `--max-time 2s` + job + free, "123 free", ""},
		"a lost lock":        {start + shortTTL + job + `lockd take --reason test $a >&2; ` + free, "124 free", ""},
		"a forwarded signal": {start + job + `kill $!; ` + free, "143 free", `("sleep")`},
		"a killed supervisor": {
			start + shortTTL + job + seen + `kill -KILL $(cat supervisor); ` + free, "125 free", "has died",
		},
		"a stopped supervisor": {
			start + shortTTL + job + `kill -STOP $(cat supervisor); ` + free, "124 free", "the lock is lost",
		},
		"a killed watchdog": {start + job + `kill -KILL $!; wait $!; lockd run -w 1m $a -- true & ` + check + `true`,
			"0", ""},
		"a background job": {`setsid -w env ` + run + `$a -- sh -c 'sleep 600 >/dev/null 2>&1 & echo $! >worker' & ` + free,
			"143 free", `("sleep")`},
		"a background job and a killed supervisor": {
			withoutTerminal + `kill -KILL $(cat supervisor); ` + free, "125 free", "has died",
		},
		"a background job and a stopped supervisor": {
			withoutTerminal + `kill -STOP $(cat supervisor); ` + free, "124 free", "the lock is lost",
		},
		"a chain of short processes": {
			chain + `setsid -w env ` + run + `$a -- sh job; cp log before; sleep 0.5; cmp log before && echo ended; rm job`,
			"ended", "terminating processes",
		},
		"a background job at a terminal": {
			unseen + `script -qec "exec env ` + run + `$a -- sh job" /dev/null >&2 & read x <started; ` + free,
			"143 free", `("sleep")`,
		},
	})
}
