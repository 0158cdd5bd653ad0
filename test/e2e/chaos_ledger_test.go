//go:build chaos

package e2e

import "testing"

// The ledger must detect violations of a lock service. Otherwise, TestChaosBank would
// prove little.
func TestChaosBankLedger(t *testing.T) {
	read := func(l *ledger, account int, token int64) entry {
		e := entry{account: account, token: token}
		if !l.read(&e) {
			t.Errorf("account %d: token %d was refused", account, token)
		}
		return e
	}
	for name, test := range map[string]struct {
		tell     func(l *ledger)
		balances [3]int
		counts   ledgerCounts
	}{
		"one transfer after the other": {func(l *ledger) {
			l.transfer(read(l, 0, 1), read(l, 1, 1), 10, true, 0)
			l.transfer(read(l, 1, 2), read(l, 2, 1), 5, false, 0)
		}, [3]int{90, 105, 105}, ledgerCounts{Applied: 2, Across: 1}},
		"a late writer changes neither account": {func(l *ledger) {
			late0, late1 := read(l, 0, 1), read(l, 1, 1)
			l.transfer(read(l, 1, 2), read(l, 2, 1), 5, false, 0)
			l.transfer(late0, late1, 10, false, 0)
		}, [3]int{100, 95, 105}, ledgerCounts{Applied: 1, Stale: 1}},
		"a read with a newer token excludes writes with older ones": {func(l *ledger) {
			late0, late1 := read(l, 0, 1), read(l, 1, 1)
			read(l, 1, 2)
			l.transfer(late0, late1, 10, false, 0)
		}, [3]int{100, 100, 100}, ledgerCounts{Stale: 1}},
		"one token for two holders loses an update": {func(l *ledger) {
			a0, a1 := read(l, 0, 1), read(l, 1, 1)
			b0, b2 := read(l, 0, 1), read(l, 2, 1)
			l.transfer(a0, a1, 10, false, 0)
			l.transfer(b0, b2, 20, false, 0)
		}, [3]int{80, 110, 120}, ledgerCounts{Applied: 2, Lost: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			var l ledger
			for i := range l.accounts {
				l.accounts[i].balance = 100
			}
			test.tell(&l)
			for i, want := range test.balances {
				if got := l.accounts[i].balance; got != want {
					t.Errorf("account %d has %d, want %d", i, got, want)
				}
			}
			if l.counts != test.counts {
				t.Errorf("%+v, want %+v", l.counts, test.counts)
			}
		})
	}
}
