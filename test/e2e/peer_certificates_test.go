//go:build slow || browser

package e2e

import (
	"path/filepath"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// certifiedNodes has the directories with the certificates of a cluster's nodes.
type certifiedNodes struct {
	t   *testing.T
	dir string
}

func (c *certifiedNodes) dirOf(node string) string { return filepath.Join(c.dir, node) }

// write writes the certificate of each node, and the authorities that it trusts.
func (c *certifiedNodes) write(nodes []string, signer *testca.Authority, lifetime time.Duration, trusted ...*testca.Authority) {
	c.t.Helper()
	for _, node := range nodes {
		cert := signer.Issue(testca.Request{URIs: []string{"spiffe://test/lockd/" + node}, Lifetime: lifetime})
		testca.WriteFiles(c.t, c.dirOf(node), cert, trusted...)
	}
}

// args returns the flags of a node.
func (c *certifiedNodes) args(node string) []string {
	f := testca.FilesIn(c.dirOf(node))
	return []string{
		"--peer-cert", f.Certificate, "--peer-key", f.Key, "--peer-ca", f.Authorities,
		"--peer-names", "spiffe://test/lockd/*", "--create-until", proc.CreateUntil(),
	}
}
