package sim

import (
	"context"
	"errors"
	"time"

	"lockd/consensus"
	"lockd/consensus/storage"
)

// saveForRestart does what consensus.Node.SaveForRestart does after the replicas have stopped. Unlike there, they may
// have writes that never reach the disk. At times the process ends before the write that names the new snapshots.
func (n *simulatedNode) saveForRestart() {
	if n.disk.isHung || n.shutdown.isRetiring {
		return
	}
	var writes []storage.GroupWrite
	for _, id := range n.groupIDs() {
		write, err := consensus.WriteRestartFiles(context.Background(), n.hostedGroups[id].replica)
		if n.hasFailedToSave(err) {
			return
		}
		if write.Snapshot != nil {
			writes = append(writes, write)
		}
	}
	if len(writes) == 0 || n.sim.randomChance(0.1) || n.hasFailedToSave(n.disk.store.Write(writes, true)) {
		return
	}
	n.disk.observeLogs()
	n.sim.eventCounts["snapshots at a stop"] += len(writes)
}

// hasFailedToSave reports an error that was not injected.
func (n *simulatedNode) hasFailedToSave(err error) bool {
	if err != nil && !errors.Is(err, errInputOutput) && !errors.Is(err, errDiskFull) {
		n.sim.reportViolation("node %s cannot save at its stop: %v", n.name, err)
	}
	return err != nil
}

// EncodeCache implements consensus.CacheKeeper.
func (m *checkedMachine) EncodeCache(now time.Duration) []byte {
	if keeper, ok := m.StateMachine.(consensus.CacheKeeper); ok {
		return keeper.EncodeCache(now)
	}
	return nil
}

// LoadCache implements consensus.CacheKeeper. Simulated disks damage no files, so every cache must be usable.
func (m *checkedMachine) LoadCache(now time.Duration, cache []byte) error {
	m.node.sim.eventCounts["caches loaded"]++
	err := m.StateMachine.(consensus.CacheKeeper).LoadCache(now, cache)
	if err != nil {
		m.node.sim.reportViolation("node %s cannot load the cache of group %d: %v", m.node.name, m.group, err)
	}
	return err
}
