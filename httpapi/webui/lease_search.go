package webui

import (
	"net/url"
	"slices"
	"strconv"
	"time"

	"lockd/api"
	"lockd/internal/hostleases"
)

const (
	leasesPerPage    = 100
	leasesAboveLocks = 10 // on the first page of a search
	// locksPerLease is the number of locks that the list of leases names for each.
	locksPerLease = 3
)

// foundLease is a lease whose owner matches a search.
type foundLease struct{ api.Lease }

// FirstLocks returns the locks that the list names.
func (l *foundLease) FirstLocks() []api.LeaseLock { return l.Locks[:min(len(l.Locks), locksPerLease)] }

// OtherLocks returns the number of the remaining locks.
func (l *foundLease) OtherLocks() int { return len(l.Locks) - len(l.FirstLocks()) }

// Hosts returns the search text if it is the host of a lease that was found, and then the hosts of the other leases.
func (c *locksContent) Hosts() (hosts []string) {
	for _, l := range c.Leases {
		switch host := hostleases.HostOf(l.Owner); {
		case hostleases.NamesHost(l.Owner, c.Search):
			if !slices.Contains(hosts, c.Search) {
				hosts = slices.Insert(hosts, 0, c.Search)
			}
		case host != "" && !slices.Contains(hosts, host):
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// addLeases adds up to limit leases whose owners contain the search text. As in addLocksOf, the first request
// ignores case.
func (c *locksContent) addLeases(rest restCaller, after string, limit int) error {
	deadline := time.Now().Add(maxSearchTime)
	for ignoresCase := true; ; ignoresCase = false {
		var found api.LeasePage
		query := url.Values{"owner": {c.Search}, "after": {after}, "limit": {strconv.Itoa(limit - len(c.Leases))}}
		if ignoresCase {
			query = url.Values{"after": {after}, "limit": {strconv.Itoa(api.MaxPageItems)}}
		}
		if err := rest.get("/v1/leases", query, &found); err != nil {
			return err
		}
		if ignoresCase {
			keepMatchingLeases(&found, c.Search, limit)
		} else {
			c.HasMatchedCase = true
		}
		for _, l := range found.Leases {
			c.Leases = append(c.Leases, &foundLease{l})
		}
		if after = found.Next; after == "" {
			return nil
		}
		if len(c.Leases) >= limit || time.Now().After(deadline) {
			c.MoreLeases = "./locks?" + url.Values{"search": {c.Search}, "leases_after": {after}}.Encode()
			return nil
		}
	}
}

// keepMatchingLeases reduces a page to the first limit leases that use an owner which contains text, in any case.
func keepMatchingLeases(page *api.LeasePage, text string, limit int) {
	hasOwner := func(l api.LeaseLock) bool { return containsFold(l.Owner, text) }
	page.Leases = slices.DeleteFunc(page.Leases, func(l api.Lease) bool {
		isOnLock := slices.ContainsFunc(l.Locks, hasOwner) || slices.ContainsFunc(l.Waiting, hasOwner)
		return !isOnLock && !containsFold(l.Owner, text)
	})
	if len(page.Leases) > limit {
		page.Leases, page.Next = page.Leases[:limit], page.Leases[limit-1].LeaseID
	}
}
