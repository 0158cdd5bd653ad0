package httpapi

import (
	"context"
	"io"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/pki"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// fakeService grants every request with token 42 and records the commands. A test can
// replace single methods by functions.
type fakeService struct {
	do         func(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error)
	batch      func(batch *leasepb.Batch) ([]lease.BatchResult, error)
	changedTTL time.Duration
	keepalive  func(ids []lease.ID) []lease.KeepaliveResult
	lock       func(ctx context.Context, read api.LockRead) (*leasepb.LockView, time.Duration, error)
	check      func(ctx context.Context, c *lease.LockCheck) // nil: the lock is held
	leaseErr   error
	events     func(ctx context.Context, watch api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error)
	leaseKeys  func() (*access.LeaseKeys, error)
	notReady   []api.GroupNotReady
	lead       func(ctx context.Context, group uint64, node string) error
	backup     func(ctx context.Context, w io.Writer) error
	policy     *access.Policy // nil: everybody may do everything
	policyErr  error

	policyReads int   // of AccessPolicy
	err         error // returned by the methods that have no function

	mu       sync.Mutex
	commands []*leasepb.Command
	pages    []api.LocksPage
	asked    []askedChange
	changes  []access.Change
	graces   []time.Duration // of RotateLeaseKey
	changed  chan struct{}   // closed by setPolicy
}

func (f *fakeService) AccessPolicy(context.Context) (*access.Policy, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.policyReads++
	if f.policy == nil {
		return openPolicy, f.policyErr
	}
	return f.policy, f.policyErr
}

// setPolicyErr is for a server that is running: its guard reads the policy in the background.
func (f *fakeService) setPolicyErr(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.policyErr = err
}

var openPolicy = &access.Policy{Open: true}

// fakeToken is in adminPolicy.
var fakeToken = func() access.Token {
	_, id, hash := access.NewToken([access.TokenRandomBytes]byte{1, 2, 3})
	return access.Token{ID: id, Name: "ci", Rules: access.Rules{{Verb: access.Lock, Namespace: "jobs"}}, Hash: hash, ExpiresAt: time.Now().Add(time.Hour), MadeBy: "admin"}
}()

// fakeInvitation is in adminPolicy.
var fakeInvitation = access.StoredInvitation{
	Invitation: access.Invitation{Hash: access.SecretHash{1}, Node: "n*", Uses: 2, ExpiresAt: time.Now().Add(time.Hour)},
	Maker:      access.InvitationMaker{Name: fakeToken.Name, Token: fakeToken.ID},
}

// adminPolicy makes everybody the administrator of a secured cluster.
func adminPolicy() *access.Policy {
	return &access.Policy{
		Tokens: []access.Token{fakeToken}, Grants: []access.Grant{{Name: access.Anyone, Rules: access.Rules{{Verb: access.Admin}}}}, Authorities: fakeAuthority(),
		Invitations: []access.StoredInvitation{fakeInvitation},
	}
}

// fakeAuthority returns the certificate of an authority, as PEM.
var fakeAuthority = sync.OnceValue(func() []byte {
	a, err := pki.NewAuthority(nil)
	if err != nil {
		panic(err)
	}
	return pki.EncodeCertificates(a.Certificate)
})

func (f *fakeService) AccessChanged() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return f.changed
}

func (f *fakeService) setPolicy(p *access.Policy) {
	f.AccessChanged()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.policy = p
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fakeService) ChangeAccess(_ context.Context, c access.Change) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.changes = append(f.changes, c)
	return []string{"n1", "n2"}, f.err
}

// askedChange is a recorded call of QueueChange or PlanChange.
type askedChange struct {
	api.ChangeRequest
	planned bool
	key     *leasepb.IdempotencyKey
}

var fakeLeaseKeys = &access.LeaseKeys{Newest: access.LeaseKey{Secret: []byte("0123456789abcdef0123456789abcdef")}}

// fakeID is the id of all leases that fakeService creates for one-shot acquires.
var fakeID = lease.NewID("jobs", [12]byte{1, 2, 3})

func (f *fakeService) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	f.mu.Lock()
	f.commands = append(f.commands, cmd)
	f.mu.Unlock()
	if f.do != nil {
		return f.do(ctx, cmd)
	}
	return fakeResult(cmd), nil
}

