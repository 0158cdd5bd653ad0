package consensus

import (
	"errors"
	"slices"
	"time"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
)

const (
	fileCheckInterval = 2 * time.Second
	// dataLossReminder is the time after which the log repeats that the data are lost, or cannot be checked.
	dataLossReminder = time.Minute
)

// DataLoss returns a storage.ErrDataLost while files of the store are missing, or else nil.
func (n *Node) DataLoss() error {
	if err := n.dataLoss.Load(); err != nil {
		return *err
	}
	return nil
}

// HasLostData reports whether DataLoss returns an error.
func (n *Node) HasLostData() bool { return n.dataLoss.Load() != nil }

// isWithoutData implements ReplicaConfig.HasLostData.
func (n *Node) isWithoutData(id NodeID) bool {
	if id == n.cfg.ID {
		return n.HasLostData()
	}
	return slices.ContainsFunc(n.transport.PeerStatuses(), func(p transport.PeerStatus) bool {
		return NodeID(p.Node) == id && p.HasLostData
	})
}

// watchFiles keeps DataLoss up to date. A node that has lost its files continues: if a majority has, then their memory
// has the last copy of the locks, and a backup needs them running.
func (n *Node) watchFiles(store storage.FileChecker) {
	var remindAt time.Duration
	for {
		err := store.CheckFiles()
		isLost := errors.Is(err, storage.ErrDataLost)
		switch {
		case err == nil && n.HasLostData():
			n.dataLoss.Store(nil)
			n.log.Info().Msg("the data directory is complete again")
		case isLost && (!n.HasLostData() || n.Now() >= remindAt):
			n.dataLoss.Store(&err)
			remindAt = n.Now() + dataLossReminder
			n.log.Error().Err(err).Msg("this node would lose its data if it stopped: take a backup now, " +
				"then see LockdDataLost in the runbook")
		case err != nil && n.Now() >= remindAt:
			remindAt = n.Now() + dataLossReminder
			n.log.Warn().Err(err).Msg("cannot check the files of the data directory")
		}
		select {
		case <-n.stop:
			return
		case <-time.After(n.ticks.Round(fileCheckInterval)):
		}
	}
}
