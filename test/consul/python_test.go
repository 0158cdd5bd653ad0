//go:build python

package consultest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// consul2Path has the fork of python-consul that tooz needs. Debian's packages of the two conflict, so install_tools
// in .ci/steps.sh unpacks the fork.
const consul2Path = "/opt/python3-consul2/usr/lib/python3/dist-packages"

// runPython runs a program from testdata with Debian's Python, and with no variables but the given ones.
func runPython(t *testing.T, environ []string, program string, args ...string) (output string, err error) {
	t.Helper()
	args = append([]string{"-B", filepath.Join("testdata", program)}, args...)
	cmd := exec.CommandContext(t.Context(), "/usr/bin/python3", args...)
	cmd.Env = append(environ, "HOME="+t.TempDir())
	printed, err := cmd.CombinedOutput()
	return string(printed), err
}

func lockWithPythonConsul(t *testing.T, n *node, environ []string, args ...string) (output string, err error) {
	t.Helper()
	return runPython(t, append(environ, "CONSUL_HTTP_ADDR="+n.consulAddr), "python_consul.py", args...)
}

func lockWithTooz(t *testing.T, n *node, environ []string, query string) (output string, err error) {
	t.Helper()
	if _, err := os.Stat(consul2Path); err != nil {
		t.Fatalf("run .ci/run consul, which installs python3-consul2: %v", err)
	}
	url := "consul://" + n.consulAddr + "?ttl=3600" + query
	return runPython(t, append(environ, "PYTHONPATH="+consul2Path), "tooz_lock.py", url)
}

func TestPythonClients(t *testing.T) {
	t.Parallel()
	n := startCluster(t, 1)[0]
	if output, err := lockWithPythonConsul(t, n, nil, "jobs/nightly"); err != nil {
		t.Errorf("python-consul: %v\n%s", err, output)
	}
	if output, err := lockWithTooz(t, n, nil, ""); err != nil {
		t.Errorf("tooz: %v\n%s", err, output)
	}
}

func TestPythonClientsInASecuredCluster(t *testing.T) {
	t.Parallel()
	n := startSecuredNode(t)
	withTLS := []string{"CONSUL_HTTP_SSL=true", "REQUESTS_CA_BUNDLE=" + n.caFile}
	withToken := func(token string) []string { return append([]string{"CONSUL_HTTP_TOKEN=" + token}, withTLS...) }

	if output, err := lockWithTooz(t, n.node, withTLS, "&acl_token="+n.token); err != nil {
		t.Errorf("tooz: %v\n%s", err, output)
	}
	for _, tt := range []struct {
		name, token string
		args        []string
		wantError   string // "" if the program succeeds
	}{
		{"trailing newline", n.token + "\n", []string{"a", "--token-for-sessions"}, ""},
		{"no token for sessions", n.token, []string{"c"}, "ACLPermissionDenied"},
		// Last, because the audit log keeps the reason for only the last refusal of a caller.
		{"wrong token", n.token + "0", []string{"b", "--token-for-sessions"}, "the token is not valid"},
	} {
		output, err := lockWithPythonConsul(t, n.node, withToken(tt.token), tt.args...)
		if (err != nil) != (tt.wantError != "") || !strings.Contains(output, tt.wantError) {
			t.Errorf("python-consul, %s: %v\n%s", tt.name, err, output)
		}
		n.checkNoToken(t, "the program's output", output)
	}

	// The program's sessions are now anonymous, and the token on its other requests must not separate it from them.
	n.run(t, "access", "allow", "anyone", "lock:consul")
	if output, err := lockWithPythonConsul(t, n.node, withToken(n.token), "d"); err != nil {
		t.Errorf("python-consul with anonymous sessions: %v\n%s", err, output)
	}
	n.stopAndCheckLogs(t)
}
