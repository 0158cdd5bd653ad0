//go:build upgrade

package upgrade

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/client"
	"lockd/internal/testing/proc"
)

// namespaces are enough to have some in each group.
var namespaces = []string{"ns0", "ns1", "ns2", "ns3", "ns4", "ns5", "ns6", "ns7"}

// history is what clients have done to a cluster, and what they were told.
type history struct {
	leases       []string // secrets, also of leases that have ended
	keyed        []keyedRequest
	keyedChange  *keyedRequest
	accessTokens map[string]string // secrets by name
	// lastTokens has the greatest fencing token that clients have seen, by the path of the lock.
	lastTokens map[string]int64
	// delayedLock is the path of a lock that a lock-delay has closed after delayedSince.
	delayedLock  string
	delayedSince time.Time
	hasJobs      bool
}

// keyedRequest is a request with an idempotency key, and its response.
type keyedRequest struct {
	request  client.Request
	response proc.Response
	sent     time.Time
}

func newHistory() *history { return &history{lastTokens: map[string]int64{}} }

// writer adds to a history. The names of its locks and keys begin with prefix.
type writer struct {
	*cluster
	*history
	prefix string
}

// write adds locks and leases of every kind. It includes the requests whose rules differ between formats: a
// version that replays one of them by the wrong rules gets other holders, or other tokens for all later grants.
func (h *history) write(c *cluster, prefix string) {
	c.t.Helper()
	w := writer{c, h, prefix}
	w.writeModes()
	w.writeWideLease()
	w.writeRefusals()
	w.writeQueues()
	w.writeKeys()
	w.writeSuccessions()
}

func (w writer) path(namespace, lock string) string { return lockPath(namespace, w.prefix+lock) }

func (w writer) newLease(namespace string, body object) string {
	w.t.Helper()
	body["namespace"] = namespace
	if body["ttl"] == nil {
		body["ttl"] = "1h"
	}
	return w.note(w.must(post("/v1/leases", body))).StringField("lease")
}

func (w writer) acquire(namespace, lock string, body object) proc.Response {
	w.t.Helper()
	if body["lease"] == nil {
		body["ttl"] = "1h"
	}
	return w.note(w.must(post(w.path(namespace, lock)+"/acquire", body)))
}

func (w writer) acquireAll(lease string, locks []object) {
	w.t.Helper()
	w.note(w.must(post("/v1/multilock/acquire", object{"lease": lease, "locks": locks, "wait": "30s"})))
}

func (w writer) release(grant proc.Response) {
	w.t.Helper()
	path := lockPath(grant.StringField("namespace"), grant.StringField("lock"))
	w.must(post(path+"/release", object{"lease": grant.StringField("lease"), "token": grant.NumberField("token")}))
}

// note records the lease and the fencing tokens of a response.
func (h *history) note(response proc.Response) proc.Response {
	if secret := response.StringField("lease"); secret != "" {
		h.leases = append(h.leases, secret)
	}
	for _, grant := range append(objects(response.Body["grants"]), response.Body) {
		if lock, isGrant := grant["lock"].(string); isGrant {
			path := lockPath(grant["namespace"].(string), lock)
			h.lastTokens[path] = max(h.lastTokens[path], int64(grant["token"].(float64)))
		}
	}
	return response
}

func (w writer) writeModes() {
	w.acquire("ns0", "a/b ü", object{"owner": "alice", "metadata": object{"host": "h1", "note": "<ü>"}})
	for i := range 3 {
		w.acquire("ns1", "shared", object{"mode": "shared", "owner": fmt.Sprint("reader ", i)})
		w.acquire("ns2", "permits", object{"mode": "permit", "permits": i + 1, "limit": 7})
	}
	w.newLease("ns3", object{"owner": "idle", "ttl": "90m", "metadata": object{"holds": "nothing"}})
	w.note(w.must(post("/v1/multilock/acquire", object{"ttl": "1h", "locks": multiLock(namespaces, w.prefix+"multi")})))
}

