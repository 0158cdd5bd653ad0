package webui

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
	"lockd/httpapi/internal/waitscan"
)

// locksContent is the result of a search for locks, jobs and owners.
type locksContent struct {
	Search string
	Show   string // showHeld, showAwaited, showLong, or "" for all
	Locks  []api.LockState
	More   []link // to the next locks of namespaces that have more
	// NotSearched are the first namespaces that may have further locks, and NotSearchedCount counts all that are known.
	NotSearched      []string
	NotSearchedCount int
	// Scan and AwaitedCount are set for showAwaited.
	Scan         *waitscan.Result
	AwaitedCount int
	// HeldInCluster is set if the list is cut and the visitor may read all locks. Counting the matches of a search
	// would be unbounded work.
	HeldInCluster int64
	// IsIncomplete: there can be further locks that match, and no link leads to them.
	IsIncomplete bool
	// Named is set if the search text is the name of a lock that Locks lacks. Its page may still have events.
	Named *api.LockName
	// Jobs is nil unless jobs match the search text, or could not be searched.
	Jobs *jobsContent
	// Long is set for showLong, which ignores the search text.
	Long *longLeaseList

	Leases     []*foundLease
	MoreLeases string // the link that continues the search for owners, "" if it is complete
	OnlyLeases bool   // this is a later page of that search
}

// link is a link to another part of the same search.
type link struct {
	Name, Path string
	IsChosen   bool
}

const (
	showHeld    = "held"
	showAwaited = "awaited"
	showLong    = "long"

	locksPerPage      = 100
	locksPerNamespace = 10 // in a search of several namespaces
	awaitedPerPage    = 1000
	// maxSearchTime bounds the search for names, and that for owners. Each is a series of requests of bounded work,
	// and sends no further one after this time.
	maxSearchTime = 500 * time.Millisecond
	// shownNamespaces is the number of namespaces that are listed because they were not searched.
	shownNamespaces = 100
)

func (p *pages) showLocks(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	content := locksContent{Search: strings.TrimSpace(query.Get("search")), Show: query.Get("show")}
	if err := content.search(p.callerFor(r), query); err != nil {
		p.renderProblem(w, r, err)
		return
	}
	isFirstPage := query.Get("after") == "" && !query.Has("in") && !content.OnlyLeases
	if isFirstPage && content.Show == "" {
		content.addNamedLock(p.callerFor(r))
		if content.Search != "" {
			content.addJobs(p.callerFor(r))
		}
	}
	if content.IsCut() {
		if activity, _ := p.callerFor(r).readActivity(); activity != nil { // the page is of use without the total
			content.HeldInCluster = activity.Current.HeldLocks
		}
	}
	shown := &page{Title: "Locks", Path: visitedPath(r), Search: content.Search, Content: &content}
	p.render(w, r, http.StatusOK, "locks.html", shown)
}

// search takes the text as NAMESPACE/PREFIX. If that finds nothing, the text is a part of a name or of an owner, which
// can have slashes too. The links to later pages have the parameters in, after and leases_after.
func (c *locksContent) search(rest restCaller, query url.Values) (err error) {
	deadline := time.Now().Add(maxSearchTime)
	switch {
	case c.Show == showAwaited:
		return c.addAwaitedLocks(rest)
	case c.Show == showLong:
		c.Long, err = rest.readLongLeases(query)
		return err
	case query.Has("leases_after"):
		c.OnlyLeases = true
		return c.addLeases(rest, query.Get("leases_after"), leasesPerPage)
	case query.Has("in"):
		return c.addLocksOf(rest, c.partOfNames(query.Get("in"), query.Get("after"), locksPerPage), deadline)
	}
	if namespace, prefix, isNamed := strings.Cut(c.Search, "/"); isNamed && namespace != "" {
		page := api.LocksPage{Namespace: namespace, Prefix: prefix, After: query.Get("after"), Limit: locksPerPage}
		err := c.addLocksOf(rest, page, deadline)
		if len(c.Locks) > 0 || prefix == "" || page.After != "" || err != nil && !isUnusableNamespace(err) {
			return err
		}
	}
	if err := c.addLocks(rest, deadline); err != nil || c.Search == "" {
		return err
	}
	return c.addLeases(rest, "", leasesAboveLocks)
}

// addNamedLock adds the lock whose name is the search text, if it has a history. No list has a free lock. As on the
// command line, a name without a namespace is in "default".
func (c *locksContent) addNamedLock(rest restCaller) {
	name := api.LockName{Namespace: "default", Lock: c.Search}
	if namespace, lock, hasNamespace := strings.Cut(c.Search, "/"); hasNamespace {
		name = api.LockName{Namespace: namespace, Lock: lock}
	}
	isListed := slices.ContainsFunc(c.Locks, func(l api.LockState) bool { return l.LockName == name })
	if isListed || name.Namespace == "" || name.Lock == "" || name.Lock == "." || name.Lock == ".." {
		return
	}
	history, err := rest.readHistory(name)
	if isUnusableNamespace(err) {
		return
	}
	// After any other failure, the search keeps its results and links to the lock's page, which shows the failure.
	var l api.LockState
	if err != nil || len(history.Holds) == 0 || rest.get(name.Path(), nil, &l) != nil {
		c.Named = &name
		return
	}
	c.Locks = slices.Insert(c.Locks, 0, l)
}

// isUnusableNamespace reports whether a list was refused because its namespace is malformed or not the visitor's.
func isUnusableNamespace(err error) bool {
	refused, ok := errors.AsType[*restError](err)
	if !ok {
		return false
	}
	return refused.Status == http.StatusBadRequest || refused.Status == http.StatusUnauthorized ||
		refused.Status == http.StatusForbidden || refused.Status == http.StatusNotFound
}

