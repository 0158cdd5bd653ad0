package webui

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"lockd/api"
)

// locksContent is the result of a search for locks.
type locksContent struct {
	Search string
	Show   string // showHeld, showAwaited, or "" for all
	Locks  []api.LockState
	More   []link // to the next locks of namespaces that have more
	// NotSearched are namespaces that may have further locks.
	NotSearched []string
	// IsIncomplete: there can be further locks that match, and no link leads to them.
	IsIncomplete bool
}

// link is a link to another part of the same search.
type link struct {
	Name, Path string
	IsChosen   bool
}

const (
	showHeld    = "held"
	showAwaited = "awaited"

	locksPerPage      = 100
	locksPerNamespace = 10 // in a search of several namespaces
	// maxSearchTime bounds a search of many namespaces, which are read one after the other.
	maxSearchTime = 500 * time.Millisecond
	// shownNamespaces is the number of namespaces that are listed because they were not searched.
	shownNamespaces = 100
)

// showLocks searches for NAMESPACE/PREFIX, or for the prefix in all namespaces.
func (p *pages) showLocks(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	content := locksContent{Search: strings.TrimSpace(query.Get("search")), Show: query.Get("show")}
	var err error
	if content.Show == showAwaited {
		err = content.addAwaitedLocks(p.callerFor(r))
	} else {
		err = content.addLocks(p.callerFor(r), query.Get("after"))
	}
	if err != nil {
		p.renderProblem(w, r, err)
		return
	}
	shown := &page{Title: "Locks", Path: visitedPath(r), Search: content.Search, Content: &content}
	p.render(w, r, http.StatusOK, "locks.html", shown)
}

// addLocks adds the locks that match the search, in order of name.
func (c *locksContent) addLocks(rest restCaller, after string) error {
	namespace, prefix, isNamed := strings.Cut(c.Search, "/")
	if isNamed {
		return c.addLocksOf(rest, namespace, prefix, after, locksPerPage)
	}
	var found api.ListPage
	if err := rest.get("/v1/namespaces", url.Values{"limit": {strconv.Itoa(api.MaxPageItems)}}, &found); err != nil {
		return err
	}
	c.IsIncomplete = found.Next != ""
	limit := locksPerNamespace
	if len(found.Namespaces) == 1 {
		limit = locksPerPage
	}
	began := time.Now()
	for i, namespace := range found.Namespaces {
		if len(c.Locks) >= locksPerPage || time.Since(began) > maxSearchTime {
			c.NotSearched = found.Namespaces[i:]
			if len(c.NotSearched) > shownNamespaces {
				c.NotSearched, c.IsIncomplete = c.NotSearched[:shownNamespaces], true
			}
			return nil
		}
		prefix := c.Search
		if strings.HasPrefix(namespace, c.Search) {
			prefix = "" // the text is the beginning of the namespace
		}
		if err := c.addLocksOf(rest, namespace, prefix, "", limit); err != nil {
			return err
		}
	}
	return nil
}

func (c *locksContent) addLocksOf(rest restCaller, namespace, prefix, after string, limit int) error {
	query := url.Values{"prefix": {prefix}, "after": {after}, "limit": {strconv.Itoa(limit)}}
	if c.Show == showHeld {
		query.Set("held", "true")
	}
	var answer api.ListPage
	if err := rest.get("/v1/namespaces/"+url.PathEscape(namespace)+"/locks", query, &answer); err != nil {
		return err
	}
	c.Locks = append(c.Locks, answer.Locks...)
	if answer.Next != "" {
		next := url.Values{"search": {namespace + "/" + prefix}, "show": {c.Show}, "after": {answer.Next}}
		c.More = append(c.More, link{Name: namespace + "/" + prefix, Path: "./locks?" + next.Encode()})
	}
	return nil
}

// Filters returns the links above the list.
func (c *locksContent) Filters() (filters []link) {
	for _, f := range []struct{ name, show string }{{"All", ""}, {"Held", showHeld}, {"Waited for", showAwaited}} {
		filters = append(filters, link{f.name, "./locks?" + url.Values{"search": {c.Search}, "show": {f.show}}.Encode(), c.Show == f.show})
	}
	return filters
}

// addAwaitedLocks adds the locks that match the search, the longest wait first. No group has to look at
// all of its locks for that.
func (c *locksContent) addAwaitedLocks(rest restCaller) error {
	waits, err := rest.readWaits(manyWaits)
	if err != nil {
		return err
	}
	c.IsIncomplete = len(waits.Waits) == manyWaits
	for _, l := range groupByLock(waits.Waits) {
		if strings.HasPrefix(l.Namespace+"/"+l.Lock, c.Search) || strings.HasPrefix(l.Lock, c.Search) {
			c.Locks = append(c.Locks, l.state())
		}
	}
	return nil
}

// state returns what is known of the lock, in the form of a list of locks.
func (l *awaitedLock) state() api.LockState {
	state := api.LockState{
		LockName: l.LockName, Held: len(l.Behind) > 0, HoldersCount: int(l.BehindCount), QueueLength: 1 + l.OtherWaits, Reserved: l.Reserved, ClosedForMillis: l.ClosedForMillis,
	}
	for _, h := range l.Behind {
		state.Holders = append(state.Holders, api.Holder{LeaseID: h.LeaseID, Owner: h.Owner, AcquiredAt: api.Time{Time: millisAgo(h.HeldMillis).Time}})
	}
	return state
}
