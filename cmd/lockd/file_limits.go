package main

import (
	"fmt"

	"lockd/internal/platform"
)

// fileLimits divides the files that the process may open. At least a quarter is left for
// the WAL, snapshots and connections that the node opens to others.
type fileLimits struct {
	clientConns int // accepted from clients
	peerConns   int // accepted from other nodes; with clientConns, half of all files
	storeTables int // open tables of Pebble, at most a quarter
}

const (
	// maxPeerConnections is greater than the number of nodes in the largest cluster.
	maxPeerConnections = 1024
	// maxStoreTables is Pebble's own default.
	maxStoreTables = 1000
	// assumedMaxFiles is the limit that is assumed if the system sets none.
	assumedMaxFiles = 1 << 20
)

// readFileLimits divides the process's limit of open files. The Go runtime has already
// raised that limit to its maximum.
func readFileLimits() (fileLimits, error) {
	limit, err := platform.MaxOpenFiles()
	if err != nil {
		return fileLimits{}, fmt.Errorf("read the limit of open files: %w", err)
	}
	return divideFileLimit(int(min(limit, assumedMaxFiles))), nil
}

func divideFileLimit(files int) fileLimits {
	peers := min(files/8, maxPeerConnections)
	return fileLimits{clientConns: files/2 - peers, peerConns: peers, storeTables: min(files/4, maxStoreTables)}
}
