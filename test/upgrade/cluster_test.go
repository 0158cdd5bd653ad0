//go:build upgrade

package upgrade

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/client"
	"lockd/internal/testing/proc"
)

// patience only guards against hanging.
const patience = time.Minute

type object = map[string]any

// cluster is a cluster whose nodes can run any version.
type cluster struct {
	*proc.Cluster
	t          *testing.T
	isSecured  bool
	adminToken string // of a secured cluster, once it has started
}

// newCluster prepares a cluster without starting it. args are additional arguments of every node.
func newCluster(t *testing.T, size int, args ...string) *cluster {
	c := &cluster{t: t, isSecured: slices.Contains(args, "--secure")}
	c.Cluster = proc.NewCluster(t, proc.Options{NodeCount: size, NodeArgs: args})
	if c.isSecured {
		for _, n := range c.Nodes {
			n.URL = strings.Replace(n.URL, "http:", "https:", 1)
		}
	}
	return c
}

// start starts nodes with a binary, and waits until all of them are ready.
func (c *cluster) start(binary string, nodes ...*proc.Node) {
	c.t.Helper()
	for _, n := range nodes {
		n.SetBinary(binary)
		n.Start()
	}
	for _, n := range nodes {
		n.AwaitReady(patience)
	}
	if c.isSecured && c.adminToken == "" {
		token, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "admin.token"))
		if err != nil {
			c.t.Fatal(err)
		}
		c.adminToken = strings.TrimSpace(string(token))
	}
}

// stop sends nodes a signal at the same time, and waits until they have exited.
func (c *cluster) stop(signal syscall.Signal, nodes ...*proc.Node) {
	c.t.Helper()
	for _, n := range nodes {
		n.Signal(signal)
	}
	for _, n := range nodes {
		if code := n.AwaitExit(patience); code != 0 && signal != syscall.SIGKILL {
			c.t.Fatalf("%s: exit code %d", n.Name, code)
		}
	}
}

// restart stops one node and starts it with a binary, as the manual describes for a rolling upgrade.
func (c *cluster) restart(binary string, n *proc.Node) {
	c.t.Helper()
	c.stop(syscall.SIGTERM, n)
	c.start(binary, n)
}

// running returns the nodes that have a process.
func (c *cluster) running() []*proc.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool { return !n.IsRunning() })
}

// sendTo sends a request as the administrator. It retries while the request is certainly not done, and
// reads also while they fail.
func (c *cluster) sendTo(n *proc.Node, r client.Request) (response proc.Response) {
	c.t.Helper()
	r.Method = cmp.Or(r.Method, "GET")
	isRepeatable := r.Method == "GET" || r.IdempotencyKey != ""
	proc.Eventually(c.t, patience, fmt.Sprint(n.Name, " responds to ", r.Method, " ", r.Path), func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), patience)
		defer cancel()
		response = proc.SendAs(ctx, c.adminToken, n.URL, r)
		return response.StatusCode != 503 && !(response.StatusCode == 504 && isRepeatable)
	})
	return response
}

// send sends a request to the first node that runs.
func (c *cluster) send(r client.Request) proc.Response {
	c.t.Helper()
	return c.sendTo(c.running()[0], r)
}

// must sends a request that has to succeed.
func (c *cluster) must(r client.Request) proc.Response {
	c.t.Helper()
	response := c.send(r)
	if response.StatusCode/100 != 2 {
		c.t.Fatalf("%s %s: %d %v %v", r.Method, r.Path, response.StatusCode, response.Body, response.Err)
	}
	return response
}

func get(path string) client.Request { return client.Request{Method: "GET", Path: path} }

func post(path string, body any) client.Request {
	return client.Request{Method: "POST", Path: path, Body: body}
}

func remove(path string) client.Request { return client.Request{Method: "DELETE", Path: path} }

func lockPath(namespace, lock string) string {
	return "/v1/namespaces/" + namespace + "/locks/" + url.PathEscape(lock)
}

