package httpapi

import (
	"slices"
	"strings"

	"lockd/api"
	"lockd/lease/leasepb"
)

// A search must not reveal whether a text occurs in something that its caller may not read: not by its results, by
// where its pages end, or by the time that it takes. So the text is compared here, after everything hidden is removed.
// The groups get the text, to skip what cannot match, only if nothing that they look at is hidden from the caller.

// readMatchingPage is readVisiblePage for a search. It looks at one full page of visible items, so its own page can
// be short or empty although next is set. A nil matches accepts all items.
func readMatchingPage[T any](
	rc *requestContext, after string, limit int,
	read func(after string, limit int) ([]T, string, error), visible func(T) (key string, ok bool), matches func(T) bool,
) (page []T, next string, err error) {
	if matches == nil {
		return rc.readVisiblePage(after, limit, read, visible)
	}
	page, next, err = rc.readVisiblePage(after, api.MaxPageItems, read, visible)
	page = slices.DeleteFunc(page, func(item T) bool { return !matches(item) })
	if len(page) > limit {
		page = page[:limit]
		next, _ = visible(page[limit-1])
	}
	return page, next, err
}

// textMatcher returns the test for whether a name or an owner contains text. It must fold case as the groups do.
func textMatcher(text string, ignoreCase bool) func(string) bool {
	if !ignoreCase {
		return func(whole string) bool { return strings.Contains(whole, text) }
	}
	text = strings.ToLower(text)
	return func(whole string) bool { return strings.Contains(strings.ToLower(whole), text) }
}

// ownerMatcher returns the test for a lease that filterLease has filtered, or nil if text is "".
func ownerMatcher(text string, ignoreCase bool) func(*leasepb.LeaseView) bool {
	if text == "" {
		return nil
	}
	matches := textMatcher(text, ignoreCase)
	hasOwner := func(g *leasepb.Grant) bool { return matches(g.Owner) }
	return func(v *leasepb.LeaseView) bool {
		return matches(v.Owner) || slices.ContainsFunc(v.Locks, hasOwner) || slices.ContainsFunc(v.Waiting, hasOwner)
	}
}

// lockMatcher returns the test for a lock, or nil if text is "".
func lockMatcher(text string, ignoreCase, heldOnly bool) func(*leasepb.LockView) bool {
	if text == "" {
		return nil
	}
	matches := textMatcher(text, ignoreCase)
	return func(v *leasepb.LockView) bool {
		name := v.Lock
		if ignoreCase {
			name = v.Namespace + "/" + v.Lock
		}
		return matches(name) && (!heldOnly || len(v.Holders) > 0)
	}
}
