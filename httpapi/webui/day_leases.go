package webui

import (
	"fmt"
	"net/url"
	"strconv"
	"time"

	"lockd/api"
)

// A freeze whose TTL is exactly a day is an ordinary lease, which no index finds, and reading a million leases at each
// refresh is too much. So the pages look for such freezes in one page of leases, and among the holders of monitored
// jobs.

// maxScannedLocks bounds the held locks of a cluster whose start page reads a page of leases, with all their locks.
const maxScannedLocks = 5000

// isTooLargeToScan is false for a nil activity, because a visitor who may read only some locks needs the freezes too.
func isTooLargeToScan(activity *api.Activity) bool {
	return activity != nil && (activity.Current.Leases > api.MaxPageItems || activity.Current.HeldLocks > maxScannedLocks)
}

// scanForDayLeases adds the freezes of a day that are on the first page of all leases.
func (list *longLeaseList) scanForDayLeases(rest restCaller) error {
	var found api.LeasePage
	if err := rest.get("/v1/leases", url.Values{"limit": {strconv.Itoa(api.MaxPageItems)}}, &found); err != nil {
		return err
	}
	for _, l := range found.Leases {
		ttl, err := time.ParseDuration(l.TTL)
		if err != nil {
			return fmt.Errorf("the TTL of a lease: %w", err)
		}
		h := api.Holder{Owner: l.Owner, Metadata: l.Metadata, TTLMillis: ttl.Milliseconds(), HeardMillis: l.HeardMillis}
		if len(l.Locks) > 0 && isDayFreeze(h) {
			list.Leases = append(list.Leases, &foundLease{l})
		}
	}
	list.MayLackDayLeases = found.Next != ""
	return nil
}

// addDayLeasesOf adds the freezes of a day that hold these jobs and are not listed yet, with the jobs as their locks.
func (list *longLeaseList) addDayLeasesOf(jobs []job) {
	isListed, added := map[string]bool{}, map[string]*foundLease{}
	for _, l := range list.Leases {
		isListed[l.LeaseID] = true
	}
	for _, j := range jobs {
		for _, h := range j.Holders {
			if isListed[h.LeaseID] || !isDayFreeze(h) {
				continue
			}
			l := added[h.LeaseID]
			if l == nil {
				l = new(foundLease)
				l.LeaseState = api.LeaseState{
					LeaseID: h.LeaseID, Owner: h.Owner, TTL: api.MaxOrdinaryTTL.String(),
					ExpiresInMillis: h.ExpiresInMillis, HeardMillis: h.HeardMillis,
				}
				added[h.LeaseID], list.Leases = l, append(list.Leases, l)
			}
			l.Locks = append(l.Locks, api.LeaseLock{LockName: j.LockName, AcquiredAt: h.AcquiredAt})
		}
	}
}
