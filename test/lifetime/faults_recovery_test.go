package lifetime

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// closedFor leaves out the longer TTL of Consul's sessions: during a restore or a reset, their users
// hold the lock only for a moment. Nobody else wants the locks of bystanders and floods.
const closedFor = ttl

func (w *world) backUp() (path string) {
	path = filepath.Join(w.dir, fmt.Sprintf("backup%d.zip", len(w.backups)))
	w.await("a backup", func() bool { return w.cluster.operate("cluster", "backup", path) == nil })
	w.backups = append(w.backups, path)
	return path
}

// restoreFirstNode destroys the cluster, and starts the first node of a new one from a backup.
func (w *world) restoreFirstNode(backup string) {
	c, first := w.cluster, w.cluster.Nodes[0]
	c.kill(c.running()...)
	c.erase(first)
	nodeFlags := first.Args[1:]
	args := append([]string{"restore", "--from", backup, "--closed-for", closedFor.String()}, nodeFlags...)
	if err := c.lockd(args...); err != nil {
		w.t.Fatalf("restore %s: %v", backup, err)
	}
	c.start(first)
	w.recordVoters()
}

// restore restores a backup, and lets the other nodes join.
func (w *world) restore(backup string) {
	w.restoreFirstNode(backup)
	w.cluster.rejoin(w.cluster.Nodes[1:]...)
}

// restoreNewBackup restores a backup that has a lease, but not the lock that it took afterwards.
func restoreNewBackup(w *world) {
	leases := w.newLeaseHolder(route{"restored", w.nginx.addrs}, pick(w.rng, w.locks))
	defer leases.close()
	w.await("a lease", func() bool { return leases.ensureLease(w.ctx) == nil })
	backup, lock := w.backUp(), pick(w.rng, w.locks[1:])
	defer w.hold(leases.user(), lock).release()
	w.restore(backup)
	w.awaitGrants(lock)
}

// restoreTwice restores the same backup twice. From the second restore of a run on, it is
// the backup of a restored cluster.
func restoreTwice(w *world) {
	backup := w.backUp()
	w.restoreFirstNode(backup)
	w.awaitGrants(w.locks[1:]...)
	w.restore(backup)
}

// restoreOldBackup goes back behind other restores and resets. The oldest backup is from the last
// release.
func restoreOldBackup(w *world) {
	_, release := w.holdThroughFault()
	defer release()
	w.restore(pick(w.rng, w.backups[:(len(w.backups)+1)/2]))
}

// resetGroups loses two voters of a lock's group for good, resets every group that has lost its
// majority with them, and replaces the nodes.
func resetGroups(w *world) {
	c := w.cluster
	c.awaitComplete()
	lock, release := w.holdThroughFault()
	defer release()
	w.addRemoteLeases(lock)
	id, groups := c.locate(lock).Group, c.view().Groups
	voters := groups[slices.IndexFunc(groups, func(g api.Group) bool { return g.ID == id })].Replicas
	order := w.rng.Perm(len(voters))
	first, second := c.Node(voters[order[0]]), c.Node(voters[order[1]])
	c.kill(first, second)
	for _, g := range groups {
		if g.ID != 0 && slices.Contains(g.Replicas, first.Name) && slices.Contains(g.Replicas, second.Name) {
			w.resetGroup(g.ID, first.Name+","+second.Name)
		}
	}
	w.await("the lost nodes are removed", func() bool { return len(c.view().Nodes) == nodeCount-2 })
	w.recordVoters()
	c.rejoin(first, second)
	w.awaitGrants(lock)
}

func (w *world) resetGroup(id uint64, lostNodes string) {
	w.await(fmt.Sprint("a reset of group ", id), func() bool {
		return w.cluster.operate("cluster", "groups", "reset", fmt.Sprint(id), "--lost", lostNodes,
			"--accept-data-loss", "--closed-for", closedFor.String(), "--wait=false") == nil
	})
}

// restartFounderEmpty restarts the node that clients try first as a founder: without its data, and without peers.
func restartFounderEmpty(w *world) {
	c, first := w.cluster, w.cluster.Nodes[0]
	c.awaitComplete()
	_, release := w.holdThroughFault()
	defer release()
	c.kill(first)
	usualArgs := first.Args
	first.Args = append(slices.Clone(c.args[first]), "--data-dir", w.t.TempDir())
	first.Start()
	w.await("the founder is ready or has stopped", func() bool {
		response := proc.GetJSON(first.URL, "/readyz")
		return response.StatusCode == 200 || strings.Contains(fmt.Sprint(response.Body), "--confirm-new-cluster")
	})
	time.Sleep(ttl / 2) // every user makes an attempt
	c.kill(first)
	first.Args = usualArgs
	c.start(first)
}
