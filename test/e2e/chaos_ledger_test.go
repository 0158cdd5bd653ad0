package e2e

import (
	"slices"
	"sync"
	"testing"
)

const bankAccounts = 8

// ledger stores the balances and checks fencing tokens: each account remembers its
// highest token and refuses lower ones, as history.FencedStore does for a single value.
// It is safe for concurrent use.
type ledger struct {
	mu       sync.Mutex
	accounts [bankAccounts]account
	counts   ledgerCounts
}

type account struct {
	balance, version int
	highest          int64
	asked            int64 // time of the acquire for its latest transfer
}

type ledgerCounts struct {
	Applied, Across int // all transfers; transfers between two groups
	Stale           int // refused transfers, because the account had seen a newer token
	Lost            int // transfers that overwrote a version that the teller had not read: a bug
}

// entry is an account as a teller or an auditor has read it under a token.
type entry struct {
	account          int
	token            int64
	balance, version int
}

// read fills in e, and reports whether its token is still valid. The account remembers
// the token; otherwise the holder of an older one could write after this read.
func (l *ledger) read(e *entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &l.accounts[e.account]
	if e.token < a.highest {
		return false
	}
	a.highest = e.token
	e.balance, e.version = a.balance, a.version
	return true
}

// transfer changes both balances by amount. If one account has seen a newer token, it
// changes neither.
func (l *ledger) transfer(from, to entry, amount int, across bool, asked int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	from.balance -= amount
	to.balance += amount
	entries := []entry{from, to}
	if slices.ContainsFunc(entries, func(e entry) bool { return e.token < l.accounts[e.account].highest }) {
		l.counts.Stale++
		return false
	}
	if slices.ContainsFunc(entries, func(e entry) bool { return e.version != l.accounts[e.account].version }) {
		l.counts.Lost++
	}
	for _, e := range entries {
		a := &l.accounts[e.account]
		*a = account{e.balance, a.version + 1, e.token, max(a.asked, asked)}
	}
	l.counts.Applied++
	if across {
		l.counts.Across++
	}
	return true
}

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
