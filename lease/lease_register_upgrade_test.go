package lease

import (
	"fmt"
	"testing"

	"lockd/lease/leasepb"
)

// upgradingGroups returns the home group of a lease and the group of the namespace "far". Both have the given format,
// under which the lease was created.
func upgradingGroups(t *testing.T, id ID, format uint64) (home, far *State) {
	t.Helper()
	far, claim := New(), ownAll()
	claim.Format = format
	mustApply(t, far, claim)
	mustApply(t, far, createCommand(id))
	return moveHome(t, far), far
}

// keyedTry returns a try of one keyed request for far/x, as a node sends it to the home group.
func keyedTry(id ID, format, attempt uint64) *leasepb.Command {
	cmd := withTestKey('a', farAcquire(id, "x"))
	cmd.Format, cmd.GetAcquire().Attempt.Id, cmd.GetAcquire().WaitMs = format, attempt, 9000
	return cmd
}

func withdrawalOf(cmd *leasepb.Command) *leasepb.Command {
	MakeWithdrawal(cmd.GetAcquire())
	return cmd
}

func requireCode(t *testing.T, what string, s *State, cmd *leasepb.Command, want leasepb.Code) {
	t.Helper()
	if r := s.Apply(1, 1, cmd).Result; r.Code != want {
		t.Fatalf("%s: %v, want %v", what, r.Code, want)
	}
}

// forEachUpgrade runs a test for a lease of either age, and for each format in which a try can reach the home group.
func forEachUpgrade(t *testing.T, test func(t *testing.T, leaseFormat, tryFormat uint64)) {
	for _, leaseFormat := range []uint64{RegistrationFormat - 1, RegistrationFormat} {
		for tryFormat := uint64(OldestFormat); tryFormat <= RegistrationFormat; tryFormat++ {
			name := fmt.Sprintf("lease of format %d, try of format %d", leaseFormat, tryFormat)
			t.Run(name, func(t *testing.T) { test(t, leaseFormat, tryFormat) })
		}
	}
}

// R8: a request was granted by the group of its lock, and released. A late try at home must not start it again.
func TestR29LateTryAtHomeFindsTheKeyWithTheLock(t *testing.T) {
	forEachUpgrade(t, func(t *testing.T, leaseFormat, tryFormat uint64) {
		id := numberedLease(1)
		home, far := upgradingGroups(t, id, leaseFormat)
		if r := mustRegister(t, home, far, forLockGroup(keyedTry(id, 0, 1))); r.Code != leasepb.Code_OK {
			t.Fatalf("the first try: %v", r)
		}
		release := releaseCommand(id, "x")
		release.GetRelease().Locks[0].Namespace = "far"
		mustApply(t, far, release)

		requireCode(t, "the late try", home, keyedTry(id, tryFormat, 2), leasepb.Code_NEEDS_REGISTRATION)
		requireCode(t, "its next send", far, forLockGroup(keyedTry(id, 0, 2)), leasepb.Code_NOT_HOLDER)
	})
}

// R8: one try has passed Register, or needs none, and is delayed. The home group must not start the other one.
func TestR29TryAtHomeDoesNotOvertakeARegisteredTry(t *testing.T) {
	forEachUpgrade(t, func(t *testing.T, leaseFormat, tryFormat uint64) {
		id := numberedLease(1)
		home, far := upgradingGroups(t, id, leaseFormat)
		delayed := forLockGroup(keyedTry(id, 0, 1))
		ticket := far.Apply(1, 1, delayed).Result.Ticket
		delayed.GetAcquire().Registration = mustApply(t, home, RegisterCommand(delayed, ticket)).Registration

		requireCode(t, "the try at home", home, keyedTry(id, tryFormat, 2), leasepb.Code_NEEDS_REGISTRATION)
		requireCode(t, "the delayed try", far, delayed, leasepb.Code_OK)
	})
}

// R30: the group of the lock ends a withdrawal alone for a new lease, so the home group must have no waiter.
func TestR30WithdrawnKeyDoesNotWaitAtHome(t *testing.T) {
	id := numberedLease(1)
	home, far := upgradingGroups(t, id, RegistrationFormat)
	mustRegister(t, home, far, forLockGroup(farAcquire(id, "y")))
	requireCode(t, "the withdrawal", far, withdrawalOf(forLockGroup(keyedTry(id, 0, 1))), leasepb.Code_WITHDRAWN)
	requireCode(t, "the try", home, keyedTry(id, RegistrationFormat-1, 2), leasepb.Code_NEEDS_REGISTRATION)
	requireCode(t, "its next send", far, forLockGroup(keyedTry(id, 0, 2)), leasepb.Code_WITHDRAWN)
}

// R30: a waiter from before the upgrade is always found, because its lease is older still, and the group of the lock
// never takes such a lease for a new one.
func TestR30WithdrawalFindsAWaiterOfAnEarlierFormat(t *testing.T) {
	for name, learnOfLease := range map[string]func(t *testing.T, id ID, home, far *State){
		"unknown lease": func(*testing.T, ID, *State, *State) {},
		"registered lease": func(t *testing.T, id ID, home, far *State) {
			mustRegister(t, home, far, forLockGroup(farAcquire(id, "y")))
		},
		"unregistered lease": func(t *testing.T, id ID, _, far *State) {
			requireCode(t, "an acquire", far, forLockGroup(farAcquire(id, "y")), leasepb.Code_NEEDS_REGISTRATION)
			far.createRemoteLease(id) // as a Prepare does, after the group has raised its format
		},
	} {
		t.Run(name, func(t *testing.T) {
			id := numberedLease(1)
			home, far := upgradingGroups(t, id, RegistrationFormat-1)
			requireCode(t, "the waiter", home, keyedTry(id, RegistrationFormat-1, 1), leasepb.Code_QUEUED)
			learnOfLease(t, id, home, far)

			atLock := withdrawalOf(forLockGroup(keyedTry(id, 0, 2)))
			requireCode(t, "the withdrawal", far, atLock, leasepb.Code_NEEDS_TRANSACTION)
			ended := home.Apply(1, 1, withdrawalOf(keyedTry(id, uint64(oldNoWithdrawals)+1, 2))).AttemptResults
			if len(ended) != 1 || ended[0].refusalCode != leasepb.Code_WITHDRAWN {
				t.Errorf("the withdrawal at home ended %+v", ended)
			}
		})
	}
}

// A transaction from an earlier format keeps its place: its retries join it, and so does another request of its lease
// that the group of the lock has sent home.
func TestR29TransactionOfAnEarlierFormatCanBeJoined(t *testing.T) {
	id := numberedLease(1)
	home, _ := upgradingGroups(t, id, RegistrationFormat-1)
	requireCode(t, "the waiter", home, keyedTry(id, RegistrationFormat-1, 1), leasepb.Code_QUEUED)
	requireCode(t, "a retry", home, keyedTry(id, RegistrationFormat, 2), leasepb.Code_QUEUED)
	requireCode(t, "a lagging retry", home, keyedTry(id, RegistrationFormat-1, 3), leasepb.Code_QUEUED)
	other := withTestKey('b', keyedTry(id, RegistrationFormat-1, 4))
	requireCode(t, "another key from a lagging node", home, other, leasepb.Code_NEEDS_REGISTRATION)
	other.Format = RegistrationFormat
	requireCode(t, "another key that was sent home", home, other, leasepb.Code_QUEUED)
}
