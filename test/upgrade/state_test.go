//go:build upgrade

package upgrade

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// state describes each lock, lease and access token in the fields that all versions have, and any monitored jobs.
// Its keys are paths.
type state map[string]string

// describe returns the named fields of an object as text.
func describe(o object, fields ...string) string {
	var values []string
	for _, field := range fields {
		value, err := json.Marshal(o[field])
		if err != nil {
			panic(err) // it was decoded from JSON
		}
		values = append(values, field+"="+string(value))
	}
	return strings.Join(values, " ")
}

// describeAll describes the objects of an array, whatever their order.
func describeAll(array any, fields ...string) string {
	var all []string
	for _, o := range objects(array) {
		all = append(all, describe(o, fields...))
	}
	slices.Sort(all)
	return "[" + strings.Join(all, "; ") + "]"
}

// readState returns the state as a node has it. Locks are read from its own replicas.
func (h *history) readState(c *cluster, n *proc.Node) state {
	c.t.Helper()
	read := func(path string) object { return c.sendTo(n, get(path)).RequireStatus(c.t, 200).Body }
	s := state{}
	for path := range h.lastTokens {
		lock := read(path + "?consistency=stale")
		s[path] = describe(lock, "held", "limit") + " " +
			describeAll(lock["holders"], "lease_id", "owner", "mode", "permits", "token", "acquired_at", "metadata")
	}
	// The lists reveal locks and leases that should not exist.
	for _, namespace := range namespaces {
		for _, lock := range objects(read("/v1/namespaces/" + namespace + "/locks?limit=1000")["locks"]) {
			if lock["held"] == true {
				s[lockPath(namespace, lock["lock"].(string))] += " listed"
			}
		}
		path := "/v1/leases?limit=1000&namespace=" + namespace
		s[path] = describeAll(read(path)["leases"], "lease_id", "owner", "ttl")
	}
	for _, secret := range slices.Compact(slices.Sorted(slices.Values(h.leases))) {
		path := "/v1/leases/" + secret
		lease := c.sendTo(n, get(path))
		s[path] = fmt.Sprint(lease.StatusCode, " ",
			describe(lease.Body, "lease_id", "namespace", "owner", "ttl", "lock_delay", "metadata"), " ",
			describeAll(lease.Body["locks"], "namespace", "lock", "mode", "token"))
	}
	if h.hasJobs {
		const path = "/v1/jobs?monitored=true"
		s[path] = describeAll(read(path)["jobs"],
			"namespace", "lock", "state", "overdue_after", "last_run", "last_success_at", "recent_runs")
	}
	if c.isSecured {
		policy := read("/v1/access")
		s["/v1/access"] = describe(policy, "secured") + describeAll(policy["grants"], "name", "rules")
		for _, token := range objects(policy["tokens"]) {
			path, text := "/v1/access", describe(token, "id", "name", "rules", "expires_at", "made_by")
			if slices.Contains(token["rules"].([]any), "admin") {
				path = adminTokens
			}
			if token["made_by"] == "lockd restore" {
				text = tokenOfRestore
			}
			s[path] += text
		}
	}
	return s
}

const (
	// adminTokens is the entry of a state that has the admin tokens.
	adminTokens = "/v1/access, admin tokens"
	// tokenOfRestore stands for a token whose id and expiry no earlier state can know.
	tokenOfRestore = "(made by the restore)"
)

// afterRestore returns the state that a restore must produce: the same, but with one new admin token.
func (s state) afterRestore() state {
	restored := maps.Clone(s)
	if s[adminTokens] != "" {
		restored[adminTokens] = tokenOfRestore
	}
	return restored
}

// differences returns a line for each path at which two states differ.
func (s state) differences(want state) (lines []string) {
	paths := slices.AppendSeq(slices.Collect(maps.Keys(s)), maps.Keys(want))
	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		if s[path] != want[path] {
			lines = append(lines, fmt.Sprintf("%s\n     got %s\n    want %s", path, s[path], want[path]))
		}
	}
	return lines
}

// acknowledged returns the state that clients can rely on. All replicas have it when it returns.
func (h *history) acknowledged(c *cluster) state {
	c.t.Helper()
	// A linearizable read at a node does not make its own replica current, so compare it with the leader's.
	for path := range h.lastTokens {
		proc.Eventually(c.t, patience, "a replica catches up at "+path, func() bool {
			stale, current := c.must(get(path+"?consistency=stale")), c.must(get(path))
			return describeAll(stale.Body["holders"], "token") == describeAll(current.Body["holders"], "token")
		})
	}
	want := h.readState(c, c.running()[0])
	h.requireState(c, want)
	return want
}