// sent returns the commands that ExecuteCommand has received so far.
func (f *fakeService) sent() []*leasepb.Command {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.commands)
}

func (f *fakeService) last() *leasepb.Command {
	commands := f.sent()
	return commands[len(commands)-1]
}

const fakeAt = 1767323045678 // 2026-01-02T03:04:05.678Z

func fakeResult(cmd *leasepb.Command) *leasepb.Result {
	switch op := cmd.Op.(type) {
	case *leasepb.Command_Acquire:
		return fakeGrant(op.Acquire)
	case *leasepb.Command_CreateLease:
		c := op.CreateLease
		return &leasepb.Result{Lease: c.Lease, Namespace: c.Namespace, Owner: c.New.Owner, TtlMs: c.New.TtlMs, ExpiresInMs: c.New.TtlMs}
	case *leasepb.Command_Release:
		result := &leasepb.Result{}
		for _, ref := range op.Release.Locks {
			result.Released = append(result.Released, &leasepb.Grant{Namespace: ref.Namespace, Lock: ref.Lock, Token: 42})
		}
		if op.Release.Multi {
			result.NotHeld = []*leasepb.LockRef{{Namespace: "jobs", Lock: "other"}}
		}
		return result
	case *leasepb.Command_EndLease:
		return &leasepb.Result{Released: []*leasepb.Grant{{Namespace: "jobs", Lock: "nightly", Token: 42, Lease: op.EndLease.Lease}}}
	case *leasepb.Command_ClearRank:
		return &leasepb.Result{Cancelled: true}
	case *leasepb.Command_ForceRelease:
		return &leasepb.Result{Released: []*leasepb.Grant{{Namespace: "jobs", Lock: "nightly", Token: 42, Lease: fakeID[:]}}}
	}
	if c := cmd.GetCancel(); c.GetForLockGroup() && c.Reason == leasepb.CancelReason_CANCEL_CLIENT_GONE {
		return &leasepb.Result{Released: []*leasepb.Grant{{Namespace: c.Lock.Namespace, Lock: c.Lock.Lock, Token: 42, Lease: c.Lease}}}
	}
	panic("the API sent a command of the leader's")
}

// fakeAttempt is the attempt number in every grant of fakeService.
const fakeAttempt = 7

func fakeGrant(op *leasepb.Acquire) *leasepb.Result {
	result := &leasepb.Result{Lease: op.Lease, Attempt: &leasepb.Attempt{Boot: 1, Id: fakeAttempt}, Namespace: op.Locks[0].Namespace, Owner: op.Owner, TtlMs: 30_000, ExpiresInMs: 29_000}
	if op.OneShot != nil {
		result.Lease, result.OneShot = fakeID[:], true
		result.Owner, result.TtlMs, result.ExpiresInMs = op.OneShot.Owner, op.OneShot.TtlMs, op.OneShot.TtlMs
	}
	for _, l := range op.Locks {
		result.Grants = append(result.Grants, &leasepb.Grant{
			Namespace: l.Namespace, Lock: l.Lock, Mode: l.Mode, Permits: l.Permits,
			Token: 42, Lease: result.Lease, Owner: result.Owner, AtUnixMs: fakeAt,
		})
	}
	return result
}

func (f *fakeService) Keepalive(_ context.Context, ids []lease.ID) []lease.KeepaliveResult {
	if f.keepalive != nil {
		return f.keepalive(ids)
	}
	renewals := make([]lease.KeepaliveResult, len(ids))
	for i, id := range ids {
		renewals[i] = lease.KeepaliveResult{Lease: id, TTL: 30 * time.Second, ExpiresIn: 30 * time.Second, Err: f.err}
	}
	return renewals
}

func (f *fakeService) KeepaliveInBackground(ctx context.Context, id lease.ID) lease.KeepaliveResult {
	return f.Keepalive(ctx, []lease.ID{id})[0]
}

func (f *fakeService) KeepaliveLocks(ctx context.Context, id lease.ID, _ []*lease.LockCheck) lease.KeepaliveResult {
	return f.Keepalive(ctx, []lease.ID{id})[0]
}

func (f *fakeService) CheckLocks(ctx context.Context, _ lease.ID, checks []*lease.LockCheck) {
	for _, c := range checks {
		if c.IsHeld = f.check == nil; !c.IsHeld {
			f.check(ctx, c)
		}
	}
}

