//go:build curl

package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

// TestReadmeSecurityCommands runs the commands in docs/security.md: they make certificates,
// start a node with them, and ask it.
func TestReadmeSecurityCommands(t *testing.T) {
	t.Parallel()
	var blocks []string
	for _, block := range strings.Split(readDocument(t, "docs/security.md"), "```sh\n")[1:] {
		block, _, _ = strings.Cut(block, "```")
		blocks = append(blocks, block)
	}
	if len(blocks) < 3 {
		t.Fatalf("only %d blocks of commands", len(blocks))
	}
	commands := strings.Join(blocks[1:], "\n")
	dir := t.TempDir()
	if err := os.Symlink(proc.BuildBinary(t), dir+"/lockd"); err != nil {
		t.Fatal(err)
	}
	listen := proc.FreeAddress(t)
	environ := append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "LOCKD_LISTEN="+listen, "LOCKD_PEER_LISTEN="+proc.FreeAddress(t))
	node := exec.Command("bash", "-e", "-c", blocks[0])
	node.Dir, node.Env = dir, environ
	node.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var log bytes.Buffer
	node.Stdout, node.Stderr = &log, &log
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		syscall.Kill(-node.Process.Pid, syscall.SIGKILL)
		node.Wait()
		if t.Failed() {
			t.Log(log.String())
		}
	})
	var output []byte
	var err error
	proc.Eventually(t, proc.Patience, "the node is ready", func() bool {
		client := exec.Command("bash", "-e", "-c", strings.ReplaceAll(commands, "127.0.0.1:8080", listen))
		client.Dir, client.Env = dir, environ[:len(environ)-2]
		output, err = client.CombinedOutput() // fails until the node is ready
		return err == nil
	})
	for _, want := range []string{"n1", `"status":"ready"`, "yes, by the rule lock:jobs/deploy-*", "anyone has the rules metrics"} {
		if !bytes.Contains(output, []byte(want)) {
			t.Errorf("%q is missing in the output of the commands:\n%s", want, output)
		}
	}
}

// TestReadmeSecuredCluster starts two nodes with the commands in docs/security.md.
func TestReadmeSecuredCluster(t *testing.T) {
	t.Parallel()
	var commands []string
	for line := range strings.Lines(readDocument(t, "docs/security.md")) {
		if command, ok := strings.CutPrefix(line, "n1$ "); ok {
			commands = append(commands, strings.TrimSpace(command))
		}
	}
	if len(commands) != 2 {
		t.Fatalf("the document has the commands %q", commands)
	}
	dir := t.TempDir()
	if err := os.Symlink(proc.BuildBinary(t), dir+"/lockd"); err != nil {
		t.Fatal(err)
	}
	rest, peer, restOfSecond, peerOfSecond := proc.FreeAddress(t), proc.FreeAddress(t), proc.FreeAddress(t), proc.FreeAddress(t)
	command := func(in, text string) *exec.Cmd {
		c := exec.Command("bash", "-e", "-c", text)
		c.Dir, c.Env = in, append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "LOCKD_ADDR="+rest)
		return c
	}
	serve := func(in, text string) {
		t.Helper()
		c := command(in, "exec "+text)
		var log bytes.Buffer
		c.Stdout, c.Stderr = &log, &log
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			c.Process.Kill()
			c.Wait()
			if t.Failed() {
				t.Log(log.String())
			}
		})
	}
	serve(dir, strings.NewReplacer(":8080", rest, "10.0.0.1:7080", peer).Replace(commands[0]))
	var invitation []byte
	proc.Eventually(t, proc.Patience, "n1 makes an invitation", func() (ok bool) {
		var err error
		invitation, err = command(dir, commands[1]).Output()
		return err == nil
	})
	serve(t.TempDir(), strings.NewReplacer(":8080", restOfSecond, "ADDRESS:7080", peerOfSecond).Replace(string(invitation)))
	proc.Eventually(t, proc.Patience, "n2 is a member", func() bool {
		output, err := command(dir, "lockd cluster status").Output()
		return err == nil && bytes.Contains(output, []byte("n2    yes  active"))
	})
}