// writeWideLease writes a lease with locks in all groups.
func (w writer) writeWideLease() {
	lease := w.newLease("ns3", object{"owner": "wide", "metadata": object{"m": "1"}})
	for _, namespace := range namespaces {
		// From format 4 on, the lease stays known in the namespace, and its next acquire needs no transaction.
		w.release(w.acquire(namespace, "wide", object{"lease": lease}))
		w.acquire(namespace, "wide", object{"lease": lease})
	}
	// Formats 1 to 3 each treat a multi-lock over locks that the lease holds in their own way.
	w.acquireAll(lease, multiLock(namespaces, w.prefix+"wide"))
	w.acquireAll(lease, append(multiLock(namespaces[:4], w.prefix+"wide"), multiLock(namespaces[4:], w.prefix+"more")...))
	for _, namespace := range namespaces[2:6] {
		// Format 1 ignores the new owner, formats 2 to 5 refuse it, and later ones store it.
		repeat := object{"lease": lease, "owner": "another", "metadata": object{"m": "2"}}
		if r := w.send(post(w.path(namespace, "wide")+"/acquire", repeat)); r.StatusCode != 200 {
			r.RequireStatus(w.t, 409)
		}
		// From format 3 on, the lease records the loss.
		w.acquire(namespace, "forced", object{"lease": lease})
		force := object{"reason": "test"}
		if w.must(get("/v1/cluster")).NumberField("format") > v0110.format {
			force["lock_delay"] = "0s" // or the lock would wait for its holder
		}
		w.must(post(w.path(namespace, "forced")+"/force-release", force))
		w.acquire(namespace, "forced", object{"owner": "heir"})
	}
	ended := w.newLease("ns4", object{})
	w.acquireAll(ended, multiLock(namespaces, w.prefix+"ended"))
	w.must(remove("/v1/leases/" + ended))
}

// writeRefusals writes refused multi-locks. They take numbers from the counters of tokens, except in format 1.
func (w writer) writeRefusals() {
	for _, busy := range namespaces[:4] {
		locks := append(multiLock(namespaces, w.prefix+"free"), object{"namespace": busy, "lock": w.prefix + "multi"})
		w.send(post("/v1/multilock/acquire", object{"locks": locks})).RequireStatus(w.t, 409)
	}
}

// enqueue sends a request that waits for the lock at path. result waits for its response, and cancel disconnects.
func (w writer) enqueue(path string, r client.Request) (result func() proc.Response, cancel func()) {
	w.t.Helper()
	length := w.must(get(path)).NumberField("queue_length")
	ctx, cancel := context.WithCancel(w.t.Context())
	var response proc.Response
	var sending sync.WaitGroup
	url := w.running()[0].URL
	sending.Go(func() { response = proc.SendAs(ctx, w.adminToken, url, r) })
	w.t.Cleanup(sending.Wait)
	w.awaitQueue(path, length+1)
	return func() proc.Response { sending.Wait(); return response }, cancel
}

func (w writer) awaitQueue(path string, length int64) {
	w.t.Helper()
	proc.Eventually(w.t, patience, fmt.Sprint(length, " requests wait for ", path), func() bool {
		return w.must(get(path)).NumberField("queue_length") == length
	})
}

// writeQueues writes waits that time out, are cancelled, are granted, and still last when the cluster stops.
func (w writer) writeQueues() {
	path := w.path("ns5", "queue")
	wait := func(home, mode string) client.Request {
		return post(path+"/acquire", object{"lease": w.newLease(home, object{"owner": home}), "mode": mode, "wait": "10m"})
	}
	first := w.acquire("ns5", "queue", object{})
	w.send(post(path+"/acquire", object{"wait": "20ms"})).RequireStatus(w.t, 409)
	w.awaitQueue(path, 0)
	_, disconnect := w.enqueue(path, wait("ns0", "exclusive"))
	disconnect()
	w.awaitQueue(path, 0)

	local, _ := w.enqueue(path, wait("ns5", "shared"))
	remote, _ := w.enqueue(path, wait("ns1", "shared"))
	w.release(first)
	w.note(local().RequireStatus(w.t, 200))
	w.note(remote().RequireStatus(w.t, 200))

	blocker := w.acquire("ns6", "pair", object{})
	locks := multiLock(namespaces[5:], w.prefix+"pair")
	pair, _ := w.enqueue(w.path("ns6", "pair"),
		post("/v1/multilock/acquire", object{"lease": w.newLease("ns2", object{}), "locks": locks, "wait": "10m"}))
	w.release(blocker)
	w.note(pair().RequireStatus(w.t, 200))

	w.enqueue(path, wait("ns5", "exclusive"))
	w.enqueue(path, wait("ns7", "exclusive"))
}

// writeKeys sends each kind of request with an idempotency key.
func (w writer) writeKeys() {
	send := func(r client.Request) {
		r.IdempotencyKey = fmt.Sprint(w.prefix, "key-", len(w.keyed))
		sent := time.Now()
		w.keyed = append(w.keyed, keyedRequest{r, w.note(w.must(r)), sent})
	}
	// These would succeed a second time with another lease, if their keys were forgotten.
	send(post(w.path("ns7", "keyed/ü")+"/acquire", object{"ttl": "1h", "mode": "permit", "limit": 5}))
	send(post("/v1/leases", object{"namespace": "ns6", "ttl": "1h"}))
	send(post("/v1/multilock/acquire", object{"ttl": "1h", "locks": multiLock(namespaces, w.prefix+"keyed")}))
	// This one would release the second grant.
	lease := w.newLease("ns4", object{})
	w.acquire("ns4", "again", object{"lease": lease})
	send(post(w.path("ns4", "again")+"/release", object{"lease": lease}))
	w.acquire("ns4", "again", object{"lease": lease})
}