func (f *fakeService) ReadHomeLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	return f.ReadLease(ctx, id)
}

func (f *fakeService) ChangeTTL(_ context.Context, _ lease.ID, ttl time.Duration) error {
	f.changedTTL = ttl
	return f.err
}

func fakeLock(namespace, lock string) *leasepb.LockView {
	return &leasepb.LockView{
		Namespace: namespace, Lock: lock, Mode: leasepb.Mode_MODE_PERMIT, Limit: 3,
		HoldersCount: 1, Holders: []*leasepb.Holder{{
			Lease: fakeID[:], Owner: "worker-1", Mode: leasepb.Mode_MODE_PERMIT, Permits: 2, Token: 42, AtUnixMs: fakeAt,
			Metadata: []*leasepb.MetadataPair{{Key: "host", Value: "a\"b"}, {Key: "zone", Value: "ü"}}, ExpiresInMs: 29_000,
		}},
		Queue:       []*leasepb.Waiter{{Lease: fakeID[:], Owner: "worker-2", Mode: leasepb.Mode_MODE_PERMIT, Permits: 3, Position: 1, AtUnixMs: 4102444800000, Metadata: []*leasepb.MetadataPair{{Key: "host", Value: "b"}}}},
		QueueLength: 1, LastToken: 43, Index: 981, InLockDelay: true, LockDelayLeftMs: 1500,
	}
}

func (f *fakeService) ReadLock(ctx context.Context, read api.LockRead) (*leasepb.LockView, time.Duration, error) {
	if f.lock != nil {
		return f.lock(ctx, read)
	}
	view := fakeLock(read.Namespace, read.Lock)
	view.Found = read.Lease != lease.ID{}
	return view, 12 * time.Millisecond, f.err
}

func (f *fakeService) ReadHistory(context.Context, string, string) (*leasepb.LockHistory, error) {
	return &leasepb.LockHistory{LastSuccessUnixMs: 2000, Holds: []*leasepb.PastHold{
		{Token: 9, End: leasepb.EventType_EVENT_FORCED, Reason: "it hangs", ForcedBy: "ops"},
		{Token: 7, Owner: "report", End: leasepb.EventType_EVENT_RELEASED, ExitStatus: new(uint32(0))},
	}}, f.err
}

func (f *fakeService) ListJobs(context.Context, lease.JobListOptions) (lease.JobPage, error) {
	return lease.JobPage{LastEvictedMs: 1000, Jobs: []*leasepb.JobView{{
		Lock: fakeLock("jobs", "nightly"), IsMonitored: true, OverdueAfter: "26", HasReportedStatus: true,
		LastRunFailed: true, LastSuccessUnixMs: 2000,
		LastRun:    &leasepb.PastHold{Token: 9, End: leasepb.EventType_EVENT_FORCED, Reason: "it hangs"},
		RecentRuns: []leasepb.RunOutcome{leasepb.RunOutcome_RUN_FORCED, leasepb.RunOutcome_RUN_SUCCEEDED},
	}}}, f.err
}

func fakeLease(id lease.ID) *leasepb.LeaseView {
	return &leasepb.LeaseView{
		Lease: id[:], Namespace: "jobs", Owner: "worker-1", TtlMs: 1500, LockDelayMs: 5000, ExpiresInMs: -1,
		Metadata: []*leasepb.MetadataPair{{Key: "host", Value: "a"}},
		Locks:    []*leasepb.Grant{{Namespace: "jobs", Lock: "nightly", Token: 42}},
		Waiting:  []*leasepb.Grant{{Namespace: "jobs", Lock: "weekly", Mode: leasepb.Mode_MODE_SHARED}},
	}
}

func (f *fakeService) ReadLease(_ context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	if f.leaseErr != nil {
		return nil, f.leaseErr
	}
	return fakeLease(id), f.err
}

func (f *fakeService) ListLocks(_ context.Context, page api.LocksPage) ([]*leasepb.LockView, string, error) {
	f.mu.Lock()
	f.pages = append(f.pages, page)
	f.mu.Unlock()
	if !strings.HasPrefix("nightly", page.Prefix) || page.After >= "nightly" {
		return nil, "", f.err
	}
	return []*leasepb.LockView{fakeLock(page.Namespace, "nightly")}, "nightly", f.err
}

