//go:build slow

package e2e

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// invitedCluster is a cluster with its own authority. The node n1 has started it, and others join
// by invitations.
type invitedCluster struct {
	*proc.Cluster
	t          *testing.T
	adminToken string
	auditDir   string
	moreArgs   []string // of every node
}

func startInvitedCluster(t *testing.T, moreArgs ...string) *invitedCluster {
	t.Helper()
	c := &invitedCluster{t: t, auditDir: t.TempDir(), moreArgs: moreArgs}
	c.Cluster = proc.NewCluster(t, proc.Options{NodeCount: 1, ArgsFor: c.args})
	first := c.Nodes[0]
	first.URL = strings.Replace(first.URL, "http://", "https://", 1)
	first.Start()
	first.AwaitReady(proc.Patience)
	token, err := os.ReadFile(filepath.Join(first.DataDir, "admin.token"))
	if err != nil {
		t.Fatal(err)
	}
	c.adminToken = strings.TrimSpace(string(token))
	return c
}

func (c *invitedCluster) args(node string) []string {
	return append([]string{"--secure", "--audit-log", c.auditLog(node), "--log-level", "debug"}, c.moreArgs...)
}

func (c *invitedCluster) auditLog(node string) string { return filepath.Join(c.auditDir, node) }

// invite returns the arguments of the command line that "lockd access invite" prints, with its variable as a flag.
func (c *invitedCluster) invite(node string, options ...string) (args []string, invitation string) {
	c.t.Helper()
	output := lockd(c.t, append([]string{"access", "invite", node, "--data-dir", c.Nodes[0].DataDir}, options...)...)
	line, _, _ := strings.Cut(output, "\n")
	variable, command, _ := strings.Cut(line, " lockd serve ")
	invitation = strings.TrimPrefix(variable, "LOCKD_INVITATION=")
	return append(strings.Fields(command), "--invitation", invitation), invitation
}

// prepare returns a node that was not started yet, for the arguments of an invitation.
func (c *invitedCluster) prepare(name string, args []string) *proc.Node {
	c.t.Helper()
	dir := filepath.Join(c.t.TempDir(), name)
	n := c.PrepareTwin(c.Nodes[0], dir)
	listen := strings.TrimPrefix(n.URL, "http://")
	n.Name, n.URL, n.Args = name, "https://"+listen, []string{"serve", "--data-dir", dir, "--log-format", "json"}
	for _, arg := range args {
		n.Args = append(n.Args, strings.NewReplacer("ADDRESS:7080", n.PeerAddr(), ":8080", listen).Replace(arg))
	}
	n.Args = append(n.Args, c.args(name)...)
	return n
}

// join starts a node with an invitation, and waits until it is ready.
func (c *invitedCluster) join(name string) *proc.Node {
	c.t.Helper()
	args, _ := c.invite(name)
	n := c.prepare(name, args)
	n.Start()
	n.AwaitReady(proc.Patience)
	c.Nodes = append(c.Nodes, n)
	return n
}

func (c *invitedCluster) ask(method, path string, body any) proc.Response {
	return proc.SendAs(context.Background(), c.adminToken, c.Nodes[0].URL, lockclient.Request{Method: method, Path: path, Body: body})
}

// nodeNames returns the members of the cluster in the order in which they have joined.
func (c *invitedCluster) nodeNames() string {
	c.t.Helper()
	var names []string
	for _, n := range c.ask("GET", "/v1/cluster", nil).RequireStatus(c.t, 200).Body["nodes"].([]any) {
		names = append(names, n.(m)["name"].(string))
	}
	return strings.Join(names, " ")
}

// mustServe takes a lock at a node.
func (c *invitedCluster) mustServe(n *proc.Node) {
	c.t.Helper()
	request := lockclient.Request{Method: "POST", Path: acquirePath("jobs", n.Name), Body: m{"ttl": "60s"}}
	retry(c.t, func() proc.Response { return proc.SendAs(context.Background(), c.adminToken, n.URL, request) })
}

