package main

import (
	"archive/zip"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// secretFromBackup returns the secret that the first lease key of a cluster, taken from its backup, gives a lease.
func secretFromBackup(t *testing.T, file, leaseID string) string {
	t.Helper()
	archive, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	entry, err := archive.Open("manifest.json")
	if err != nil {
		t.Fatal(err)
	}
	defer entry.Close()
	var manifest struct{ Secret []byte }
	if err := json.NewDecoder(entry).Decode(&manifest); err != nil {
		t.Fatal(err)
	}
	id, err := lease.ParseID(leaseID)
	if err != nil {
		t.Fatal(err)
	}
	mac := hmac.New(sha256.New, manifest.Secret)
	mac.Write(id[:])
	return leaseID + "." + base64.RawURLEncoding.EncodeToString(mac.Sum(nil)[:16])
}

// sendUntilServed sends a request until the node is ready for it, and returns the status and the body.
func sendUntilServed(t *testing.T, method, url, body string) (status int, response []byte) {
	t.Helper()
	proc.Eventually(t, time.Minute, method+" "+url, func() bool {
		req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if response, err = io.ReadAll(resp.Body); err != nil {
			t.Fatal(err)
		}
		status = resp.StatusCode
		return status < http.StatusInternalServerError
	})
	return status, response
}

// The secrets of leases, and the sessions of Consul, outlive restores of every kind. The key in a backup gives no power
// over leases that are not in it, however often the cluster is restored.
func TestSecretsAfterRestores(t *testing.T) {
	dir, consul := t.TempDir(), proc.FreeAddress(t)
	path := func(name string) string { return filepath.Join(dir, name) }
	run := func(args ...string) string {
		t.Helper()
		status, stdout, stderr := lockd(t, args...)
		if status != cli.ExitOK {
			t.Fatalf("%s: status %d\n%s", args, status, stderr)
		}
		return stdout
	}
	create := func(method, url, body, field string) string {
		t.Helper()
		_, response := sendUntilServed(t, method, url, body)
		var created map[string]any
		if err := json.Unmarshal(response, &created); err != nil || created[field] == nil {
			t.Fatalf("%s: %s, %v", url, response, err)
		}
		return created[field].(string)
	}
	node := start(t, io.Discard, "--data-dir", path("0"), "--consul-listen", consul)
	session := create("PUT", "http://"+consul+"/v1/session/create", `{"TTL":"5m"}`, "ID")
	secrets := []string{create("POST", node.URL+"/v1/leases", `{"ttl":"10m"}`, "lease")}
	run("cluster", "backup", path("0.zip"), "--addr", node.URL)
	if got := secretFromBackup(t, path("0.zip"), secrets[0][:32]); got != secrets[0] {
		t.Fatalf("the test derives the secret %s, not %s", got, secrets[0])
	}

	for _, step := range []struct{ name, from string }{
		{"1", "--from=" + path("0.zip")}, {"2", "--from=" + path("1.zip")}, {"3", "--from-data-dir=" + path("2")},
	} {
		node.Stop()
		said := run("restore", step.from, "--data-dir", path(step.name), "--keep-leases", "--closed-for=1s")
		if !strings.Contains(said, "while that lease lives") {
			t.Errorf("restore %s says:\n%s", step.name, said)
		}
		node = start(t, io.Discard, "--data-dir", path(step.name), "--consul-listen", consul)
		secrets = append(secrets, create("POST", node.URL+"/v1/leases", `{"ttl":"10m"}`, "lease"))
		renew := func(secret string) int {
			status, _ := sendUntilServed(t, "POST", node.URL+"/v1/leases/"+secret+"/keepalive", "")
			return status
		}
		for i, secret := range secrets {
			if status := renew(secret); status != http.StatusOK {
				t.Errorf("after restore %s, the secret of lease %d gets %d", step.name, i, status)
			}
			if status := renew(secretFromBackup(t, path("0.zip"), secret[:32])); i > 0 && status != http.StatusNotFound {
				t.Errorf("after restore %s, the first key gets %d for lease %d", step.name, status, i)
			}
		}
		if status, body := sendUntilServed(t, "PUT", "http://"+consul+"/v1/session/renew/"+session, ""); status != http.StatusOK {
			t.Errorf("after restore %s, the session gets %d: %s", step.name, status, body)
		}
		run("cluster", "backup", path(step.name+".zip"), "--addr", node.URL)
	}
	node.Stop()

	said := run("restore", "--from", path("3.zip"), "--data-dir", path("4"), "--grace=0")
	if !strings.Contains(said, "accepts the earlier one for 10m0s") {
		t.Errorf("with --grace=0, the restore says:\n%s", said)
	}
}