func (f *fakeService) ListLeases(context.Context, lease.ListOptions) ([]*leasepb.LeaseView, string, error) {
	return []*leasepb.LeaseView{fakeLease(fakeID)}, "", f.err
}

func (f *fakeService) ListNamespaces(_ context.Context, after string, limit int) ([]string, string, error) {
	return []string{"default", "jobs"}, "jobs", f.err
}

func (f *fakeService) WatchEvents(ctx context.Context, watch api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
	if f.events != nil {
		return f.events(ctx, watch)
	}
	return func(func(*leasepb.Event, bool) bool) {}, f.err
}

func (f *fakeService) LeaseKeys(context.Context) (*access.LeaseKeys, error) {
	if f.leaseKeys != nil {
		return f.leaseKeys()
	}
	return fakeLeaseKeys, nil
}

func (f *fakeService) RotateLeaseKey(_ context.Context, grace time.Duration) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.graces = append(f.graces, grace)
	return []string{"n1", "n2"}, f.err
}

func (f *fakeService) DescribeCluster(context.Context) (api.Cluster, error) {
	return api.Cluster{
		ID: "c1", Version: "dev", Format: 1, Node: "n1", Epoch: 1, Insecure: true,
		Nodes: []api.Node{
			{Name: "n1", Listen: "127.0.0.1:8081", PeerListen: "127.0.0.1:7081", Up: true, Role: "voter", State: api.NodeActive, Version: "v2"},
			{Name: "n2", Listen: "127.0.0.1:8082", PeerListen: "127.0.0.1:7082", Role: "learner", State: api.NodeJoining},
		},
		Groups: []api.Group{{ID: 1, Leader: "n1", Replicas: []string{"n1"}, Learners: []string{"n2"}, Weight: 100, Term: 2, Applied: 7, Namespaces: 1}},
		Moves:  fakeMoves,
		Tables: []api.TableUsage{
			{Table: "locks", Group: 1, Ratio: 1, State: api.TableFull},
			{Table: "waits", Node: "n1", Ratio: 0.5, State: api.TableOK},
		},
		LargestNamespaces: []api.NamespaceSize{{Namespace: "jobs", Group: 1, Bytes: 900, Locks: 1, Leases: 1}},
		OldestHolds:       []api.OldestHold{{LockName: api.LockName{Namespace: "jobs", Lock: "nightly"}, HeldMillis: 5}},
	}, f.err
}

func (f *fakeService) ListTransactions(context.Context) (api.Transactions, error) {
	locks := []api.LockName{{Namespace: "jobs", Lock: "nightly"}, {Namespace: "reports", Lock: "a"}}
	pendingAge, intentAge := int64(1500), int64(20)
	pendingID, leaseID := "00000000000000ab-7", fakeID.String()
	return api.Transactions{
		Transactions: []api.Transaction{
			{ID: pendingID, LeaseID: leaseID, State: api.TransactionPending, Round: "walk", Locks: locks, WaitingFor: []string{"reports"}, AgeMillis: &pendingAge},
			{ID: "00000000000000ab-9", LeaseID: leaseID, State: api.TransactionCommitted, Locks: locks[1:]},
		},
		Intents: []api.Intent{{Transaction: pendingID, LeaseID: leaseID, LockName: locks[0], AgeMillis: &intentAge}},
	}, f.err
}

func (f *fakeService) ListWaits(context.Context, int) (api.Waits, bool, error) {
	nightly := api.LockName{Namespace: "jobs", Lock: "nightly"}
	return api.Waits{
		Waits: []api.Wait{
			{LockName: nightly, LeaseID: fakeID.String(), Owner: "w1", WaitedMillis: 90_000, Behind: []api.WaitHolder{{LeaseID: fakeID.String(), Owner: "h", HeldMillis: 100_000, HeardMillis: new(int64(0))}}, BehindCount: 1},
			{LockName: nightly, LeaseID: fakeID.String(), Behind: []api.WaitHolder{}, Reserved: true, ClosedForMillis: 5},
		},
		WaitsCount: new(int64(2)), MissingGroups: []uint64{3},
		Deadlocks: [][]api.DeadlockedLease{{{LeaseID: fakeID.String(), Owner: "w1", WaitsFor: nightly}}},
	}, false, f.err
}

