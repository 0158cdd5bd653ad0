package lease

import (
	"testing"

	"lockd/lease/leasepb"
)

func keyedAcquire(key string, isWithdrawal bool) *leasepb.Command {
	cmd, hash := acquireCommand(numberedLease(1), "x", 0), hashText(key)
	cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
	if isWithdrawal {
		MakeWithdrawal(cmd.GetAcquire())
	}
	return cmd
}

// A full group still takes a grant back, but stores no new key.
func TestR30WithdrawalInAFullGroup(t *testing.T) {
	s := New()
	s.Apply(1, 1, ownAll())
	s.Apply(2, 1, createCommand(numberedLease(1)))
	s.Apply(3, 1, keyedAcquire("granted", false))
	for key, want := range map[string]leasepb.Code{"granted": leasepb.Code_WITHDRAWN, "new": leasepb.Code_GROUP_FULL} {
		cmd := keyedAcquire(key, true)
		cmd.MaxGroupBytes = 1
		if code := s.Apply(4, 1, cmd).Result.Code; code != want {
			t.Errorf("the %s key: %v, want %v", key, code, want)
		}
	}
	if stats := s.Stats(); stats.HeldLocks != 0 || stats.IdempotencyKeys != 1 {
		t.Errorf("%d locks and %d keys are left", stats.HeldLocks, stats.IdempotencyKeys)
	}
}

func TestR30EarlierFormatRefusesAWithdrawal(t *testing.T) {
	s, own := New(), ownAll()
	own.Format = uint64(oldNoWithdrawals)
	s.Apply(1, 1, own)
	s.Apply(2, 1, createCommand(numberedLease(1)))
	code := s.Apply(3, 1, keyedAcquire("k", true)).Result.Code
	if stats := s.Stats(); code != leasepb.Code_INVALID || stats.HeldLocks != 0 || stats.IdempotencyKeys != 0 {
		t.Errorf("%v, with %d locks and %d keys", code, stats.HeldLocks, stats.IdempotencyKeys)
	}
}
