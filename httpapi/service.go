package httpapi

import (
	"context"
	"io"
	"iter"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// Service is the cluster behind the REST API. Its methods are safe for concurrent use.
//
// Errors are those of the packages lease and api. Package api documents which of them
// mean that a change was certainly not carried out. AccessPolicy waits until the node knows
// its cluster, so it must have returned without an error before another method is called.
type Service interface {
	guard.Policies
	LockService
	ClusterService

	// ChangeAccess changes the policy, and returns the names of the nodes that follow the
	// change. Nodes that do not answer for a while are left out.
	ChangeAccess(ctx context.Context, c access.Change) (nodes []string, err error)
	// RotateLeaseKey makes a new key for the proofs of leases, and returns the names of the
	// nodes that know it, as ChangeAccess does. The old key is accepted for a grace period. A
	// grace below the longest TTL of a lease is an *api.InvalidError.
	RotateLeaseKey(ctx context.Context, grace time.Duration) (nodes []string, err error)
}

// LockService executes the commands of clients on leases and locks, and reads both.
type LockService interface {
	// ExecuteCommand replicates a command and returns when it is applied. A waiting
	// acquire returns when it is granted or cancelled. If ctx ends, ExecuteCommand
	// cancels a waiting acquire. It may then return ctx's error before the cancellation
	// is applied, which leaves the outcome unknown.
	//
	// For an Acquire with OneShot and without Lease, the Service chooses the lease id and
	// the Attempt. The caller must not use cmd after this call.
	//
	// A withdrawal (lease.MakeWithdrawal) that has taken effect returns lease.ErrWithdrawn. Under
	// overload.RefuseNewWork, one whose key is not stored yet returns that refusal.
	ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error)
	// ExecuteBatch applies a command with a Batch as one entry in each of its groups, and returns one result for each
	// operation, in order. It chooses the leases of the acquires. If the Batch has no lane, it also chooses the lane,
	// the sequence number and the body hash. The caller must not use cmd after this call.
	//
	// An error means that this call has carried out no operation.
	ExecuteBatch(ctx context.Context, cmd *leasepb.Command) ([]lease.BatchResult, error)

	// Keepalive renews leases and returns one result for each, in the order of ids. The
	// Err of a result is lease.ErrLeaseNotFound, *api.UnavailableError or
	// api.ErrOutcomeUnknown.
	Keepalive(ctx context.Context, ids []lease.ID) []lease.KeepaliveResult
	// KeepaliveInBackground is Keepalive for one lease, if no work waits for the response. If the lease has much time
	// left, it may take a heartbeat interval longer (R5).
	KeepaliveInBackground(ctx context.Context, id lease.ID) lease.KeepaliveResult
	// KeepaliveLocks is Keepalive for one lease. With the renewal, it decides the checks of the lease's home group.
	KeepaliveLocks(ctx context.Context, id lease.ID, checks []*lease.LockCheck) lease.KeepaliveResult
	// CheckLocks decides the open checks, with one query for each group and the precedence of a renewal (R35). After a
	// loss, it gives up on the others.
	CheckLocks(ctx context.Context, id lease.ID, checks []*lease.LockCheck)
	// ChangeTTL renews a lease and gives it another TTL. Its errors are those of a keepalive.
	ChangeTTL(ctx context.Context, id lease.ID, ttl time.Duration) error
	// ReadLease reads one lease, or returns lease.ErrLeaseNotFound.
	ReadLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error)
	// ReadHomeLease is ReadLease, but omits the locks outside the lease's home group, whose groups may be down.
	ReadHomeLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error)
	// ListLeases lists leases in order of id. next is "" on the last page.
	ListLeases(ctx context.Context, o lease.ListOptions) (leases []*leasepb.LeaseView, next string, err error)
	// LeaseKeys returns the cluster's keys for the proofs of leases. It returns
	// *api.UnavailableError until the cluster has created the first one.
	LeaseKeys(ctx context.Context) (*access.LeaseKeys, error)

	// ReadLock reads one lock. The view of a lock that was never used has no holders.
	// staleFor is the maximum age of a stale read: the time since this replica last heard
	// from a leader. For a linearizable read it is -1.
	ReadLock(ctx context.Context, read api.LockRead) (view *leasepb.LockView, staleFor time.Duration, err error)
	// ReadHistory reads the history of one lock linearizably. That of an unknown lock is empty.
	ReadHistory(ctx context.Context, namespace, lock string) (*leasepb.LockHistory, error)
	// ListJobs returns a page of jobs. It fails unless every group that may have some of them responds.
	ListJobs(ctx context.Context, o lease.JobListOptions) (lease.JobPage, error)
	// ListLocks and ListNamespaces list in order of name. next is "" on the last page.
	ListLocks(ctx context.Context, page api.LocksPage) (locks []*leasepb.LockView, next string, err error)
	ListNamespaces(ctx context.Context, after string, limit int) (names []string, next string, err error)
	// ListWaits returns the longest waits of all groups, and the known deadlocks. more reports
	// whether there can be other waits. It returns an error only if no group answers.
	ListWaits(ctx context.Context, limit int) (waits api.Waits, more bool, err error)
	// WatchEvents returns the events of a namespace after an index, until ctx ends or, with
	// Until, all events up to that index that have happened before the call. The
	// subscription exists when WatchEvents returns, so no later event is missed. The bool
	// of an element is true if events before this element are lost; its event may then be
	// nil. After each IdleInterval without an event, the sequence has the element (nil,
	// false).
	WatchEvents(ctx context.Context, read api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error)
}