// requireState waits until every running node has a state. A replica may lag, but it never loses a difference
// that a wrong replay has made.
func (h *history) requireState(c *cluster, want state) {
	c.t.Helper()
	for _, n := range c.running() {
		deadline := time.Now().Add(patience)
		for {
			differences := h.readState(c, n).differences(want)
			if len(differences) == 0 {
				break
			}
			if time.Now().After(deadline) {
				c.t.Fatalf("%s differs at %d of %d paths:\n%s", n.Name, len(differences), len(want),
					strings.Join(differences[:min(len(differences), 8)], "\n"))
			}
			time.Sleep(100 * time.Millisecond) // polling interval
		}
	}
}

// requireWhole checks that a cluster has everything that the history has stored, and that clients can continue
// with it. It ends all leases.
func (h *history) requireWhole(c *cluster, want state) {
	c.t.Helper()
	h.requireLockDelay(c)
	h.requireKeys(c)
	h.requireState(c, want) // after the retries, which must change nothing
	h.requireAccess(c)
	h.requireGreaterTokens(c, want)
}

func (h *history) requireLockDelay(c *cluster) {
	c.t.Helper()
	if h.delayedLock == "" {
		return
	}
	response := c.send(post(h.delayedLock+"/acquire", object{}))
	if response.StatusCode == 200 && time.Since(h.delayedSince) >= lockDelay {
		c.must(remove("/v1/leases/" + response.StringField("lease"))) // the machine is so slow that the delay is over
		return
	}
	response.RequireStatus(c.t, 409)
}

// maxKeyAge leaves a retry half a minute to arrive within the two minutes for which lockd remembers a key. Older
// keys are not checked, except in the soak, which has a quiet machine.
const maxKeyAge = 90 * time.Second

// requireKeys retries each request with an idempotency key.
func (h *history) requireKeys(c *cluster) {
	c.t.Helper()
	outcome := func(r proc.Response) string {
		return fmt.Sprint(r.StatusCode, " ", describe(r.Body, "lease_id", "token", "released"), " ",
			describeAll(r.Body["grants"], "namespace", "lock", "token"))
	}
	for _, k := range h.keyed {
		if time.Since(k.sent) > maxKeyAge && !soak.Enabled() {
			c.t.Logf("the machine is so slow that the key %s may have expired", k.request.IdempotencyKey)
			continue
		}
		if got, want := outcome(c.send(k.request)), outcome(k.response); got != want {
			c.t.Errorf("retry of %s with its key:\n got %s\nwant %s", k.request.Path, got, want)
		}
	}
}

// requireKeyOfChange retries the change of the cluster. A restored cluster has no earlier changes.
func (h *history) requireKeyOfChange(c *cluster) {
	c.t.Helper()
	k := h.keyedChange
	if got, want := c.must(k.request).StringField("change"), k.response.StringField("change"); got != want {
		c.t.Errorf("retry of change %s with its key made change %s", want, got)
	}
}

func (h *history) requireAccess(c *cluster) {
	c.t.Helper()
	if !c.isSecured {
		return
	}
	for _, test := range []struct {
		token, namespace string
		want             int
	}{
		{"kept", "ns0", 200}, {"kept", "ns3", 403}, {"revoked", "ns0", 401}, {"", "ns2", 200}, {"", "ns0", 401},
	} {
		r := client.Request{Method: "GET", Path: lockPath(test.namespace, "x")}
		if got := proc.SendAs(c.t.Context(), h.accessTokens[test.token], c.Nodes[0].URL, r); got.StatusCode != test.want {
			c.t.Errorf("token %q reads %s: %d %v, want %d", test.token, test.namespace, got.StatusCode, got.Body, test.want)
		}
	}
}

// requireGreaterTokens renews and ends each lease with its secret. Then all locks must be granted again, with
// greater tokens than ever before.
func (h *history) requireGreaterTokens(c *cluster, s state) {
	c.t.Helper()
	for path, lease := range s {
		if strings.HasPrefix(path, "/v1/leases/") && strings.HasPrefix(lease, "200 ") {
			c.must(post(path+"/keepalive", nil))
			c.must(remove(path))
		}
	}
	for path, last := range h.lastTokens {
		if token := c.must(post(path+"/acquire", object{"wait": "30s"})).NumberField("token"); token <= last {
			c.t.Errorf("%s: token %d after %d", path, token, last)
		}
	}
}
