package webui

import (
	"net/url"
	"slices"
	"strconv"
	"time"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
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

// addLeases adds up to limit leases whose owners contain the search text, in any case.
func (c *locksContent) addLeases(rest restCaller, after string, limit int) error {
	deadline := time.Now().Add(maxSearchTime)
	rest = rest.with(pagequery.Options{IgnoreCase: true})
	for {
		var found api.LeasePage
		query := url.Values{"owner": {c.Search}, "after": {after}, "limit": {strconv.Itoa(limit - len(c.Leases))}}
		if err := rest.get("/v1/leases", query, &found); err != nil {
			return err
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
