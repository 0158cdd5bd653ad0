package webui

import (
	"net/url"
	"slices"
	"strconv"

	"lockd/api"
)

// longLeasesOnStartPage is the number of rows above the link to the whole list.
const longLeasesOnStartPage = 10

// firstLongHolder returns nil if no holder is known to have a long lease.
func firstLongHolder(holders []api.Holder) *api.Holder {
	if i := slices.IndexFunc(holders, api.Holder.HasLongLease); i >= 0 {
		return &holders[i]
	}
	return nil
}

// longLeaseList is a page of long leases. No process watches over them, so people forget them.
type longLeaseList struct {
	Leases []*foundLease // the oldest hold first
	More   string        // the link to further ones, "" if there are none
	// MayLackDayLeases is set unless all leases were examined.
	MayLackDayLeases bool
}

// readLongLeases adds the freezes of a day to the first page. It calls monitored only if it has not seen all leases.
func (c restCaller) readLongLeases(after string, mayScan bool, monitored func() jobList) (*longLeaseList, error) {
	var found api.LeasePage
	query := url.Values{"long": {"true"}, "after": {after}, "limit": {strconv.Itoa(leasesPerPage)}}
	if err := c.get("/v1/leases", query, &found); err != nil {
		return nil, err
	}
	list := new(longLeaseList)
	for _, l := range found.Leases {
		list.Leases = append(list.Leases, &foundLease{l})
	}
	if after == "" {
		if !mayScan {
			list.MayLackDayLeases = true
		} else if err := list.scanForDayLeases(c); err != nil {
			return nil, err
		}
	}
	if list.MayLackDayLeases {
		list.addDayLeasesOf(monitored().Jobs)
	}
	slices.SortStableFunc(list.Leases, func(a, b *foundLease) int { return a.HeldSince().Compare(b.HeldSince().Time) })
	if found.Next != "" {
		list.More = "./locks?" + url.Values{"show": {showLong}, "after": {found.Next}}.Encode()
	}
	return list, nil
}

// HeldSince returns the time of the lease's oldest grant, or zero if it holds nothing.
func (l *foundLease) HeldSince() (oldest moment) {
	for _, lock := range l.Locks {
		if oldest.IsZero() || lock.AcquiredAt.Before(oldest.Time) {
			oldest = elapsedSince(lock.AcquiredAt)
		}
	}
	return oldest
}

func (c *nowContent) addLongLeases(rest restCaller, activity *api.Activity) {
	if len(c.Scan.MissingGroups) > 0 { // the list needs every group, and waiting for it would delay the page
		c.LongProblem = c.Problem
		return
	}
	list, err := rest.readLongLeases("", !isTooLargeToScan(activity), func() jobList { return c.Jobs })
	if err != nil {
		c.LongProblem = err.Error()
		return
	}
	if len(list.Leases) > longLeasesOnStartPage {
		list.Leases, list.More = list.Leases[:longLeasesOnStartPage], "./locks?show="+showLong
	}
	c.Long = list
}
