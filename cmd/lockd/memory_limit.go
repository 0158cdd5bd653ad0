package main

import (
	"errors"
	"os"
	"runtime/debug"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/rs/zerolog"

	"lockd/lease"
)

// A node divides its memory: 7/16 for its replicas, 1/4 for the connections of clients, and up to 1/16 for the
// store's memtables. The rest is for the program, the kernel's sockets and the garbage collector.
const (
	// assumedMemory is the size of the memory if the system does not report it.
	assumedMemory = 4 << 30
	// minPlannedMemory keeps a node with a tiny --max-node-bytes usable.
	minPlannedMemory = 128 << 20
	// connectionBytes covers the stacks and buffers of a connection with a waiting request.
	connectionBytes = 48 << 10
	// programBytes is the part of the executable that a busy node keeps in memory.
	programBytes = 32 << 20
)

// systemMemory is readMemorySize for this process. It is read once, so that all limits agree.
var systemMemory = sync.OnceValues(func() (int64, error) {
	return readMemorySize(memlimit.FromSystem, memlimit.FromCgroup)
})

// readMemorySize returns the smallest limit of the sources, or 0 if none has one. If a source fails, it returns the
// limit of the others together with the error.
func readMemorySize(sources ...memlimit.Provider) (size int64, failures error) {
	for _, source := range sources {
		limit, err := source()
		setsNoLimit := errors.Is(err, memlimit.ErrNoLimit) || errors.Is(err, memlimit.ErrNoCgroup) ||
			errors.Is(err, memlimit.ErrCgroupsNotSupported)
		switch {
		case setsNoLimit:
		case err != nil:
			failures = errors.Join(failures, err)
		case size == 0 || limit < uint64(size):
			size = int64(limit)
		}
	}
	return size, failures
}

// memorySize returns the memory of the machine or, if that is less, of the process's cgroup.
func memorySize() int64 {
	if size, _ := systemMemory(); size > 0 { // limitGoMemory logs the error
		return size
	}
	return assumedMemory
}

// limitGoMemory makes the garbage collector work harder before the memory runs out, unless GOMEMLIMIT is set. It
// ignores --max-node-bytes: a node whose data exceed that must not spend its time collecting while memory is free.
func limitGoMemory(logger zerolog.Logger) {
	size, err := systemMemory()
	if err != nil {
		logger.Warn().Err(err).Msg("cannot read the memory limit; if there is one, set --max-node-bytes and GOMEMLIMIT")
	}
	if size > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(goMemoryLimit(size))
	}
}

// goMemoryLimit leaves room for what Go does not count: the executable, sockets and, with cgo, the store. Without that
// room the kernel evicts the executable's pages, and the node hangs instead of being killed.
func goMemoryLimit(memory int64) int64 {
	return max(memory-memory/8-programBytes, memory/2)
}

// defaultMaxGroupBytes leaves room for the default number of groups, which is four: when all
// of them are full, their records need a quarter of the memory.
func defaultMaxGroupBytes(memory int64) int64 {
	return min(max(memory/16, minMaxGroupBytes), lease.MaxGroupBytes)
}

// memoryBudget returns --max-node-bytes or its default, which has room for the records of four full groups, for the
// keys of two, and for events and logs. It grows with --max-group-bytes, so that it does not undercut a limit that the
// operator has raised.
func (c Config) memoryBudget(memory int64) int64 {
	if c.Quotas.NodeBytes != 0 {
		return int64(c.Quotas.NodeBytes)
	}
	return 7 * max(memory/16, int64(c.Quotas.GroupBytes), minMaxGroupBytes)
}

// plannedMemory returns the memory of which memoryBudget is 7/16, but no more than there is.
func (c Config) plannedMemory(memory int64) int64 {
	budget := min(c.memoryBudget(memory), memory)
	return min(max(budget/7*16, minPlannedMemory), memory)
}

// maxClientConns returns how many connections of clients both the memory and the open files allow.
func (c Config) maxClientConns(memory int64, files fileLimits) int {
	return int(min(c.plannedMemory(memory)/4/connectionBytes, int64(files.clientConns)))
}

// storeMemory returns the memory for the store's memtables.
func (c Config) storeMemory(memory int64) int64 { return c.plannedMemory(memory) / 16 }