// A new node is killed when it has created its data directory, when the cluster has added it,
// and when it serves clients. With the same command line, it is always the same node.
func TestInvitedNodeIsKilledInEachStep(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	args, _ := c.invite("n2")
	n := c.prepare("n2", args)
	for _, step := range []struct {
		name    string
		reached func() bool
	}{
		{"it has a data directory", func() bool { files, _ := os.ReadDir(n.DataDir); return len(files) > 0 }},
		{"the cluster has added it", func() bool { return c.nodeNames() == "n1 n2" }},
		{"it serves clients", func() bool { return len(n.OutputLines("lockd n2 serves")) > 0 }},
	} {
		n.Start()
		proc.Eventually(t, proc.Patience, step.name, step.reached)
		n.Kill()
	}
	n.Start()
	n.AwaitReady(proc.Patience)
	c.mustServe(n)
	if names := c.nodeNames(); names != "n1 n2" {
		t.Errorf("the cluster has the nodes %s", names)
	}
}

// Of two processes that use one invitation at the same moment, one joins. The other one ends and
// says what to do, like one whose invitation was used before or has expired.
func TestTwoProcessesHaveOneInvitation(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	c.join("n2") // the request to join may go through a follower
	args, _ := c.invite("n3")
	twins := []*proc.Node{c.prepare("n3", args), c.prepare("n3", args)}
	for _, n := range twins {
		n.Start()
	}
	proc.Eventually(t, proc.Patience, "one of them ends", func() bool { return twins[0].HasExited() || twins[1].HasExited() })
	if twins[0].HasExited() {
		twins[0], twins[1] = twins[1], twins[0]
	}
	const advice = "was revoked, was used or has expired: make another one with lockd access invite n3"
	if code := twins[1].AwaitExit(proc.Patience); code == 0 || len(twins[1].OutputLines(advice)) == 0 {
		t.Errorf("exit code %d, output %s", code, twins[1].OutputTail())
	}
	twins[0].AwaitReady(proc.Patience)
	c.mustServe(twins[0])
	if names := c.nodeNames(); names != "n1 n2 n3" {
		t.Errorf("the cluster has the nodes %s", names)
	}
	late, _ := c.invite("n4", "--ttl", "1s")
	expiry := time.Now().Add(time.Second)
	proc.Eventually(t, proc.Patience, "the invitation has expired", func() bool { return time.Now().After(expiry) })
	for _, args := range [][]string{append(args, "--name", "n4"), late} {
		stranger := c.prepare("n4", args)
		stranger.Start()
		if code := stranger.AwaitExit(proc.Patience); code == 0 || len(stranger.OutputLines("make another one with lockd access invite n4")) == 0 {
			t.Errorf("exit code %d, output %s", code, stranger.OutputTail())
		}
	}
}

// One invitation can be for several nodes, whose names begin alike.
func TestInvitationOfSeveralNodes(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	args, _ := c.invite("db-*", "--uses", "2")
	name := slices.Index(args, "NAME")
	if name < 0 {
		t.Fatalf("the command has no place for the name: %v", args)
	}
	start := func(as string) *proc.Node {
		args[name] = as
		n := c.prepare(as, args)
		n.Start()
		return n
	}
	refuse := func(as, reason string) {
		n := start(as)
		if code := n.AwaitExit(proc.Patience); code == 0 || len(n.OutputLines(reason)) == 0 {
			t.Errorf("%s: exit code %d, output %s", as, code, n.OutputTail())
		}
	}
	refuse("web-1", `the invitation is for node`)
	for _, as := range []string{"db-1", "db-2"} {
		start(as).AwaitReady(proc.Patience)
	}
	refuse("db-3", "make another one with lockd access invite db-3")
	if names := c.nodeNames(); names != "n1 db-1 db-2" {
		t.Errorf("the cluster has the nodes %s", names)
	}
}