// ClusterService describes the cluster, and changes its nodes and groups.
type ClusterService interface {
	// DescribeCluster describes nodes and groups as this node knows them.
	DescribeCluster(ctx context.Context) (api.Cluster, error)
	// ListTransactions lists the transactions that are in flight.
	ListTransactions(ctx context.Context) (api.Transactions, error)
	// LeaderElsewhere returns the REST address of the node that leads the group of a
	// namespace, or "" if this node leads it or knows no leader.
	LeaderElsewhere(namespace string) string
	// NodeAddresses returns the REST addresses of the members, or nil if this node is removed or cut off.
	NodeAddresses() *api.NodeAddresses
	// LocateNamespace returns the group that serves a namespace.
	LocateNamespace(ctx context.Context, namespace string) (api.NamespaceLocation, error)
	// ListMoves lists the moves in progress, in order of their numbers.
	ListMoves(ctx context.Context) ([]api.Move, error)
	// TransferLeadership makes a node the leader of a group; group 0 is the system group.
	// It returns when the node leads, or after at most 5 s. Its errors are
	// *api.NotFoundError and *api.RefusedError with api.CannotLead.
	TransferLeadership(ctx context.Context, group uint64, node string) error
	// StartBackup takes a snapshot of all groups at one moment. The returned function
	// writes the archive; it may be called once, before ctx ends. StartBackup returns
	// *api.UnavailableError if a group has no snapshot, or while another backup is
	// running.
	StartBackup(ctx context.Context) (write func(io.Writer) error, err error)
	// NotReadyGroups lists the groups of this node that have no leader or have not
	// caught up. The list is empty when the node is ready.
	NotReadyGroups() []api.GroupNotReady

	// QueueChange queues a change and returns its id before the change begins.
	// QueueChange and PlanChange refuse a change that is known to fail, with
	// *api.NotFoundError, *api.RefusedError or *api.InvalidError. If the queue is full,
	// the error is lease.ErrQuotaExceeded. An obstacle that appears later makes the
	// change fail. key is the idempotency key of the request, or nil.
	QueueChange(ctx context.Context, req api.ChangeRequest, key *leasepb.IdempotencyKey) (id string, err error)
	// ResetGroup replaces a data group that has lost its majority for good by an empty one, and
	// queues the removal of the lost nodes. It returns the id of the change. It refuses a group
	// that has a leader, and a node that is up, with api.StillUp.
	ResetGroup(ctx context.Context, req api.GroupReset, key *leasepb.IdempotencyKey) (id string, err error)
	// PlanChange returns the steps of a change without carrying it out.
	PlanChange(ctx context.Context, req api.ChangeRequest) (api.Plan, error)
	// ListChanges lists the queued, the running and the latest ended changes, in the
	// order of their requests.
	ListChanges(ctx context.Context) ([]api.Change, error)
	// ReadChange returns one change, or *api.NotFoundError.
	ReadChange(ctx context.Context, id string) (api.Change, error)
	// CancelChange cancels a change and returns its new state. A queued change is
	// cancelled at once; a running one may continue until its steps are undone or
	// finished. Cancelling a change twice has no further effect. Errors are
	// *api.NotFoundError and *api.RefusedError with api.NotCancellable.
	CancelChange(ctx context.Context, id string) (api.Change, error)
}
