//go:build curl

package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// securedNodes runs the nodes of a secured cluster in a shell, which has the credentials of a client on another host.
type securedNodes struct {
	*localNodes
	rest, peer map[string]string // addresses by node
}

func (s *securedNodes) serve(name, flags string) {
	if s.rest[name] == "" {
		s.rest[name], s.peer[name] = proc.FreeAddress(s.t), proc.FreeAddress(s.t)
	}
	s.Script(fmt.Sprintf("lockd serve --secure --name %[1]s --data-dir %[1]s --listen %s --peer-listen %s %s "+
		">%[1]s.log 2>&1 & pid_%[1]s=$!", name, s.rest[name], s.peer[name], flags))
}

// start serves a node, and waits until it is ready for a client that has the certificate in ca.
func (s *securedNodes) start(name, ca, flags string) {
	s.t.Helper()
	s.serve(name, flags)
	s.await(fmt.Sprintf("curl -fsS --cacert %s https://%s/readyz", ca, s.rest[name]))
}

func (s *securedNodes) join(name, member string) {
	s.t.Helper()
	invitation, _ := s.Script("lockd access invite " + name + " | grep -o 'lockdj_[^ ]*'")
	s.start(name, "ca.pem", "--join "+s.peer[member]+" --invitation "+strings.TrimSpace(invitation))
}

func (s *securedNodes) use(name string) { s.Script("export LOCKD_ADDR=https://" + s.rest[name]) }

func (s *securedNodes) kill(names ...string) {
	for _, name := range names {
		s.Script(fmt.Sprintf("kill -9 $pid_%[1]s || true; wait $pid_%[1]s || true", name))
	}
}

func (s *securedNodes) succeeds(command string) bool {
	stdout, _ := s.Script("if { " + command + "; } >&2; then echo yes; fi")
	return stdout != ""
}

func (s *securedNodes) await(command string) {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, command, func() bool { return s.succeeds(command) })
}

// settledGroups waits until the cluster has these nodes and no change is under way.
func (s *securedNodes) settledGroups(count int, names ...string) []api.Group {
	s.t.Helper()
	s.awaitMembers(count, names...)
	s.await("! lockd cluster changes | grep -E 'queued|running'")
	var view api.Cluster
	stdout, _ := s.Script("lockd cluster status --output json")
	if err := json.Unmarshal([]byte(stdout), &view); err != nil {
		s.t.Fatal(err)
	}
	return view.Groups
}

// TestRecoveriesOfASecuredCluster takes a cluster with its own CA through every loss of docs/recovery.md. Only after
// the restore of a backup does a client need another ca.pem, and only an admin needs another token.
func TestRecoveriesOfASecuredCluster(t *testing.T) {
	t.Parallel()
	const groups = 1 + 2
	s := &securedNodes{newLocalNodes(t, nil), make(map[string]string), make(map[string]string)}
	s.start("n1", "n1/ca.pem", "--groups 2")
	s.use("n1")
	s.Script("cp n1/ca.pem n1/admin.token .; export LOCKD_CACERT=ca.pem LOCKD_TOKEN_FILE=admin.token")
	s.Script("lockd access token job lock >job.token; job() { LOCKD_TOKEN_FILE=job.token lockd \"$@\"; }")
	s.Script("LOCKD_LEASE=$(job acquire --ttl 10m jobs/nightly); export LOCKD_LEASE")
	s.Script("lockd cluster backup - | gzip >backup.zip.gz")
	s.join("n2", "n1")
	s.join("n3", "n1")
	s.settledGroups(groups, "n1", "n2", "n3")

	t.Log("a node is replaced")
	s.kill("n1")
	s.use("n2")
	s.join("n4", "n2")
	s.Script("lockd cluster remove n1; job keepalive")

	t.Log("a data group is reset")
	s.join("n5", "n2")
	s.join("n6", "n2")
	members := []string{"n2", "n3", "n4", "n5", "n6"}
	placement := s.settledGroups(groups, members...)
	lost := placement[1].Replicas[:2]
	members = slices.DeleteFunc(members, func(name string) bool { return slices.Contains(lost, name) })
	s.kill(lost...)
	s.use(members[0])
	for _, g := range placement[1:] {
		if slices.Contains(g.Replicas, lost[0]) && slices.Contains(g.Replicas, lost[1]) {
			s.await(fmt.Sprintf("lockd cluster groups reset %d --lost %s --accept-data-loss --closed-for 1s",
				g.ID, strings.Join(lost, ",")))
		}
	}
	s.awaitMembers(groups, members...)
	s.await("job run --no-wait jobs/after-reset -- true")

	t.Log("the cluster is restored from a survivor, at the addresses of a lost node")
	s.kill(members...)
	s.Script("lockd restore --name new1 --data-dir new1 --groups 2 --closed-for 1s --from-data-dir " + members[0])
	s.Script("cp new1/admin.token .")
	s.rest["new1"], s.peer["new1"] = s.rest[members[0]], s.peer[members[0]]
	s.start("new1", "ca.pem", "")
	s.await("job run --no-wait jobs/after-restore -- true")
	s.serve(members[1], "") // it dials the new node
	s.await("grep 'refused a process at the peer address' new1.log")
	s.join("new2", "new1")
	s.awaitMembers(groups, "new1", "new2")
	s.kill(members[1], "new1", "new2")

	t.Log("a backup is restored")
	s.Script("gunzip <backup.zip.gz | lockd restore --from - --name last --data-dir last --groups 2 " +
		"--keep-leases")
	s.start("last", "last/ca.pem", "")
	s.use("last")
	if s.succeeds("job keepalive") {
		t.Error("the old CA is accepted, although a backup does not have its key")
	}
	s.Script("cp last/ca.pem .; job keepalive")
	s.Script("export LOCKD_TOKEN_FILE=last/admin.token")
	s.join("last2", "last")
}