// read returns the whole answer to a GET request, as text.
func (c *invitedCluster) read(path string) string {
	c.t.Helper()
	client := lockclient.New()
	client.Credentials = lockclient.Credentials{AccessToken: c.adminToken, CACertFile: filepath.Join(c.Nodes[0].DataDir, "ca.pem")}
	answer, err := client.SendTo(c.t.Context(), c.Nodes[0].URL, get(path))
	if err != nil {
		c.t.Fatalf("GET %s: %v", path, err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

// readBackup returns the content of all files in a new backup.
func (c *invitedCluster) readBackup() string {
	c.t.Helper()
	raw := c.read("/v1/cluster/backup")
	archive, err := zip.NewReader(strings.NewReader(raw), int64(len(raw)))
	if err != nil {
		c.t.Fatal(err)
	}
	var all strings.Builder
	for _, f := range archive.File {
		content, err := f.Open()
		if err != nil {
			c.t.Fatal(err)
		}
		if _, err := io.Copy(&all, content); err != nil {
			c.t.Fatal(err)
		}
		content.Close()
	}
	return all.String()
}

// Invitations, and the private key of the cluster's authority, are not in logs, answers and
// backups.
func TestInvitationsAndAuthorityStayPrivate(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	encoded, err := c.readAuthority(c.Nodes[0]).Encode()
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(encoded[bytes.Index(encoded, []byte("-----BEGIN PRIVATE KEY")):])
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	scalar, err := key.(*ecdsa.PrivateKey).Bytes()
	if err != nil {
		t.Fatal(err)
	}
	secrets := secretFinder{make(map[string]string)}
	secrets.addBytes("the key of the authority", scalar)
	nodes := []*proc.Node{c.Nodes[0]}
	start := func(name string, args []string) *proc.Node {
		n := c.prepare(name, args)
		nodes = append(nodes, n)
		n.Start()
		return n
	}
	args, used := c.invite("n2")
	_, unused := c.invite("n*")
	for _, text := range []string{used, unused} {
		secrets.add("an invitation", secretPart(text))
	}
	n2 := start("n2", args)
	n2.AwaitReady(proc.Patience)
	c.mustServe(n2)
	start("n3", append(args, "--name", "n3")).AwaitExit(proc.Patience)
	start("n4", append(args, "--invitation", unused[:len(unused)-1])).AwaitExit(proc.Patience)
	elsewhere := slices.Clone(args)
	elsewhere[slices.Index(args, "--join")+1] = proc.FreeAddress(t)
	nowhere := start("n5", append(elsewhere, "--invitation", unused))
	proc.Eventually(t, proc.Patience, "n5 cannot join", func() bool { return len(nowhere.OutputLines("cannot join yet")) > 0 })
	nowhere.Signal(syscall.SIGQUIT)
	nowhere.AwaitExit(proc.Patience)
	c.ask("POST", "/v1/access/invitations", m{"node": unused}).RequireStatus(t, 400)
	c.ask("POST", "/v1/access/invitations", m{"node": "n6", "invitation": unused}).RequireStatus(t, 400)

	texts := map[string]string{"the backup": c.readBackup()}
	for _, path := range []string{"/v1/access", "/v1/cluster", "/v1/cluster/changes", "/metrics", "/readyz"} {
		texts[path] = c.read(path)
	}
	for _, n := range nodes {
		texts["the output of "+n.Name] = n.OutputTail()
		audit, err := os.ReadFile(c.auditLog(n.Name))
		if err != nil && n.Name != "n4" { // which has refused its settings
			t.Error(err)
		}
		texts["the audit log of "+n.Name] = string(audit)
	}
	if !strings.Contains(texts["the audit log of n1"], "invit") {
		t.Error("the audit log does not mention the invitations")
	}
	for origin, text := range texts {
		if name, where := secrets.find(text); name != "" {
			t.Errorf("%s has %s: %s", origin, name, where)
		}
	}
}
