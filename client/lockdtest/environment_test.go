package lockdtest_test

import (
	"path/filepath"
	"testing"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/access"
	"lockd/internal/testing/proc"
)

func TestClientIgnoresTheEnvironment(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for name, value := range map[string]string{
		"LOCKD_ADDR": proc.RefusingAddress(t), "LOCKD_CLUSTER_ID": "0123456789abcdef", "LOCKD_TOKEN": "malformed",
		"LOCKD_TOKEN_FILE": missing, "LOCKD_CACERT": missing, "LOCKD_CLIENT_CERT": missing, "LOCKD_CLIENT_KEY": missing,
		"LOCKD_IGNORE_LEADER_HINTS": "true", "LOCKD_SHUFFLE_ADDRS": "true", "LOCKD_CLIENT_DIR": missing,
	} {
		t.Setenv(name, value)
	}
	node := lockdtest.Start(t)
	c := patientClient(node)
	if _, err := c.TryLock(t.Context(), client.Exclusive("jobs/a")); err != nil {
		t.Fatal(err)
	}
	if c.IgnoreLeaderHints || c.ShuffleAddrs {
		t.Errorf("IgnoreLeaderHints is %t, and ShuffleAddrs is %t", c.IgnoreLeaderHints, c.ShuffleAddrs)
	}
	node.Take("jobs/a")
}

// The program under test may create its own client, which takes the developer's token from the environment.
func TestNodeIgnoresTheTokenOfARealCluster(t *testing.T) {
	token, _, _ := access.NewToken([access.TokenRandomBytes]byte{1})
	t.Setenv("LOCKD_TOKEN", token)
	c := client.New(lockdtest.Start(t).Addr())
	defer c.Close()
	if _, err := c.TryLock(t.Context(), client.Exclusive("jobs/a")); err != nil {
		t.Fatal(err)
	}
}