func (f *fakeService) NodeAddresses() *api.NodeAddresses {
	return &api.NodeAddresses{Cluster: "c", Version: 7, Addresses: []string{"10.0.0.1:8080", "10.0.0.2:8080"}}
}

func (f *fakeService) LeaderElsewhere(namespace string) string {
	if namespace == "elsewhere" {
		return "10.0.0.2:8080"
	}
	return ""
}

func (f *fakeService) LocateNamespace(_ context.Context, namespace string) (api.NamespaceLocation, error) {
	return api.NamespaceLocation{Namespace: namespace, Group: 1, Leader: "n1", Epoch: 1}, f.err
}

func (f *fakeService) NotReadyGroups() []api.GroupNotReady { return f.notReady }

func (f *fakeService) ask(a askedChange) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked = append(f.asked, a)
}

func (f *fakeService) QueueChange(_ context.Context, req api.ChangeRequest, key *leasepb.IdempotencyKey) (string, error) {
	f.ask(askedChange{req, false, key})
	return "7/a", f.err
}

func (f *fakeService) ResetGroup(context.Context, api.GroupReset, *leasepb.IdempotencyKey) (string, error) {
	return "7/a", f.err
}

func (f *fakeService) PlanChange(_ context.Context, req api.ChangeRequest) (api.Plan, error) {
	f.ask(askedChange{req, true, nil})
	return api.Plan{
		Epoch: 5, Namespaces: api.NamespaceCounts{Moved: 30, Total: 120},
		Moves:    []api.PlannedMove{{From: 1, To: 3, Namespaces: 14}, {From: 2, To: 3, Namespaces: 16}},
		Replicas: []api.PlannedReplica{{Group: 3, Node: "n1", Action: api.AddReplica}, {Group: 3, Node: "n2", Action: api.RemoveReplica}},
		Leaders:  []api.PlannedLeader{{Group: 2, From: "n1", To: "n2"}},
	}, f.err
}

func fakeChange(id string) api.Change {
	force := true
	return api.Change{
		ID: id, Kind: api.RemoveNode, Node: "n3", Force: &force, State: api.ChangeRunning,
		Progress: api.Progress{Done: 3, Total: 8, Unit: api.ReplicaUnits}, Detail: "n4 catches up with group 2", StartedAt: api.Time{Time: time.UnixMilli(fakeAt)},
	}
}

func (f *fakeService) ListChanges(context.Context) ([]api.Change, error) {
	running := fakeChange("7/a")
	done := api.Change{
		ID: "6", Kind: api.AddGroups, Add: 4, State: api.ChangeDone,
		Progress: api.Progress{Done: 3, Total: 8, Unit: api.NamespaceUnits}, Detail: running.Detail,
		StartedAt: running.StartedAt, FinishedAt: api.Time{Time: running.StartedAt.Add(1500 * time.Millisecond)},
	}
	queued := api.Change{ID: "8", Kind: api.RemoveGroup, Group: 2, State: api.ChangeQueued, Progress: api.Progress{Unit: api.NamespaceUnits}}
	return []api.Change{done, running, queued}, f.err
}

func (f *fakeService) ReadChange(_ context.Context, id string) (api.Change, error) {
	return fakeChange(id), f.err
}

func (f *fakeService) CancelChange(_ context.Context, id string) (api.Change, error) {
	v := fakeChange(id)
	v.State = api.ChangeCancelled
	return v, f.err
}

var fakeMoves = []api.Move{{Number: 981, From: 1, To: 3, State: api.MoveImporting, Ranges: 12, Progress: api.Progress{Done: 3, Total: 14, Unit: api.NamespaceUnits}, Change: "7/a"}}

func (f *fakeService) ListMoves(context.Context) ([]api.Move, error) { return fakeMoves, f.err }

func (f *fakeService) TransferLeadership(ctx context.Context, group uint64, node string) error {
	if f.lead != nil {
		return f.lead(ctx, group, node)
	}
	return f.err
}

func (f *fakeService) StartBackup(ctx context.Context) (func(io.Writer) error, error) {
	if f.backup != nil {
		return func(w io.Writer) error { return f.backup(ctx, w) }, f.err
	}
	return func(w io.Writer) error { _, err := io.WriteString(w, "PK"); return err }, f.err
}
