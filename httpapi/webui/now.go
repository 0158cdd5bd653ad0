package webui

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"lockd/api"
	"lockd/internal/capacity"
)

// nowContent is the page for somebody who was just called: the longest wait, and who has the lock.
type nowContent struct {
	Health    health
	Troubles  []capacity.Trouble
	Activity  activityPanel
	Deadlocks []deadlock
	// First is the lock that somebody waits for longest, and Others follow in that order.
	First  *awaitedLock
	Others []awaitedLock
	// Metadata is that of the first holder of First.
	Metadata map[string]string
	// More is the number of waits that the page does not show, 0 if it is not known.
	More    int64
	Problem string // why the waits cannot be read, "" if they can
}

// awaitedLock is a lock with its longest wait.
type awaitedLock struct {
	api.Wait
	OtherWaits int // for the same lock, as far as the answer has them
}

// deadlock is a circle of leases. Each waits for a lock of the next one.
type deadlock []api.DeadlockedLease

// After returns the lease whose lock the i-th one waits for.
func (d deadlock) After(i int) api.DeadlockedLease { return d[(i+1)%len(d)] }

const (
	// fewWaits are read first. Only if most of them are for the same locks, and so hide others,
	// manyWaits are read.
	fewWaits  = 100
	manyWaits = 1000
	// shownAwaitedLocks is the number of locks in the list. Nobody reads more in a hurry.
	shownAwaitedLocks = 25
)

func (p *pages) showNow(w http.ResponseWriter, r *http.Request) {
	rest := p.callerFor(r)
	var cluster api.Cluster
	if err := rest.get("/v1/cluster", nil, &cluster); err != nil {
		p.renderProblem(w, r, err)
		return
	}
	sortNodes(cluster.Nodes)
	content := nowContent{Health: healthOf(&cluster), Troubles: capacity.Troubles(cluster.Tables)}
	waits, err := rest.readWaits(fewWaits)
	if len(waits.Waits) == fewWaits && len(groupByLock(waits.Waits)) < shownAwaitedLocks {
		waits, err = rest.readWaits(manyWaits)
	}
	if err != nil {
		content.Problem = err.Error() // the state of the cluster tells more than an empty page
	}
	content.addWaits(rest, waits)
	if activity, absence := rest.readActivity(); activity != nil {
		content.Activity = newActivityPanel(activity, cluster.Node)
	} else {
		content.Activity.Absence = absence
	}
	p.render(w, r, http.StatusOK, "now.html", &page{Title: "Now", Path: "./", News: content.news(), Content: &content})
}

func (c restCaller) readWaits(limit int) (*api.Waits, error) {
	waits := new(api.Waits)
	return waits, c.get("/v1/waits", url.Values{"limit": {strconv.Itoa(limit)}}, waits)
}

func (c *nowContent) addWaits(rest restCaller, waits *api.Waits) {
	var missing []string
	for _, id := range waits.MissingGroups {
		missing = append(missing, groupName(id))
	}
	if len(missing) > 0 {
		c.Problem = listInWords(missing) + plural(missing, " does", " do") + " not answer"
	}
	for _, circle := range waits.Deadlocks {
		c.Deadlocks = append(c.Deadlocks, circle)
	}
	locks := groupByLock(waits.Waits)
	if len(locks) == 0 {
		return
	}
	if waits.WaitsCount != nil {
		c.More = *waits.WaitsCount - int64(len(waits.Waits))
	}
	c.First, c.Others = &locks[0], locks[1:min(len(locks), shownAwaitedLocks)]
	for _, l := range locks[min(len(locks), shownAwaitedLocks):] {
		c.More += 1 + int64(l.OtherWaits)
	}
	if len(c.First.Behind) > 0 {
		c.Metadata = rest.holderMetadata(c.First.LockName, c.First.Behind[0].LeaseID)
	}
}

// holderMetadata returns the metadata of a lease that holds a lock, and nothing if the lock has another
// holder by now or cannot be read: the page has the name of the holder in any case.
func (c restCaller) holderMetadata(name api.LockName, leaseID string) map[string]string {
	var l api.LockState
	if err := c.get(name.Path(), nil, &l); err != nil {
		return nil
	}
	for _, h := range l.Holders {
		if h.LeaseID == leaseID {
			return h.Metadata
		}
	}
	return nil
}

