package webui

import (
	"net/url"
	"slices"
	"strconv"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
)

const (
	// longLeasesOnStartPage is the number of rows above the link to the whole list.
	longLeasesOnStartPage = 10
	// maxDayLeaseRequests bounds the work of one page in a cluster where thousands of jobs have a TTL of a day.
	maxDayLeaseRequests = 5
)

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
}

// readLongLeases reads a page of the long leases and a page of the freezes of a day. Each has its own cursor, after
// and days_after, so that programs with leases of a day cannot bury a long lease. A link has only the cursors of the
// lists that continue.
func (c restCaller) readLongLeases(cursors url.Values) (*longLeaseList, error) {
	isFirstPage := cursors.Get("after") == "" && cursors.Get("days_after") == ""
	list, next := new(longLeaseList), url.Values{}
	for _, part := range []struct {
		cursor string
		read   func(after string) (api.LeasePage, error)
	}{{"after", c.readLongLeasePage}, {"days_after", c.readDayFreezes}} {
		after := cursors.Get(part.cursor)
		if after == "" && !isFirstPage {
			continue
		}
		found, err := part.read(after)
		if err != nil {
			return nil, err
		}
		for _, l := range found.Leases {
			list.Leases = append(list.Leases, &foundLease{l})
		}
		if found.Next != "" {
			next.Set(part.cursor, found.Next)
		}
	}
	slices.SortStableFunc(list.Leases, func(a, b *foundLease) int { return a.HeldSince().Compare(b.HeldSince().Time) })
	if len(next) > 0 {
		next.Set("show", showLong)
		list.More = "./locks?" + next.Encode()
	}
	return list, nil
}

func (c restCaller) readLongLeasePage(after string) (found api.LeasePage, err error) {
	query := url.Values{"long": {"true"}, "after": {after}, "limit": {strconv.Itoa(leasesPerPage)}}
	err = c.get("/v1/leases", query, &found)
	return found, err
}

// readDayFreezes returns up to leasesPerPage freezes whose TTL is exactly a day. It skips the leases of jobs, so the
// page can be short or empty although Next is set.
func (c restCaller) readDayFreezes(after string) (freezes api.LeasePage, err error) {
	c = c.with(pagequery.Options{DayLeasesOnly: true})
	for range maxDayLeaseRequests {
		var found api.LeasePage
		query := url.Values{"after": {after}, "limit": {strconv.Itoa(api.MaxPageItems)}}
		if err := c.get("/v1/leases", query, &found); err != nil {
			return api.LeasePage{}, err
		}
		for _, l := range found.Leases {
			if len(l.Locks) == 0 || !l.Freeze {
				continue
			}
			if len(freezes.Leases) == leasesPerPage {
				freezes.Next = freezes.Leases[leasesPerPage-1].LeaseID
				return freezes, nil
			}
			freezes.Leases = append(freezes.Leases, l)
		}
		if after = found.Next; after == "" {
			break
		}
	}
	freezes.Next = after
	return freezes, nil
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

func (c *nowContent) addLongLeases(rest restCaller) {
	if len(c.Scan.MissingGroups) > 0 { // the list needs every group, and waiting for it would delay the page
		c.LongProblem = c.Problem
		return
	}
	list, err := rest.readLongLeases(nil)
	if err != nil {
		c.LongProblem = err.Error()
		return
	}
	if len(list.Leases) > longLeasesOnStartPage {
		list.Leases, list.More = list.Leases[:longLeasesOnStartPage], "./locks?show="+showLong
	}
	c.Long = list
}
