package accesscmd_test

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testenv"
)

func TestAccessCAWithTheOperatorsCertificates(t *testing.T) {
	authority, dir := testca.New(t), testenv.ShortTempDir(t)
	files := testca.WriteFiles(t, t.TempDir(), authority.Issue(testca.Request{DNSNames: []string{"n1"}}), authority)
	node := start(t, io.Discard, "--data-dir", dir, "--secure", "--tls-cert", files.Certificate, "--tls-key", files.Key,
		"--peer-cert", files.Certificate, "--peer-key", files.Key, "--peer-ca", files.Authorities,
		"--create-until", proc.CreateUntil())
	defer node.Stop()
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	ca, withKey := read(files.Authorities), filepath.Join(t.TempDir(), "both.pem")
	if err := os.WriteFile(withKey, []byte(read(files.Key)+ca), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("LOCKD_DATA_DIR", dir)
	overTLS, overSocket := "--addr="+node.URL, "--data-dir="+dir
	for name, tt := range map[string]struct{ route, caFile, wantErr string }{
		"over TLS":             {overTLS, files.Authorities, ""},
		"over the socket":      {overSocket, files.Authorities, ""},
		"a file with a key":    {overTLS, withKey, ""},
		"no file":              {overSocket, "", "LOCKD_CACERT"},
		"another cluster's CA": {overSocket, testca.New(t).File(), "verifies no node"},
	} {
		t.Setenv("LOCKD_CACERT", tt.caFile)
		status, stdout, stderr := lockd(t, "access", "ca", tt.route)
		isPrinted := status == cli.ExitOK && stdout == ca
		isRefused := status != cli.ExitOK && stdout == "" && strings.Contains(stderr, tt.wantErr)
		if tt.wantErr == "" && !isPrinted || tt.wantErr != "" && !isRefused {
			t.Errorf("%s: status %d\n%s%s", name, status, stdout, stderr)
		}
	}

	t.Setenv("LOCKD_CACERT", files.Authorities)
	_, stdout, stderr := lockd(t, "access", "ca", overTLS, "--output", "json")
	var policy api.AccessPolicy
	if err := json.Unmarshal([]byte(stdout), &policy); err != nil || policy.Authorities != ca {
		t.Errorf("as JSON: %v\n%s%s", err, stdout, stderr)
	}
}
