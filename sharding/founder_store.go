package sharding

import (
	"fmt"
	"slices"

	"lockd/consensus/storage"
	"lockd/sharding/routing"
)

// A founder that waits behind its gate (R51) has a store, but no peer and no client counts on it. The store is marked
// as disposable, and the next start clears it. So waiting decides nothing: the node may get another --cluster, join a
// cluster, or take a backup. A restore into a waiting node keeps the mark until it is complete.

const disposableKey = "sharding/disposable"

// ClearableStore is a store that can be emptied in one commit.
type ClearableStore interface {
	storage.Store
	Clear() error
}

func markDisposable(store storage.Store) error {
	if err := store.SetNodeRecord(disposableKey, []byte{1}); err != nil {
		return fmt.Errorf("mark the store of a waiting node: %w", err)
	}
	return nil
}

func keepStore(store storage.Store) error {
	if err := store.SetNodeRecord(disposableKey, nil); err != nil {
		return fmt.Errorf("unmark the store of a waiting node: %w", err)
	}
	return nil
}

// isDisposable distrusts the mark on a member's store. An earlier release does not know the mark, and may have created
// or joined a cluster with that store.
func isDisposable(store storage.Reader) (bool, error) {
	if isMarked, err := hasAnyRecord(store, disposableKey); err != nil || !isMarked {
		return false, err
	}
	wasMember, err := hasAnyRecord(store, adoptedKey, joinedClusterKey, retiredKey)
	return err == nil && !wasMember, err
}

// hasNoCluster reports whether a store is empty, or has only a founding that has not completed.
func hasNoCluster(store storage.Reader) (bool, error) {
	if found, err := hasAnyRecord(store, adoptedKey, joinedClusterKey, retiredKey, restoringKey); err != nil || found {
		return false, err
	}
	groups, err := store.GroupStates()
	isDataGroup := func(g storage.GroupState) bool { return g.Group != uint64(routing.SystemGroup) }
	return err == nil && !slices.ContainsFunc(groups, isDataGroup), err
}

func hasAnyRecord(store storage.Reader, keys ...string) (bool, error) {
	for _, key := range keys {
		if record, err := store.NodeRecord(key); err != nil || len(record) > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// DiscardWaiting empties the store of a node that has only waited. It leaves any other store as it is.
func DiscardWaiting(store ClearableStore) error {
	if isWaiting, err := isDisposable(store); err != nil || !isWaiting {
		return err
	}
	return store.Clear()
}

// ReplaceWaiting empties the store of a node that has passed CheckRestore and was closed, and calls restore to fill it.
// If that fails or the process is killed, the node waits again at its next start.
func ReplaceWaiting(store ClearableStore, restore func() error) error {
	lacksCluster, err := hasNoCluster(store)
	if err != nil {
		return err
	}
	if !lacksCluster {
		return errNotEmpty
	}
	if err := store.Clear(); err != nil {
		return err
	}
	if err := markDisposable(store); err != nil {
		return err
	}
	if err := restore(); err != nil {
		return err
	}
	return keepStore(store)
}
