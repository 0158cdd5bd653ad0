package lease

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// MaxCommandBytes is the maximum size of an encoded command, in bytes.
const MaxCommandBytes = 1 << 20

// Limits of a command's fields. They protect the replicated state from any command in the
// log. The REST API refuses requests that exceed them, and has narrower limits for durations.
const (
	MaxNamespaceBytes  = 128       // length of a namespace's name
	MaxLockNameBytes   = 512       // length of a lock's name
	MaxLocksPerAcquire = 64        // locks in one acquire
	MaxPermitLimit     = 1_000_000 // permits of one lock
	maxDurationMillis  = 366 * 24 * 60 * 60 * 1000
)

// DecodeCommand decodes a log entry. After an error, the replica must stop: the log is
// corrupt or, for a *FormatError, the command needs a newer version of lockd.
func DecodeCommand(data []byte) (*leasepb.Command, error) {
	if len(data) > MaxCommandBytes {
		return nil, fmt.Errorf("decode command: %d bytes, more than %d", len(data), MaxCommandBytes)
	}
	cmd := new(leasepb.Command)
	if err := proto.Unmarshal(data, cmd); err != nil {
		return nil, fmt.Errorf("decode command: %w", err)
	}
	if err := CheckReadable(cmd.Format); err != nil {
		return nil, fmt.Errorf("decode command: %w", err)
	}
	if cmd.Op == nil {
		return nil, fmt.Errorf("decode command: no operation")
	}
	return cmd, nil
}

// operation is the part of a command that depends on its kind. Each kind has a type that wraps its protobuf message,
// and a case in operationOf. The type opts into the checks of applyOperation with further methods: see
// command_kinds.go.
type operation interface {
	// validate returns the problem of a malformed command, which the API never proposes, or "".
	validate() string
	apply(s *State) *leasepb.Result
}

// operationOf returns the operation of a command, or nil if it has none.
func operationOf(cmd *leasepb.Command) operation {
	switch op := cmd.GetOp().(type) {
	case *leasepb.Command_ClaimInitialRanges:
		return claimInitialRanges{op.ClaimInitialRanges}
	case *leasepb.Command_CreateLease:
		return createLease{op.CreateLease}
	case *leasepb.Command_Acquire:
		return acquire{op.Acquire}
	case *leasepb.Command_Release:
		return release{op.Release}
	case *leasepb.Command_Cancel:
		return cancel{op.Cancel}
	case *leasepb.Command_EndLease:
		return endLease{op.EndLease}
	case *leasepb.Command_ForceRelease:
		return forceRelease{op.ForceRelease}
	case *leasepb.Command_ClearRank:
		return clearRank{op.ClearRank}
	case *leasepb.Command_Expire:
		return expire{op.Expire}
	case *leasepb.Command_EndLockDelay:
		return endLockDelay{op.EndLockDelay}
	case *leasepb.Command_ForgetKeys:
		return forgetKeys{op.ForgetKeys}
	case *leasepb.Command_Prepare:
		return prepare{op.Prepare}
	case *leasepb.Command_Decide:
		return decide{op.Decide}
	case *leasepb.Command_Finish:
		return finish{op.Finish}
	case *leasepb.Command_Finished:
		return finished{op.Finished}
	case *leasepb.Command_DropRemoteLease:
		return dropRemoteLease{op.DropRemoteLease}
	case *leasepb.Command_RemoteLeasesDropped:
		return remoteLeasesDropped{op.RemoteLeasesDropped}
	case *leasepb.Command_RemoteLeasesEmpty:
		return remoteLeasesEmpty{op.RemoteLeasesEmpty}
	case *leasepb.Command_Freeze:
		if op.Freeze.GetCopiesAhead() {
			return moveStep{op.Freeze.Move, (*State).applyFreezeAfterCopy}
		}
		return moveStep{op.Freeze.GetMove(), (*State).applyFreeze}
	case *leasepb.Command_CopyRecords:
		return copyRecords{op.CopyRecords}
	case *leasepb.Command_AgeRecords:
		return ageRecords{op.AgeRecords}
	case *leasepb.Command_Import:
		return importChunk{op.Import}
	case *leasepb.Command_Activate:
		return activate{op.Activate}
	case *leasepb.Command_Purge:
		return moveStep{op.Purge.GetMove(), (*State).applyPurge}
	case *leasepb.Command_Thaw:
		return moveStep{op.Thaw.GetMove(), (*State).applyThaw}
	case *leasepb.Command_Discard:
		return moveStep{op.Discard.GetMove(), (*State).applyDiscard}
	case *leasepb.Command_ContinueUnfinished:
		return continueUnfinished{op.ContinueUnfinished}
	case *leasepb.Command_ChangeLease:
		return changeLease{op.ChangeLease}
	case *leasepb.Command_NoteLostLocks:
		return noteLostLocks{op.NoteLostLocks}
	case *leasepb.Command_EndLostLeases:
		return endLostLeases{op.EndLostLeases}
	case *leasepb.Command_CheckpointTimers:
		return checkpointTimers{op.CheckpointTimers}
	case *leasepb.Command_Register:
		return register{op.Register}
	case *leasepb.Command_KeepGrants:
		return keepGrants{op.KeepGrants}
	case *leasepb.Command_ForgetLostLocks:
		return forgetLostLocks{op.ForgetLostLocks}
	case *leasepb.Command_TrimRegistrations:
		return trimRegistrations{op.TrimRegistrations}
	case *leasepb.Command_Batch:
		return batch{op.Batch}
	case *leasepb.Command_ForgetLanes:
		return forgetLanes{op.ForgetLanes}
	case *leasepb.Command_RemoveIdleLeases:
		return removeIdleLeases{op.RemoveIdleLeases}
	}
	return nil
}