// multiLock returns the locks of a multi-lock: one of the same name in each namespace.
func multiLock(namespaces []string, lock string) (locks []object) {
	for _, namespace := range namespaces {
		locks = append(locks, object{"namespace": namespace, "lock": lock})
	}
	return locks
}

// objects returns the elements of a JSON array of objects.
func objects(array any) (elements []object) {
	list, _ := array.([]any) // nil if the field is absent
	for _, element := range list {
		elements = append(elements, element.(object))
	}
	return elements
}

// change requests a change of the cluster, waits until it is done, and returns its id.
func (c *cluster) change(r client.Request) string {
	c.t.Helper()
	id := c.must(r).StringField("change")
	proc.Eventually(c.t, patience, r.Method+" "+r.Path+" is done", func() bool {
		return c.must(get("/v1/cluster/changes/"+id)).StringField("state") == "done"
	})
	return id
}

func (c *cluster) format(n *proc.Node) int64 {
	c.t.Helper()
	return c.sendTo(n, get("/v1/cluster")).RequireStatus(c.t, 200).NumberField("format")
}

// awaitFormat waits until all running nodes report a format.
func (c *cluster) awaitFormat(format int64) {
	c.t.Helper()
	for _, n := range c.running() {
		proc.Eventually(c.t, patience, fmt.Sprint(n.Name, " has format ", format), func() bool {
			return c.format(n) == format
		})
	}
}

// backup returns the path of a backup that binary has taken.
func (c *cluster) backup(binary string) string {
	c.t.Helper()
	n, path := c.running()[0], filepath.Join(c.t.TempDir(), "backup.zip")
	env := append(os.Environ(), "LOCKD_ADDR="+n.URL)
	if c.isSecured {
		env = append(env, "LOCKD_TOKEN="+c.adminToken, "LOCKD_CACERT="+filepath.Join(n.DataDir, "ca.pem"))
	}
	proc.Eventually(c.t, patience, "a backup is complete", func() bool {
		cmd := exec.Command(binary, "cluster", "backup", path)
		cmd.Env = env
		output, err := cmd.CombinedOutput()
		if err == nil {
			return true
		}
		// Earlier releases give up if a leader changes, which their own balancing can cause. Their messages differ,
		// so any failure of theirs is retried.
		if binary == proc.BuildBinary(c.t) {
			c.t.Fatalf("%s: %v\n%s", cmd, err, output)
		}
		c.t.Logf("%s: %s", cmd, output)
		return false
	})
	return path
}

// restore runs lockd restore of the current version with the flags in source, and starts the new cluster.
func (c *cluster) restore(t *testing.T, source ...string) *cluster {
	t.Helper()
	var args []string
	if c.isSecured {
		args = append(args, "--secure")
	}
	restored := newCluster(t, 1, args...)
	restore := []string{"restore", "--keep-leases"} // the tests use them to show that the data is whole
	cmd := exec.Command(proc.BuildBinary(t), slices.Concat(restore, source, restored.Nodes[0].Args[1:])...)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
	restored.start(proc.BuildBinary(t), restored.Nodes...)
	return restored
}

// groups returns the ids of all groups, in order.
func (c *cluster) groups() (ids []int64) {
	c.t.Helper()
	for _, group := range objects(c.must(get("/v1/cluster")).Body["groups"]) {
		ids = append(ids, int64(group["id"].(float64)))
	}
	slices.Sort(ids)
	return ids
}

// namespaceOfEachGroup returns a namespace for each data group, by its id.
func (c *cluster) namespaceOfEachGroup() map[int64]string {
	c.t.Helper()
	found, dataGroups := map[int64]string{}, len(c.groups())-1
	tried := 0
	proc.Eventually(c.t, patience, "each group has a namespace", func() bool {
		namespace := fmt.Sprint("filler-", tried)
		tried++
		found[c.must(get("/v1/cluster/ring?namespace="+namespace)).NumberField("group")] = namespace
		return len(found) == dataGroups
	})
	return found
}
