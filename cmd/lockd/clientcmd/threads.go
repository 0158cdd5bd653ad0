package clientcmd

import (
	"runtime"
	"sync"
)

const (
	// holderProcessors bounds the threads that run Go code in a process that only holds a lock.
	holderProcessors = 2
	// holderThreads adds those that block in system calls, as in the wait for a child, a signal, input or DNS.
	holderThreads = holderProcessors + 6
)

// reserveThreads starts the threads that a holder will need, which the runtime keeps when they are idle. Go exits if it
// cannot start one later, as when the command has used up the tasks of its cgroup. If both processes of lockd run
// exited so, nothing would stop the command.
func reserveThreads() {
	runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), holderProcessors))
	var started, ended sync.WaitGroup
	started.Add(holderThreads)
	for range holderThreads {
		ended.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			started.Done()
			started.Wait()
		})
	}
	ended.Wait()
}
