package client

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"lockd/api"
)

// AnyOf wants exactly one of up to 64 exclusive locks of one namespace, such as test devices: a random free one, or
// else the first that becomes free. Lock.Name says which, and Lock.Resources has its name without the namespace.
//
// Clients may name different lists, and a name that is repeated counts once. The result must be the only Want of its
// call, with no field changed.
func AnyOf(names ...string) Want { return Want{anyOf: newResourceList(names)} }

// Name returns the name of the lock as "namespace/lock". After AnyOf, it is the one that was granted. Of several
// locks, it is the first.
func (l *Lock) Name() string { return describeNames(l.names[:1]) }

// expandAnyOf replaces a Want of AnyOf with one for each of its locks. It leaves other calls as they are.
func (a *acquisition) expandAnyOf() error {
	if !slices.ContainsFunc(a.wants, func(w Want) bool { return w.anyOf.isSet }) {
		return nil
	}
	list := a.wants[0].anyOf
	if len(a.wants) > 1 || a.wants[0] != (Want{anyOf: list}) {
		return errors.New("lockd: AnyOf cannot be combined with other locks, or with other fields of a Want")
	}
	a.wants = nil
	seen := make(map[api.LockName]bool)
	for _, text := range list.Names() {
		name, err := ParseName(text)
		if err != nil {
			return err
		}
		if !seen[name] {
			seen[name] = true
			a.wants = append(a.wants, Exclusive(text))
		}
	}
	// The cluster grants the first free lock. In a fixed order, a broken first device would get every job.
	a.anyOrder = rand.Perm(len(a.wants))
	return nil
}

func (a *acquisition) wantsAny() bool { return len(a.anyOrder) > 0 }

// inAnyOrder returns the locks of a request in the order that was drawn for the call.
func (a *acquisition) inAnyOrder(locks []api.RequestedLock) []api.RequestedLock {
	shuffled := make([]api.RequestedLock, len(locks))
	for i, from := range a.anyOrder {
		shuffled[i] = locks[from]
	}
	return shuffled
}

// checkGrant refuses a response to AnyOf that does not grant exactly one of its locks.
func (a *acquisition) checkGrant(grant *api.Grant) error {
	if !a.wantsAny() || len(grant.Grants) == 1 && slices.Contains(a.names, grant.Grants[0].LockName) {
		return nil
	}
	return fmt.Errorf("the response has %d grants, and not exactly one of these locks", len(grant.Grants))
}

// grantedNames returns the locks that a grant is for.
func (a *acquisition) grantedNames(grant *api.Grant) []api.LockName {
	if !a.wantsAny() || len(grant.Grants) == 0 {
		return a.names
	}
	var names []api.LockName
	for _, granted := range grant.Grants {
		names = append(names, granted.LockName)
	}
	return names
}

// seatName returns the name under which the call waits in the client. Calls of AnyOf share it only if they have the
// same locks, or one could wait there although a lock of its own is free.
func (a *acquisition) seatName() api.LockName {
	if !a.wantsAny() {
		return a.names[0]
	}
	var texts []string
	for _, name := range a.names {
		texts = append(texts, name.Namespace+"/"+name.Lock)
	}
	slices.Sort(texts)
	return api.LockName{Lock: strings.Join(texts, "\x00")}
}

// subject names what the call asks for, in messages.
func (a *acquisition) subject() string {
	if a.wantsAny() {
		return "any of " + describeNames(a.names)
	}
	return describeNames(a.names)
}