// ownership counts the leases and namespaces of a command that are in this group, and those that are not. A node
// routes by a topology that may be out of date, so only this count decides whether a group may apply a command (R1).
type ownership struct {
	here, elsewhere int
}

func (s *State) ownershipOf(hash uint64) ownership {
	if s.OwnsHash(hash) {
		return ownership{here: 1}
	}
	return ownership{elsewhere: 1}
}

func (s *State) ownershipOfNamespace(name string) ownership {
	return s.ownershipOf(HashNamespace(name))
}

func (s *State) ownershipOfLease(id []byte) ownership {
	return s.ownershipOf(IDFromBytes(id).HomeHash())
}

func (s *State) ownershipOfLeases[T any](list []T, leaseOf func(T) []byte) (all ownership) {
	for _, item := range list {
		all = all.and(s.ownershipOfLease(leaseOf(item)))
	}
	return all
}

func (o ownership) and(other ownership) ownership {
	return ownership{here: o.here + other.here, elsewhere: o.elsewhere + other.elsewhere}
}

// refusal refuses a command for locks or leases that are not in this group (R1).
func (o ownership) refusal() *leasepb.Result {
	switch {
	case o.elsewhere == 0:
		return nil
	case o.here == 0:
		return refuseWith(leasepb.Code_WRONG_GROUP, "the group does not own the namespace")
	}
	return refuseWith(leasepb.Code_SPANS_GROUPS, "the locks and the lease of the command are in different groups")
}

func validateRanges(ranges []*leasepb.HashRange) string {
	for _, r := range ranges {
		if r.GetFirst() > r.GetLast() {
			return "a range ends before it begins"
		}
	}
	return ""
}

func validateLeaseIDs[T any](list []T, leaseOf func(T) []byte) string {
	if slices.ContainsFunc(list, func(item T) bool { return !isValidLeaseID(leaseOf(item)) }) {
		return "malformed lease id"
	}
	return ""
}

func validateNewLease(l *leasepb.NewLease) string {
	switch {
	case l.GetTtlMs() < 1 || l.GetTtlMs() > maxDurationMillis:
		return "the TTL is out of range"
	case !isValidDelay(l.GetLockDelayMs()):
		return "the lock-delay is out of range"
	}
	return ""
}

func isValidDelay(millis int64) bool { return millis >= 0 && millis <= maxDurationMillis }

func isValidLeaseID(id []byte) bool { return len(id) == len(ID{}) }

func isValidNamespace(name string) bool { return name != "" && len(name) <= MaxNamespaceBytes }

func isValidLockName(namespace, lock string) bool {
	return isValidNamespace(namespace) && lock != "" && len(lock) <= MaxLockNameBytes
}

func isValidLockRef(lock *leasepb.LockRef) bool {
	return isValidLockName(lock.GetNamespace(), lock.GetLock())
}

// Format is the newest format that this version supports. One format covers the messages
// between nodes, the commands in the logs, the snapshots and the data directories. Each
// release increases Format by one. It uses a changed rule, record or message only when the
// whole cluster has the new format.
const Format = 16

// OldestFormat is the first format in which nodes name a format in every command that they propose. A replay rule
// depends on it, so it never changes. It does not say which releases may share a cluster.
const OldestFormat = 4

// FormatError reports a command or a snapshot that needs a newer version of lockd. The
// data is intact, and that version can continue with it.
type FormatError struct {
	RequiredFormat uint64
}

func (e *FormatError) Error() string {
	return fmt.Sprintf(
		"it needs format %d, and this version of lockd speaks %d at most: go on with a newer version, on the same data",
		e.RequiredFormat, Format)
}

// CheckReadable returns a *FormatError if the format is too new. All older ones stay readable.
func CheckReadable(format uint64) error {
	if format > Format {
		return &FormatError{RequiredFormat: format}
	}
	return nil
}
