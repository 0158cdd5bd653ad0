package webui

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"lockd/api"
	"lockd/httpapi/internal/waitscan"
	"lockd/internal/capacity"
	"lockd/internal/nodetrouble"
)

// nowContent is the page for somebody who was just called: which job is in trouble, which lock is stuck, and who has it.
type nowContent struct {
	Health   health
	Troubles []capacity.Trouble
	Jobs     jobList // the monitored ones
	Sick     sickJobs
	Activity activityPanel
	Scan     *waitscan.Result
	Rows     []*awaitedLock
	Problem  string // why the waits cannot be read, "" if they can

	Long        *longLeaseList
	LongProblem string // why Long is nil
}

// shownAwaitedLocks is the number of rows in the table. Nobody reads more in a hurry.
const shownAwaitedLocks = 25

func (p *pages) showNow(w http.ResponseWriter, r *http.Request) {
	rest := p.callerFor(r)
	var cluster api.Cluster
	if err := rest.get("/v1/cluster", nil, &cluster); err != nil {
		p.renderProblem(w, r, err)
		return
	}
	sortNodes(cluster.Nodes)
	content := nowContent{Health: healthOf(&cluster), Troubles: capacity.Troubles(cluster.Tables)}
	content.addJobs(rest)
	content.addWaits(rest)
	content.addLongLeases(rest)
	activity, absence := rest.readActivity()
	if activity != nil {
		content.Activity = newActivityPanel(activity, cluster.Node)
	} else {
		content.Activity.Absence = absence
	}
	news := content.Health.Sentence + " " + content.Headline() + "."
	if !content.Jobs.IsEmpty() {
		news += " " + content.Jobs.Headline() + "."
	}
	content.Health = content.Health.withJobs(content.Jobs)
	p.render(w, r, http.StatusOK, "now.html", &page{Title: "Now", Path: "./", News: news, Content: &content})
}

// addWaits lists the awaited locks. The scan is bounded, so in a large cluster the page can miss a silent holder: it
// examines up to 10,000 waits, the first 10 holders of each lock, and 200 holders whose lease is in another group.
func (c *nowContent) addWaits(rest restCaller) {
	var err error
	if c.Scan, err = rest.scanWaits(); err != nil {
		c.Problem = err.Error() // the state of the cluster tells more than an empty page
	}
	var missing []string
	for _, id := range c.Scan.MissingGroups {
		missing = append(missing, groupName(id))
	}
	if len(missing) > 0 {
		c.Problem = listInWords(missing) + plural(missing, " does", " do") + " not answer"
	}
	c.Rows = troubleFirst(&c.Scan.Waits)
}

// FirstRows returns the rows that the table shows.
func (c *nowContent) FirstRows() []*awaitedLock { return c.Rows[:min(len(c.Rows), shownAwaitedLocks)] }

// Headline counts the trouble in all rows, also in those that are not shown.
func (c *nowContent) Headline() string {
	var found []string
	if n := len(c.Scan.Deadlocks); n > 0 {
		found = append(found, countedNoun(n, "deadlock", "deadlocks"))
	}
	silent := 0
	for _, l := range c.Rows {
		if l.Sign.severity() > 0 {
			silent++
		}
	}
	if silent > 0 {
		found = append(found, countedNoun(silent, "lock", "locks")+" with a silent holder")
	}
	if len(found) > 0 {
		return listInWords(found)
	}
	if len(c.Rows) == 0 && c.Problem == "" {
		return "Nobody waits for a lock"
	}
	return "Locks that are waited for"
}

// health says in words whether the cluster is healthy.
type health struct {
	State    string // such as "Cluster healthy", "Cluster at risk" or "Cluster unhealthy"
	Class    string // of the style sheet
	Sentence string
	Runbook  string // the id of the section that says what to do; "" if nothing is wrong
}

func healthOf(c *api.Cluster) health {
	h := healthOfNodes(c).withNodeTroubles(nodetrouble.List(c))
	return h.withZones(c.ZoneTolerance()).withTables(c.Tables).withClosures(c.Closures)
}

// withClosures adds until when no lock is granted after a restore or a reset.
func (h health) withClosures(closures []api.Closure) health {
	if len(closures) == 0 {
		return h
	}
	var sentences []string
	for _, c := range closures {
		sentences = append(sentences, c.Summary())
	}
	summary := strings.Join(sentences, " ")
	if h.Class == "bad" { // a closure ends by itself, and the other trouble does not
		h.Sentence += " " + summary
		return h
	}
	h.State, h.Class, h.Sentence = "Cluster closed", "warning", summary+" "+h.Sentence
	if !slices.ContainsFunc(closures, func(c api.Closure) bool { return c.Group == 0 }) {
		h.State = "Cluster partly closed"
	}
	return h
}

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
		return unhealthy("No group has a leader. Nobody can acquire or release a lock.")
	}
	if len(leaderless) > 0 {
		groups := listInWords(leaderless)
		return unhealthy("No leader is known for: " + groups + ". Nobody can acquire or release a lock there.")
	}
	sentence := fmt.Sprintf("All %d groups have a leader.", len(c.Groups))
	switch n := c.ToleratedFailures(); {
	case n < 0:
		return unhealthy("A group has lost its majority.")
	case n == 0 && len(c.Nodes) == 1:
		sentence += " There is one node only: while it is down, nobody gets a lock."
		return health{"Cluster healthy", "good", sentence, ""}
	case n == 0 || silent != "":
		return health{"Cluster at risk", "warning", sentence + silent + " " + toleratedInWords(n), runbook}
	default:
		return health{"Cluster healthy", "good", sentence + " " + toleratedInWords(n), ""}
	}
}

func toleratedInWords(n int) string {
	if n == 0 {
		return "Another failure of a node could interrupt the service."
	}
	return "The cluster would survive the loss of " + countedNoun(n, "node", "nodes") + "."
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
