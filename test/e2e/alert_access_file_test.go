//go:build promtool && chaos

package e2e

import (
	"os"
	"path/filepath"
	"syscall"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

func init() {
	alertScenarios = append(alertScenarios, alertScenario{
		name: "access-file", run: breakAccessFile, alerts: []string{"LockdAccessFileInvalid", "LockdAccessFilesDiffer"},
	})
}

// breakAccessFile changes the file of both nodes, with a typing mistake in that of the second.
func breakAccessFile(l *alertLab) {
	ca, dir := testca.New(l.t), l.t.TempDir()
	write := func(node, rules string) string {
		path := filepath.Join(dir, node+".yaml")
		writeText(l.t, path+".new", "allow: {anyone: ["+rules+"]}")
		if err := os.Rename(path+".new", path); err != nil {
			l.t.Fatal(err)
		}
		return path
	}
	change := func(n *proc.Node, rules string) {
		write(n.Name, rules)
		n.Signal(syscall.SIGHUP)
	}
	l.start(proc.Options{NodeCount: 2, ArgsFor: func(node string) []string {
		certificate := ca.Issue(testca.Request{DNSNames: []string{node}})
		files := testca.WriteFiles(l.t, filepath.Join(dir, node), certificate, ca)
		return []string{
			"--secure", "--peer-cert", files.Certificate, "--peer-key", files.Key, "--peer-ca", files.Authorities,
			"--access-file", write(node, "metrics"),
			"--create-until", proc.CreateUntil(),
		}
	}})
	alerts := []string{"LockdAccessFileInvalid", "LockdAccessFilesDiffer"}
	l.requireAbsent("count(lockd_access_file_digest > 0) == 2", alerts...)

	change(l.Nodes[0], "metrics, read")
	change(l.Nodes[1], "metrics, raed")
	for _, alert := range alerts {
		l.awaitPending(alert, 0)
	}
	change(l.Nodes[1], "metrics, read")
	for _, alert := range alerts {
		l.awaitClear(alert, 0)
	}
}
