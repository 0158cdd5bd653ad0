package virtual

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/client"
)

const (
	programTTL       = 15 * time.Second
	programLockDelay = time.Second
	// The long wait and the long lock-delay outlast a round, and the short ones end within their step.
	longWait, shortWait   = "3m", "100ms"
	longDelay, shortDelay = "1h", "100ms"
	// maxRetryAge is well below the time for which a key is remembered.
	maxRetryAge = time.Minute
)

// programStep is a random step of a lockProgram.
type programStep struct {
	action  string
	lease   int      // 0 to 2
	locks   []string // one, or both for a multi-lock
	mode    requestBody
	options requestBody
	hasKey  bool
	choice  int // selects an earlier request
	// isSensible is set for most steps. These replace a lease that has ended, and release with a holder's lease.
	isSensible bool
}

func (s programStep) String() string {
	if strings.Contains(s.action, "earlier") {
		return fmt.Sprint(s.action, " ", s.choice)
	}
	return fmt.Sprintf("%s lease%d %v %v %v key=%t sensible=%t",
		s.action, s.lease, s.locks, s.mode, s.options, s.hasKey, s.isSensible)
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func drawStep(random *rand.Rand) programStep {
	s := programStep{lease: random.IntN(3), hasKey: random.IntN(5) < 2, choice: random.IntN(100), options: requestBody{}}
	s.isSensible = random.IntN(4) > 0
	s.locks = oneOf(random, []string{"x"}, []string{"x"}, []string{"x"}, []string{"y"}, []string{"x", "y"})
	s.action = oneOf(random, "acquire", "acquire", "acquire", "acquire", "acquire", "release", "release",
		"retry an earlier request", oneOf(random, "withdraw an earlier acquire", "disconnect an earlier wait"),
		oneOf(random, "force-release", "force-release", "release all", "revoke", "force-revoke"))
	sometimes := func(field string, values ...any) {
		if random.IntN(4) == 0 {
			s.options[field] = oneOf(random, values...)
		}
	}
	switch s.action {
	case "acquire":
		s.mode = oneOf(random, nil, nil, nil, requestBody{"mode": "shared"}, requestBody{"mode": "shared"},
			requestBody{"mode": "permit", "limit": 2}, requestBody{"mode": "permit", "limit": 2, "permits": 2},
			requestBody{"mode": "permit", "limit": 1 + random.IntN(3), "resize": true})
		if s.mode["resize"] == true {
			s.locks = s.locks[:1] // a multi-lock cannot resize
		}
		s.options["wait"] = oneOf(random, "0s", "0s", shortWait, longWait, longWait, longWait)
		sometimes("owner", "alice", "bob")
		sometimes("metadata", requestBody{"host": "one"}, requestBody{"host": "two"})
	case "release":
		sometimes("lock_delay", shortDelay, shortDelay, longDelay)
		if len(s.locks) == 1 {
			sometimes("token", "held", "held", "wrong")
		}
	case "force-release":
		s.locks = s.locks[:1]
		sometimes("lock_delay", "0s", longDelay)
		sometimes("token", "held", "held", "wrong")
	case "force-revoke":
		s.options["lock_delay"] = oneOf(random, "0s", shortDelay, longDelay)
	}
	return s
}

// lockProgram has three leases that compete for two locks of their own. It describes what it observes without the
// values that differ between two programs: names, ids, tokens and times.
type lockProgram struct {
	cluster    *virtualCluster
	client     *virtualClient
	name, home string
	leases     [3]*programLease
	requests   []*programRequest
	threads    sync.WaitGroup
	// observed has the responses that arrived since the previous observation, and the locks and leases.
	observed []string

	// aliases has pairs of a text and its replacement in descriptions. tokenAliases numbers the tokens of each
	// program in the order in which it has seen them.
	aliases      []string
	tokenAliases map[any]int
	firstHolders map[string]map[string]any // by lock, at the last observation that had one
}

type programLease struct {
	id, secret   string
	stopRenewals context.CancelFunc
	isAbandoned  bool
	hasEnded     bool // at the last observation
	hasLoss      bool // at the last observation
}

type programRequest struct {
	lease             *programLease // nil in a retry or a withdrawal
	method, path, key string
	body              any
	sentAt            time.Time
	disconnect        context.CancelFunc
	done              chan struct{} // closed when status and fields are set
	status            int           // 0 without a response
	fields            map[string]any
	wasOpen           bool // at an observation
	isObserved        bool
}

func (r *programRequest) isOpen() bool {
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

// sendForFields sends a request, and returns the status and all fields of the response. The status is 0 if there is no
// response.
func (c *virtualClient) sendForFields(ctx context.Context, n *virtualNode, method, path, key string, body any,
) (status int, fields map[string]any) {
	request := client.Request{Method: method, Path: path, IdempotencyKey: key, Body: body}
	resp, err := c.restClient.SendTo(ctx, n.host()+restPort, request)
	if resp == nil {
		return 0, map[string]any{"detail": err.Error()}
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNoContent {
		return resp.StatusCode, nil
	}
	if err := json.NewDecoder(resp.Body).Decode(&fields); err != nil {
		return 0, map[string]any{"detail": err.Error()}
	}
	return resp.StatusCode, fields
}

func newLockProgram(c *virtualCluster, client *virtualClient, name, home string) *lockProgram {
	p := &lockProgram{
		cluster: c, client: client, name: name, home: home,
		aliases: []string{name + "-", ""}, tokenAliases: make(map[any]int),
		firstHolders: make(map[string]map[string]any),
	}
	for i := range p.leases {
		p.createLease(i)
	}
	return p
}

// send sends a request to the first node, and waits for the response.
func (p *lockProgram) send(method, path string, body any) (status int, fields map[string]any) {
	return p.client.sendForFields(p.cluster.t.Context(), p.cluster.nodes[0], method, path, "", body)
}

// createLease creates a lease, and renews it until it has ended or is abandoned.
func (p *lockProgram) createLease(i int) {
	status, created := p.send(http.MethodPost, "/v1/leases", requestBody{
		"namespace": p.home, "ttl": programTTL.String(), "lock_delay": programLockDelay.String(),
		"owner": fmt.Sprint("owner", i), "metadata": requestBody{"of": "the lease"},
	})
	if status/100 != 2 {
		p.cluster.t.Fatalf("create a lease: %d %v", status, created)
	}
	ctx, stop := context.WithCancel(p.cluster.t.Context())
	l := &programLease{id: created["lease_id"].(string), secret: created["lease"].(string), stopRenewals: stop}
	p.leases[i] = l
	p.aliases = append(p.aliases, l.secret, fmt.Sprint("secret", i), l.id, fmt.Sprint("lease", i))
	p.threads.Go(func() {
		for status := 0; status != http.StatusNotFound; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(programTTL / 4):
				status, _ = p.send(http.MethodPost, "/v1/leases/"+l.secret+"/keepalive", nil)
			}
		}
	})
}

func (p *lockProgram) abandonFirstLease() {
	p.leases[0].stopRenewals()
	p.leases[0].isAbandoned = true
}

func (p *lockProgram) lockPath(lock string) string {
	return lockName(lockNamespace, p.name+"-"+lock).Path()
}

// perform begins a step. It does not wait for the response.
func (p *lockProgram) perform(s programStep) {
	l := p.leaseFor(s)
	r := &programRequest{lease: l, method: http.MethodPost}
	body := maps.Clone(s.options)
	if body["token"] == "held" {
		body["token"] = p.firstHolders[s.locks[0]]["token"]
	} else if body["token"] == "wrong" {
		body["token"] = 1 << 40
	}
	r.body = body
	switch s.action {
	case "acquire", "release":
		body["lease"] = l.secret
		r.path = p.addLocks(body, s)
	case "release all":
		body["lease"], r.path = l.secret, "/v1/multilock/release"
	case "force-release":
		body["reason"], r.path = "test", p.lockPath(s.locks[0])+"/force-release"
	case "force-revoke":
		body["reason"], r.path = "test", "/v1/leases/"+l.id+"/force-release"
	case "revoke":
		r.method, r.path, r.body = http.MethodDelete, "/v1/leases/"+l.secret, nil
	default:
		p.performOnEarlierRequest(s)
		return
	}
	if s.hasKey {
		r.key = fmt.Sprint(p.name, "-key", len(p.requests))
	}
	p.begin(r)
}

func (p *lockProgram) leaseFor(s programStep) *programLease {
	if !s.isSensible {
		return p.leases[s.lease]
	}
	for _, l := range p.leases {
		if s.action == "release" && l.id == p.firstHolders[s.locks[0]]["lease_id"] {
			return l
		}
	}
	if p.leases[s.lease].hasEnded {
		p.createLease(s.lease)
	}
	return p.leases[s.lease]
}

// addLocks adds the locks of an acquire or a release to its body, and returns its path.
func (p *lockProgram) addLocks(body requestBody, s programStep) (path string) {
	if len(s.locks) == 1 {
		maps.Copy(body, s.mode)
		return p.lockPath(s.locks[0]) + "/" + s.action
	}
	var locks []requestBody
	for _, name := range s.locks {
		lock := requestBody{"namespace": lockNamespace, "lock": p.name + "-" + name}
		maps.Copy(lock, s.mode)
		locks = append(locks, lock)
	}
	body["locks"] = locks
	return "/v1/multilock/" + s.action
}

// performOnEarlierRequest does nothing if no earlier request suits the step.
func (p *lockProgram) performOnEarlierRequest(s programStep) {
	suitable := slices.DeleteFunc(slices.Clone(p.requests), func(r *programRequest) bool {
		mayRetry := r.key != "" && time.Since(r.sentAt) < maxRetryAge
		switch s.action {
		case "retry an earlier request":
			return !mayRetry
		case "withdraw an earlier acquire":
			return !mayRetry || !strings.HasSuffix(r.path, "/acquire")
		}
		return !r.isOpen() || r.key != "" // a wait with a key would stay for a while, and end between two steps
	})
	if len(suitable) == 0 {
		return
	}
	earlier := suitable[s.choice%len(suitable)]
	again := &programRequest{
		method: earlier.method, path: earlier.path, key: earlier.key, body: earlier.body, sentAt: earlier.sentAt,
	}
	switch s.action {
	case "disconnect an earlier wait":
		earlier.isObserved = true
		earlier.disconnect()
		return
	case "withdraw an earlier acquire":
		again.path += "?cancel=true"
	}
	p.begin(again)
}

// disconnectWaitsAfterLoss ends the waits without a key of the leases that have lost a lock. If a crash ended them, one
// could be granted first. At home, that grant ends the report of the loss, and so stays. In another group it is taken
// back, and the loss is still reported. R24 allows both.
func (p *lockProgram) disconnectWaitsAfterLoss() {
	// The last goes first, so that no disconnect leads to a grant for another of them.
	for _, r := range slices.Backward(p.requests) {
		if r.isOpen() && r.key == "" && r.lease.hasLoss {
			r.isObserved = true
			r.disconnect()
			time.Sleep(stepTime)
		}
	}
}

func (p *lockProgram) begin(r *programRequest) {
	ctx, cancel := context.WithCancel(p.cluster.t.Context())
	r.disconnect, r.done = cancel, make(chan struct{})
	if r.sentAt.IsZero() {
		r.sentAt = time.Now()
	}
	p.requests = append(p.requests, r)
	p.threads.Go(func() {
		defer close(r.done)
		r.status, r.fields = p.client.sendForFields(ctx, p.cluster.nodes[0], r.method, r.path, r.key, r.body)
		if r.status == 0 && r.key != "" { // the first node has crashed
			r.status, r.fields = p.client.sendForFields(ctx, p.cluster.nodes[1], r.method, r.path, r.key, r.body)
		}
	})
}

// observe sets observed.
func (p *lockProgram) observe() {
	p.observed = nil
	note := func(subject string, status int, fields map[string]any) {
		p.observed = append(p.observed, fmt.Sprintf("%s: %d %s", subject, status, p.describe(fields)))
	}
	for _, lock := range []string{"x", "y"} {
		status, view := p.send(http.MethodGet, p.lockPath(lock), nil)
		note("lock "+lock, status, view)
		if holders, _ := view["holders"].([]any); len(holders) > 0 {
			p.firstHolders[lock] = holders[0].(map[string]any)
		}
	}
	for i, r := range p.requests {
		switch {
		case r.isOpen():
			r.wasOpen = true
		case !r.isObserved:
			r.isObserved = true
			note(fmt.Sprint("response ", i), r.status, r.fields)
		}
	}
	for i, l := range p.leases {
		status, view := p.send(http.MethodGet, "/v1/leases/"+l.secret, nil)
		note(fmt.Sprint("lease", i), status, view)
		l.hasEnded = status == http.StatusNotFound
		if !l.isAbandoned && !l.hasEnded {
			status, renewal := p.send(http.MethodPost, "/v1/leases/"+l.secret+"/keepalive", nil)
			note(fmt.Sprint("keepalive of lease", i), status, renewal)
			l.hasLoss = renewal["lost"] != nil
		}
	}
}

func (p *lockProgram) describe(value any) string {
	switch v := value.(type) {
	case []any:
		var elements []string
		for _, element := range v {
			elements = append(elements, p.describe(element))
		}
		return "[" + strings.Join(elements, ", ") + "]"
	case map[string]any:
		var fields []string
		for _, name := range slices.Sorted(maps.Keys(v)) {
			if text, isCompared := p.describeField(name, v); isCompared {
				fields = append(fields, name+"="+text)
			}
		}
		return "{" + strings.Join(fields, " ") + "}"
	}
	return strings.NewReplacer(p.aliases...).Replace(fmt.Sprint(value))
}

func (p *lockProgram) describeField(name string, object map[string]any) (text string, isCompared bool) {
	_, isLeaseView := object["ttl"]
	_, isHolder := object["acquired_at"]
	switch value := object[name]; {
	case name == "index" || name == "last_token" || name == "request_id":
		return "", false // these count for the whole group or node
	case name == "detail":
		return "", false // programs use the code
	case (name == "expires_in_ms" || name == "heard_ms" || name == "ttl_ms") && isHolder && !isLeaseView:
		return "", false // only the home group knows when the lease of a holder was renewed
	case strings.HasSuffix(name, "_ms") || strings.HasSuffix(name, "_at"):
		return "some", true
	case name == "token" && value != 0.0:
		if _, isKnown := p.tokenAliases[value]; !isKnown {
			p.tokenAliases[value] = len(p.tokenAliases) + 1
		}
		return fmt.Sprint("#", p.tokenAliases[value]), true
	case name == "namespace" && value == p.home:
		return lockNamespace, true
	default:
		return p.describe(value), true
	}
}

// finish ends the leases, which ends the waits, and then the lock-delays.
func (p *lockProgram) finish() {
	for _, l := range p.leases {
		l.stopRenewals()
		if status, fields := p.send(http.MethodDelete, "/v1/leases/"+l.secret, nil); status != 200 && status != 404 {
			p.cluster.t.Errorf("revoke a lease: %d %v", status, fields)
		}
	}
	p.threads.Wait()
	for _, lock := range []string{"x", "y"} {
		open := requestBody{"reason": "test", "lock_delay": "0s"}
		if status, fields := p.send(http.MethodPost, p.lockPath(lock)+"/force-release", open); status != 200 {
			p.cluster.t.Errorf("open a lock: %d %v", status, fields)
		}
	}
}

// countOutcomes counts the responses of a finished program by their kind.
func (p *lockProgram) countOutcomes(counts map[string]int) {
	for _, r := range p.requests {
		isGrant := r.status == http.StatusOK && strings.HasSuffix(r.path, "/acquire")
		code, isProblem := r.fields["code"].(string)
		switch {
		case isGrant && r.wasOpen:
			counts["granted after a wait"]++
		case isGrant:
			counts["granted"]++
		case isProblem:
			counts[code]++
		}
	}
}
