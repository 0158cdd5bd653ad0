package routing

import (
	"cmp"
	"errors"
	"fmt"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// Groups keep no running total for each namespace, so they cannot enforce Quotas.NamespaceBytes themselves. Nor can a
// node simply refuse a request: only the group knows whether it is a retry, or continues a wait. So the node that
// receives a request for a full namespace gives its entry a group quota without any room. The group then refuses
// exactly what a full group would, and the node rewords the refusal.
//
// A Prepare keeps the usual quota. Its transaction was admitted with its acquire, and may have waited since.

// NoteFullNamespaces replaces the set of the namespaces that have reached Quotas.NamespaceBytes, or their share of
// a crowded group. The caller must not change the map afterwards.
func (rs *Requests) NoteFullNamespaces(full map[string]bool) { rs.fullNamespaces.Store(&full) }

func (rs *Requests) currentFullNamespaces() map[string]bool {
	if full := rs.fullNamespaces.Load(); full != nil {
		return *full
	}
	return nil
}

// fullNamespaceOf returns a full namespace in which a command asks for a lease or a lock, or "".
func (rs *Requests) fullNamespaceOf(cmd *leasepb.Command) string {
	full := rs.currentFullNamespaces()
	if create := cmd.GetCreateLease(); create != nil && full[create.Namespace] {
		return create.Namespace
	}
	for _, l := range cmd.GetAcquire().GetLocks() {
		if full[l.Namespace] {
			return l.Namespace
		}
	}
	return ""
}

// forbidGrowth makes the group count as full for a command that already has its quotas.
func forbidGrowth(cmd *leasepb.Command) {
	// The budget for keys would otherwise sink with MaxGroupBytes.
	cmd.MaxKeyBytes = cmp.Or(cmd.MaxKeyBytes, cmd.MaxGroupBytes, lease.MaxGroupBytes)
	cmd.MaxGroupBytes = 1 // 0 means no quota
}

// blameNamespace rewords the error of a command to which forbidGrowth was applied, if that has caused it.
func blameNamespace(namespace string, err error) error {
	if errors.Is(err, lease.ErrGroupFull) && !errors.Is(err, lease.ErrFullOfKeys) {
		return fullNamespaceError{namespace: namespace}
	}
	return err
}

// fullNamespaceError matches lease.ErrGroupFull, so that all clients treat it as they treat a full group.
type fullNamespaceError struct{ namespace string }

func (e fullNamespaceError) Error() string {
	return fmt.Sprintf("%v: namespace %q has reached max-namespace-bytes, or its share of max-group-bytes; "+
		"release locks there, wait until its closed locks open, or raise that limit on all nodes",
		lease.ErrQuotaExceeded, e.namespace)
}

func (fullNamespaceError) Unwrap() error { return lease.ErrGroupFull }