// groupByLock keeps the first wait for each lock.
func groupByLock(waits []api.Wait) (locks []awaitedLock) {
	seen := make(map[api.LockName]int)
	for _, wait := range waits {
		if i, ok := seen[wait.LockName]; ok {
			locks[i].OtherWaits++
			continue
		}
		seen[wait.LockName] = len(locks)
		locks = append(locks, awaitedLock{Wait: wait})
	}
	return locks
}

func (c *nowContent) news() string {
	news := []string{c.Health.Sentence}
	if len(c.Deadlocks) > 0 {
		news = append(news, countedNoun(len(c.Deadlocks), "deadlock", "deadlocks")+".")
	}
	if c.First != nil {
		news = append(news, fmt.Sprintf("%s waits longest, for %s.", ownerName(c.First.Owner, c.First.LeaseID), visibleText(c.First.Lock)))
	} else if c.Problem == "" {
		news = append(news, "Nobody waits for a lock.")
	}
	return strings.Join(news, " ")
}

// health says in words whether the cluster is healthy.
type health struct {
	State    string // "Cluster healthy", "Cluster at risk" or "Cluster unhealthy"
	Class    string // of the style sheet
	Sentence string
	Runbook  string // the id of the section that says what to do; "" if nothing is wrong
}

func healthOf(c *api.Cluster) health { return healthOfNodes(c).withTables(c.Tables) }

func healthOfNodes(c *api.Cluster) health {
	var leaderless, down, stalled []string
	for _, g := range c.Groups {
		if g.Leader == "" {
			leaderless = append(leaderless, groupName(g.ID))
		}
	}
	for _, n := range c.Nodes {
		if !n.Up {
			down = append(down, n.Name)
		} else if n.DiskStalled {
			stalled = append(stalled, n.Name)
		}
	}
	silent, runbook := "", ""
	if len(stalled) > 0 {
		silent = " " + listInWords(stalled) + plural(stalled, " has", " have") + " a stalled disk."
		runbook = "lockddiskstalled"
	}
	if len(down) > 0 {
		silent = " " + listInWords(down) + plural(down, " does", " do") + " not answer." + silent
		runbook = "lockdnodedown"
	}
	unhealthy := func(sentence string) health {
		return health{"Cluster unhealthy", "bad", sentence + silent, "lockdnoleader"}
	}
	if len(leaderless) == len(c.Groups) {
		return unhealthy("No group has a leader. Nobody can take or release a lock.")
	}
	if len(leaderless) > 0 {
		return unhealthy("No leader is known for: " + listInWords(leaderless) + ". Nobody can take or release a lock there.")
	}
	sentence := fmt.Sprintf("All %d groups have a leader.", len(c.Groups))
	switch n := c.ToleratedFailures(); {
	case n < 0:
		return unhealthy("A group has lost its majority.")
	case n == 0 && len(c.Nodes) == 1:
		sentence += " There is one node only: while it is down, nobody gets a lock."
		return health{"Cluster healthy", "good", sentence, ""}
	case n == 0:
		return health{"Cluster at risk", "warning", sentence + silent + " No further node may fail.", runbook}
	case silent != "":
		return health{"Cluster at risk", "warning", sentence + silent + " " + toleratedInWords(n), runbook}
	default:
		return health{"Cluster healthy", "good", sentence + " " + toleratedInWords(n), ""}
	}
}

func toleratedInWords(n int) string {
	if n == 1 {
		return "One node may fail."
	}
	return fmt.Sprintf("%d nodes may fail.", n)
}

func groupName(id uint64) string {
	if id == 0 {
		return "system group"
	}
	return "group " + strconv.FormatUint(id, 10)
}

func plural(names []string, one, many string) string {
	if len(names) == 1 {
		return one
	}
	return many
}

// maxListedNames is the number of names in a sentence.
const maxListedNames = 5

// listInWords returns a text such as "n1, n2 and n3".
func listInWords(names []string) string {
	if more := len(names) - maxListedNames; more > 0 {
		names = append(slices.Clone(names[:maxListedNames]), strconv.Itoa(more)+" more")
	}
	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