// partOfNames selects the locks of a namespace that contain the search text, or all if the namespace does.
func (c *locksContent) partOfNames(namespace, after string, limit int) api.LocksPage {
	page := api.LocksPage{Namespace: namespace, After: after, Limit: limit}
	if !containsFold(namespace, c.Search) {
		page.Contains = c.Search
	}
	return page
}

// addLocks adds the matching locks of all namespaces, in order of name.
func (c *locksContent) addLocks(rest restCaller, deadline time.Time) error {
	var found api.ListPage
	if err := rest.get("/v1/namespaces", url.Values{"limit": {strconv.Itoa(api.MaxPageItems)}}, &found); err != nil {
		return err
	}
	c.IsIncomplete = found.Next != ""
	limit := locksPerNamespace
	if len(found.Namespaces) == 1 {
		limit = locksPerPage
	}
	for i, namespace := range found.Namespaces {
		if len(c.Locks) >= locksPerPage || i > 0 && time.Now().After(deadline) {
			c.NotSearched, c.NotSearchedCount = found.Namespaces[i:], len(found.Namespaces)-i
			if len(c.NotSearched) > shownNamespaces {
				c.NotSearched, c.IsIncomplete = c.NotSearched[:shownNamespaces], true
			}
			return nil
		}
		if err := c.addLocksOf(rest, c.partOfNames(namespace, "", limit), deadline); err != nil {
			return err
		}
	}
	return nil
}

// addLocksOf adds a page of locks, and a link to the next one. It sends at least one request, so that the link always
// leads further.
func (c *locksContent) addLocksOf(rest restCaller, page api.LocksPage, deadline time.Time) error {
	rest = rest.with(pagequery.Options{IgnoreCase: true})
	for {
		query := url.Values{"prefix": {page.Prefix}, "after": {page.After}, "limit": {strconv.Itoa(page.Limit)}}
		if page.Contains != "" {
			query.Set("contains", page.Contains)
		}
		if c.Show == showHeld {
			query.Set("held", "true")
		}
		var found api.ListPage
		if err := rest.get("/v1/namespaces/"+url.PathEscape(page.Namespace)+"/locks", query, &found); err != nil {
			return err
		}
		c.Locks = append(c.Locks, found.Locks...)
		page.After, page.Limit = found.Next, page.Limit-len(found.Locks)
		if found.Next == "" {
			return nil
		}
		if page.Limit <= 0 || time.Now().After(deadline) {
			c.More = append(c.More, c.linkTo(page))
			return nil
		}
	}
}

func (c *locksContent) linkTo(page api.LocksPage) link {
	name := page.Namespace + "/" + page.Prefix
	query := url.Values{"search": {name}, "show": {c.Show}, "after": {page.After}}
	if page.Contains != "" {
		name += "…" + page.Contains
		query.Set("search", page.Contains)
		query.Set("in", page.Namespace)
	}
	return link{Name: name, Path: "./locks?" + query.Encode()}
}

// NotSearchedLinks returns a link for each of NotSearched that searches it.
func (c *locksContent) NotSearchedLinks() (links []link) {
	for _, namespace := range c.NotSearched {
		links = append(links, link{Name: namespace + "/", Path: c.linkTo(c.partOfNames(namespace, "", 0)).Path})
	}
	return links
}

// IsCut reports whether further locks may match.
func (c *locksContent) IsCut() bool { return len(c.More)+len(c.NotSearched) > 0 || c.IsIncomplete }

// FoundNothing reports whether the search is complete and has no result.
func (c *locksContent) FoundNothing() bool {
	isScanCut := c.Scan != nil && c.Scan.IsCut
	return len(c.Locks)+len(c.Leases) == 0 && c.Jobs == nil && c.MoreLeases == "" && !c.IsCut() && !isScanCut
}

// Filters returns the links above the list.
func (c *locksContent) Filters() (filters []link) {
	for _, f := range []struct{ name, show string }{{"All", ""}, {"Held", showHeld}, {"Waited for", showAwaited}} {
		filters = append(filters, link{f.name, "./locks?" + url.Values{"search": {c.Search}, "show": {f.show}}.Encode(), c.Show == f.show})
	}
	return append(filters, link{"Long leases", "./locks?show=" + showLong, c.Show == showLong})
}

// addAwaitedLocks adds the locks that match the search, the longest wait first. No group has to look at
// all of its locks for that.
func (c *locksContent) addAwaitedLocks(rest restCaller) (err error) {
	if c.Scan, err = rest.scanWaits(); err != nil {
		return err
	}
	for _, l := range groupByLock(c.Scan.Waits.Waits) {
		if !containsFold(l.Namespace+"/"+l.Lock, c.Search) {
			continue
		}
		c.AwaitedCount++
		if len(c.Locks) < awaitedPerPage {
			c.Locks = append(c.Locks, l.state())
		}
	}
	return nil
}

// state returns what is known of the lock, in the form of a list of locks.
func (l *awaitedLock) state() api.LockState {
	state := api.LockState{
		LockName: l.LockName, Held: len(l.Behind) > 0, HoldersCount: int(l.BehindCount),
		QueueLength: int(l.Waiters), Reserved: l.Reserved, ClosedForMillis: l.ClosedForMillis,
		Mode: l.Mode, Limit: l.Limit,
	}
	for _, h := range l.Behind {
		state.Holders = append(state.Holders, api.Holder{
			LeaseID: h.LeaseID, Owner: h.Owner, AcquiredAt: api.Time{Time: millisAgo(h.HeldMillis).Time},
			TTLMillis: h.TTLMillis, ExpiresInMillis: h.ExpiresInMillis, Freeze: h.Freeze,
		})
	}
	return state
}
