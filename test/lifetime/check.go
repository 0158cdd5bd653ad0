// Package lifetime checks lockd's promise to its users over the whole life of a cluster: while a
// client may believe that it holds a lock, nobody else gets it, and tokens only grow. A holder that
// does nothing wrong keeps its lock.
//
// The test drives real clients against real processes, and records only what each client's API
// tells its user. The checker of beliefs knows nothing of leases, groups or logs.
//
// It is a module of its own, so that lockd does not depend on Consul's client.
package lifetime

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A belief is one grant of an exclusive lock, as its client saw it. All times are on one clock.
//
// The client believed that it held the lock at least from From to Until. Both err on the side of a
// shorter belief, so a delay in recording them can hide an overlap, but cannot create one.
type belief struct {
	Client string
	Lock   string
	Token  uint64
	Asked  time.Duration // before the client asked for the lock
	From   time.Duration // after it was told that it had the lock
	Until  time.Duration // before the last check that found it still held; 0 if no check did
}

func (b belief) isConfirmed() bool { return b.Until != 0 }

// latestStart returns a time such that the grant is certainly newer than all grants that had been
// received by then. Without a check, the grant may have been over long before it arrived.
func (b belief) latestStart() time.Duration {
	if b.isConfirmed() {
		return b.From
	}
	return b.Asked
}

func (b belief) String() string {
	from, until := b.From.Seconds(), max(b.From, b.Until).Seconds()
	return fmt.Sprintf("%s with token %d from %.3fs to %.3fs", b.Client, b.Token, from, until)
}

type breach string

const (
	twoHolders    breach = "two holders"
	tokenRepeated breach = "token repeated"
	tokenWentBack breach = "token went back"
)

// A violation is a pair of beliefs about one lock that breaks the promise.
type violation struct {
	breach        breach
	first, second belief
}

func (v violation) String() string {
	return fmt.Sprintf("%s: %s: %v, and %v", v.first.Lock, v.breach, v.first, v.second)
}

// check returns the violations in a history, ordered by the time of their second belief.
func check(history []belief) []violation {
	byLock := make(map[string][]belief)
	for _, b := range history {
		byLock[b.Lock] = append(byLock[b.Lock], b)
	}
	var found []violation
	for _, beliefs := range byLock {
		slices.SortStableFunc(beliefs, func(a, b belief) int { return cmp.Compare(a.From, b.From) })
		found = slices.Concat(found, checkOverlaps(beliefs), checkTokens(beliefs))
	}
	slices.SortStableFunc(found, func(a, b violation) int {
		return cmp.Or(cmp.Compare(a.second.From, b.second.From), cmp.Compare(a.second.Lock, b.second.Lock))
	})
	return found
}

// checkOverlaps takes the beliefs about one lock, ordered by From.
func checkOverlaps(beliefs []belief) (found []violation) {
	var longest belief // the earlier belief that ends last
	for _, b := range beliefs {
		if b.isConfirmed() && b.From < longest.Until {
			found = append(found, violation{twoHolders, longest, b})
		}
		if b.Until > longest.Until {
			longest = b
		}
	}
	return found
}

// checkTokens takes the beliefs about one lock, ordered by From.
func checkTokens(beliefs []belief) (found []violation) {
	byToken := make(map[uint64]belief)
	var records []belief // each has a greater token than all beliefs before it
	for _, b := range beliefs {
		older, _ := slices.BinarySearchFunc(records, b.latestStart(), func(record belief, start time.Duration) int {
			return cmp.Compare(record.From, start)
		})
		if same, isRepeated := byToken[b.Token]; isRepeated {
			found = append(found, violation{tokenRepeated, same, b})
		} else if older > 0 && records[older-1].Token > b.Token {
			found = append(found, violation{tokenWentBack, records[older-1], b})
		}
		byToken[b.Token] = b
		if len(records) == 0 || b.Token > records[len(records)-1].Token {
			records = append(records, b)
		}
	}
	return found
}
