package lease

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"lockd/lease/leasepb"
)

// The holders of a semaphore often share a list of things, such as devices, and each must know which one is its own. A
// pool is that list: it gives a name to each slot, which is one of the semaphore's numbered places (slot.go). If two
// requests had different lists, two slots could mean the same device. So while a lock's permits are in use or awaited,
// a request with another pool is refused (R32).

// Limits of a pool. Every request carries the whole list, and every read of the lock returns it.
const (
	MaxPoolSize      = 1024     // names in a pool
	MaxResourceBytes = 128      // length of one name
	MaxPoolBytes     = 16 << 10 // length of all names together
)

// CheckPool returns an error for clients unless the names can be the pool of a lock.
func CheckPool(names []string) error {
	if len(names) == 0 || len(names) > MaxPoolSize {
		return fmt.Errorf("a pool must have from 1 to %d names, not %d", MaxPoolSize, len(names))
	}
	total := 0
	for _, name := range names {
		if name == "" || len(name) > MaxResourceBytes {
			return fmt.Errorf("a name in a pool must have from 1 to %d bytes, not %d", MaxResourceBytes, len(name))
		}
		if strings.Contains(name, poolSeparator) {
			return errors.New("a name in a pool must not contain a NUL character")
		}
		total += len(name)
	}
	if total > MaxPoolBytes {
		return fmt.Errorf("the names in a pool must have %d bytes at most together, not %d", MaxPoolBytes, total)
	}
	sorted := slices.Sorted(slices.Values(names))
	for i, name := range sorted[1:] {
		if name == sorted[i] {
			return fmt.Errorf("the pool names %q twice", name)
		}
	}
	return nil
}

// resourcePool has the names of a lock's slots in one string, so that requests can be compared with ==. It is empty
// if there is no pool.
type resourcePool string

const poolSeparator = "\x00"

func newResourcePool(names []string) resourcePool {
	return resourcePool(strings.Join(names, poolSeparator))
}

func (pool resourcePool) names() []string {
	if pool == "" {
		return nil
	}
	return strings.Split(string(pool), poolSeparator)
}

// refuseOtherPool returns a refusal if a permit request names another pool than its lock has, else nil. Having no
// pool counts as a pool of its own, and a resize changes none: a holder must keep the resource that it was given.
func refuseOtherPool(lock *lockRecord, requested requestedLock) *leasepb.Result {
	if requested.mode != modePermit || lock == nil || lock.permitEntryCount == 0 || lock.pool() == requested.pool {
		return nil
	}
	if lock.isLimitUndecided() {
		return refuseReserved(lock.intent)
	}
	current, named := lock.pool().names(), requested.pool.names()
	same := 0
	for same < min(len(current), len(named)) && current[same] == named[same] {
		same++
	}
	return refuseWith(leasepb.Code_MODE_CONFLICT, fmt.Sprintf(
		"%v has %s as long as anyone holds it or waits for it, and the request has %s; ask as the others do",
		requested.lock, describePool(current, same), describePool(named, same)))
}

// describePool lists the names of a pool for a message. Of a long pool, it lists those around one slot.
func describePool(names []string, around int) string {
	const maxShown = 8
	if len(names) == 0 {
		return "no pool"
	}
	if len(names) <= maxShown {
		return fmt.Sprintf("the pool %q", names)
	}
	from := min(max(around-maxShown/2, 0), len(names)-maxShown)
	return fmt.Sprintf("a pool of %d names, with %q from slot %d on", len(names), names[from:from+maxShown], from)
}
