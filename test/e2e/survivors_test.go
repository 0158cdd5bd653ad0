//go:build slow

package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// restoreSurvivors restores a cluster from the data directories of killed nodes, and starts
// its first node. The directories must stay as they are.
func restoreSurvivors(t *testing.T, nodes []*proc.Node, args ...string) (url, output string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "restored")
	command := []string{
		"restore", "--from-data-dir", nodes[0].DataDir, "--data-dir", dir, "--name", "n1", "--groups", "8",
	}
	args = append(command, args...)
	before := fileSums(t, nodes[0].DataDir)
	for _, n := range nodes[1:] {
		args = append(args, "--from-data-dir", n.DataDir)
		maps.Copy(before, fileSums(t, n.DataDir))
	}
	output = lockd(t, args...)
	for _, n := range nodes {
		for path, sum := range fileSums(t, n.DataDir) {
			if before[path] != sum {
				t.Errorf("the restore has changed %s", path)
			}
			delete(before, path)
		}
	}
	if len(before) > 0 {
		t.Errorf("the restore has deleted %v", before)
	}
	return proc.StartCluster(t, proc.Options{NodeCount: 1, DataDir: func(int) string { return dir }}).Nodes[0].URL, output
}

func fileSums(t *testing.T, dir string) map[string]string {
	sums := map[string]string{}
	if err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = fmt.Sprintf("%x", sha256.Sum256(content))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return sums
}

// All nodes are killed under load, and one disk is lost. The two others have every
// acknowledged grant (S4), and later tokens are greater (S2).
func TestRestoreFromAMajorityOfDirectories(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	l := startLoad(t, c, 8)
	l.awaitProgress(soak.Size(150, 500))
	killTogether(c.Nodes)
	url, output := restoreSurvivors(t, c.Nodes[1:], "--closed-for", "2s", "--keep-leases")
	if strings.Contains(output, "directories of a majority are missing") {
		t.Errorf("the output is\n%s", output)
	}
	l.stop(url)
	refused := proc.PostJSON(url, acquirePath("new", "lock"), m{"ttl": "1s"})
	if refused.StatusCode != 200 && (refused.StatusCode != 503 || refused.ProblemCode != "unavailable") {
		t.Errorf("an acquire at the start gets %d %s", refused.StatusCode, refused.ProblemCode)
	}
	proc.Eventually(t, proc.Patience, "a grant", func() bool {
		return proc.PostJSON(url, acquirePath("new", "lock"), m{"ttl": "1s"}).StatusCode == 200
	})
	for lock, token := range l.tokens {
		namespace, name, _ := strings.Cut(lock, "/")
		if a := proc.PostJSON(url, acquirePath(namespace, name), m{}); a.StatusCode != 409 && a.RequireStatus(t, 200).NumberField("token") <= token {
			t.Errorf("S2: %s: token %d after %d", lock, a.NumberField("token"), token)
		}
	}
}

// Two of three nodes grant a lock that the third one never hears of, and their disks are lost.
// The cluster that is restored from the third one grants the lock again, but not before the
// lease of the lost grant has ended (S1), and with a greater token (S2).
// Covers R26.
func TestRestoreFromADirectoryWithoutTheLastGrant(t *testing.T) {
	parallelUnlessTimed(t)
	const ttl = 4 * time.Second
	c := proc.StartCluster(t, proc.Options{})
	known := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "known"), m{"ttl": "10m"}).RequireStatus(t, 200)
	var unheard proc.Response
	proc.Eventually(t, proc.Patience, "the survivor knows the first lock", func() bool {
		return len(holders(proc.GetJSON(c.Nodes[0].URL, lockPath("jobs", "known")+"?consistency=stale"))) == 1
	})
	c.Nodes[0].Pause()
	proc.Eventually(t, proc.Patience, "a grant by the others", func() bool {
		unheard = proc.PostJSON(c.Nodes[1].URL, acquirePath("jobs", "unheard"), m{"ttl": ttl.String()})
		return unheard.StatusCode == 200
	})
	heldUntil := time.Now().Add(ttl)
	killTogether(c.Nodes)
	url, output := restoreSurvivors(t, c.Nodes[:1], "--closed-for", ttl.String())
	if !strings.Contains(output, "No lock is granted for the first 4s") {
		t.Errorf("the output is\n%s", output)
	}
	// The lease could have got a lock of which the survivor knows nothing. Its holder must notice.
	proc.PostJSON(url, "/v1/leases/"+known.StringField("lease")+"/keepalive", nil).RequireStatus(t, 404)
	var again proc.Response
	proc.Eventually(t, promised(4*ttl), "the lock is granted again", func() bool {
		again = proc.PostJSON(url, acquirePath("jobs", "unheard"), m{"ttl": ttl.String()})
		return again.StatusCode == 200
	})
	if time.Now().Before(heldUntil) {
		t.Errorf("S1: granted %v before the first lease had to end", time.Until(heldUntil))
	}
	if again.NumberField("token") <= unheard.NumberField("token") {
		t.Errorf("S2: token %d after %d", again.NumberField("token"), unheard.NumberField("token"))
	}
}