// writeSuccessions passes a lock in each namespace from alice to bob. If a replay gives alice another token, her
// release fails, and the lock goes back to her.
func (w writer) writeSuccessions() {
	for _, namespace := range namespaces {
		w.release(w.acquire(namespace, "passed", object{"owner": "alice"}))
		w.acquire(namespace, "passed", object{"owner": "bob"})
	}
}

// writeJobsAndLongLeases writes what came with v0.7.0: in each namespace a monitored job, which has succeeded or
// failed, and a lock of a long lease.
func (w writer) writeJobsAndLongLeases() {
	w.hasJobs = true
	long := w.newLease("ns0", object{"owner": "freeze", "ttl": "14d"})
	for i, namespace := range namespaces {
		run := w.acquire(namespace, "job", object{"metadata": object{"overdue_after": "26h"}})
		w.must(post(w.path(namespace, "job")+"/release", object{"lease": run.StringField("lease"), "exit_status": i % 2}))
		w.acquire(namespace, "frozen", object{"lease": long})
	}
}

// moveNamespaces adds a group and removes another one.
func (h *history) moveNamespaces(c *cluster) {
	c.t.Helper()
	add := post("/v1/cluster/groups", object{"add": 1})
	add.IdempotencyKey = "add-group"
	h.keyedChange = &keyedRequest{request: add, response: proc.Response{Body: object{"change": c.change(add)}}}
	c.change(remove("/v1/cluster/groups/2"))
	// The list of groups can lag behind the change.
	proc.Eventually(c.t, patience, "group 2 is no longer listed", func() bool { return !slices.Contains(c.groups(), 2) })
}

// lockDelay is the longest lock-delay that a lease can have.
const lockDelay = time.Minute

// writeLockDelay lets a lease with a lock-delay expire.
func (h *history) writeLockDelay(c *cluster) {
	c.t.Helper()
	w := writer{cluster: c, history: h}
	h.delayedLock, h.delayedSince = w.path("ns6", "delayed"), time.Now()
	proc.Eventually(c.t, patience, "a short lease gets a lock before it expires", func() bool {
		lease := w.newLease("ns6", object{"ttl": "1s", "lock_delay": lockDelay.String()})
		return c.send(post(h.delayedLock+"/acquire", object{"lease": lease})).StatusCode == 200
	})
	proc.Eventually(c.t, patience, "the lock-delay begins", func() bool {
		return c.must(get(h.delayedLock)).NumberField("closed_for_ms") > 0
	})
}

// writeAccess creates two access tokens, revokes one of them, and gives rules to a name.
func (h *history) writeAccess(c *cluster) {
	c.t.Helper()
	h.accessTokens = map[string]string{}
	for _, name := range []string{"kept", "revoked"} {
		token := c.must(post("/v1/access/tokens", object{"name": name, "rules": []string{"read:ns0", "lock:ns1/x*"}}))
		h.accessTokens[name] = token.StringField("token")
		if name == "revoked" {
			c.must(remove("/v1/access/tokens/" + token.StringField("id")))
		}
	}
	c.must(client.Request{Method: "PUT", Path: "/v1/access/grants/anyone", Body: object{"rules": []string{"read:ns2"}}})
}

// snapshotArgs make a node take snapshots as early as possible.
var snapshotArgs = []string{"--snapshot-after", "1MiB"}

// forceSnapshots fills the log of each data group until every node has a new snapshot of it. The nodes need
// snapshotArgs.
func forceSnapshots(c *cluster) {
	c.t.Helper()
	for group, namespace := range c.namespaceOfEachGroup() {
		var locks []object
		for i := range 60 {
			locks = append(locks, object{"namespace": namespace, "lock": fmt.Sprintf("%0500d", i)})
		}
		before := map[*proc.Node]string{}
		for _, n := range c.running() {
			before[n] = snapshotFiles(c, n, group)
		}
		for _, n := range c.running() {
			proc.Eventually(c.t, patience, fmt.Sprint(n.Name, " has a snapshot of group ", group), func() bool {
				grant := c.must(post("/v1/multilock/acquire", object{"locks": locks}))
				c.must(remove("/v1/leases/" + grant.StringField("lease")))
				return snapshotFiles(c, n, group) != before[n]
			})
		}
	}
}

// snapshotFiles returns the names of a node's snapshots of a group.
func snapshotFiles(c *cluster, n *proc.Node, group int64) string {
	c.t.Helper()
	names, err := filepath.Glob(filepath.Join(n.DataDir, "snapshots", fmt.Sprintf("%016x-*.snap", group)))
	if err != nil {
		c.t.Fatal(err)
	}
	return strings.Join(names, " ")
}