// Two of five nodes are lost, and with them the majority of some data groups. These are reset. A
// lock that such a group had granted is granted again, but not before its lease has ended (S1),
// and with a greater token (S2). So is a lock of another group whose lease was in a lost one (R26).
func TestResetOfALostGroup(t *testing.T) {
	parallelUnlessTimed(t)
	const ttl, closedFor = shortTTL, shortTTL + time.Second
	c := proc.StartCluster(t, proc.Options{NodeCount: 5, NodeArgs: []string{"--groups", "6"}})
	lostNodes, lostGroups := nodesOfOneGroup(t, c)
	up := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool { return slices.Contains(lostNodes, n.Name) })
	url := up[0].URL
	inLost, elsewhere := "", ""
	for i := 0; inLost == "" || elsewhere == ""; i++ {
		namespace := fmt.Sprint("jobs-", i)
		group := proc.GetJSON(url, "/v1/cluster/ring?namespace="+namespace).RequireStatus(t, 200).NumberField("group")
		if slices.Contains(lostGroups, group) {
			inLost = namespace
		} else {
			elsewhere = namespace
		}
	}
	acquire := func(lease, namespace, lock string) proc.Response {
		return proc.PostJSON(url, acquirePath(namespace, lock), m{"lease": lease})
	}
	lease := func(home string, ttl time.Duration) string {
		return proc.PostJSON(url, "/v1/leases", m{"namespace": home, "ttl": ttl.String()}).RequireStatus(t, 201).StringField("lease")
	}
	homeLost, lockLost, healthy := lease(inLost, ttl), lease(elsewhere, ttl), lease(elsewhere, 10*time.Minute)
	tokens := map[string]int64{
		inLost + "/own":       acquire(homeLost, inLost, "own").RequireStatus(t, 200).NumberField("token"),
		elsewhere + "/remote": acquire(homeLost, elsewhere, "remote").RequireStatus(t, 200).NumberField("token"),
		inLost + "/remote":    acquire(lockLost, inLost, "remote").RequireStatus(t, 200).NumberField("token"),
		elsewhere + "/own":    acquire(lockLost, elsewhere, "own").RequireStatus(t, 200).NumberField("token"),
	}
	acquire(healthy, elsewhere, "healthy").RequireStatus(t, 200)
	reset := func(group int64) []string {
		return []string{
			"cluster", "groups", "reset", fmt.Sprint(group), "--lost", strings.Join(lostNodes, ","),
			"--accept-data-loss", "--addr", url, "--closed-for", closedFor.String(),
		}
	}
	if out, err := exec.Command(proc.BuildBinary(t), reset(lostGroups[0])...).CombinedOutput(); err == nil || !strings.Contains(string(out), " is up") {
		t.Fatalf("a healthy group was reset: %v, %s", err, out)
	}
	renewed := time.Now()
	proc.PostJSON(url, "/v1/leases/"+lockLost+"/keepalive", nil).RequireStatus(t, 200)
	proc.PostJSON(url, "/v1/leases/"+homeLost+"/keepalive", nil).RequireStatus(t, 200)
	killTogether(slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool { return slices.Contains(up, n) }))
	for _, group := range lostGroups {
		t.Log(lockd(t, reset(group)...))
	}
	over := make(map[string]bool)
	proc.Eventually(t, proc.Patience, "all locks are granted again", func() bool {
		proc.PostJSON(url, "/v1/leases/"+healthy+"/keepalive", nil).RequireStatus(t, 200)
		for lock, token := range tokens {
			namespace, name, _ := strings.Cut(lock, "/")
			if over[lock] {
				continue
			}
			a := proc.PostJSON(url, acquirePath(namespace, name), m{"ttl": "60s"})
			if a.StatusCode != 200 {
				continue
			}
			over[lock] = true
			if time.Now().Before(renewed.Add(ttl)) {
				t.Errorf("S1: %s is granted %v before its lease had to end", lock, time.Until(renewed.Add(ttl)))
			}
			if a.NumberField("token") <= token {
				t.Errorf("S2: %s: token %d after %d", lock, a.NumberField("token"), token)
			}
		}
		return len(over) == len(tokens)
	})
	for _, id := range []string{homeLost, lockLost} {
		proc.PostJSON(url, "/v1/leases/"+id+"/keepalive", nil).RequireStatus(t, 404)
	}
	proc.Eventually(t, proc.Patience, "the lost nodes are removed", func() bool {
		return len(proc.GetJSON(url, "/v1/cluster").Body["nodes"].([]any)) == len(up)
	})
}

// No node that is up has a replica of the lost group. A reset that names another node as lost is
// refused all the same: the one that has the group may only be cut off, and go on granting (S1).
func TestResetOfAGroupThatNoOtherNodeKnows(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{NodeCount: 5, NodeArgs: []string{"--groups", "5", "--replicas", "1"}})
	url, other, only := c.Nodes[0].URL, c.Nodes[3], c.Nodes[4]
	group := ""
	for _, g := range proc.GetJSON(url, "/v1/cluster").RequireStatus(t, 200).Body["groups"].([]any) {
		if voters := g.(m)["replicas"].([]any); len(voters) == 1 && voters[0] == only.Name {
			group = fmt.Sprint(g.(m)["id"])
		}
	}
	if group == "" {
		t.Fatalf("%s has no group", only.Name)
	}
	killTogether([]*proc.Node{other, only})
	reset := func(lost string) (string, error) {
		out, err := exec.Command(proc.BuildBinary(t), "cluster", "groups", "reset", group, "--lost", lost, "--accept-data-loss", "--addr", url).CombinedOutput()
		return string(out), err
	}
	if out, err := reset(other.Name); err == nil || !strings.Contains(out, "it has a majority when "+only.Name) {
		t.Errorf("%v, %s", err, out)
	}
	if out, err := reset(only.Name); err != nil {
		t.Errorf("%v, %s", err, out)
	}
}
