package main

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testenv"
)

// clientWith returns a client that presents a certificate, whichever CAs the node names, and resumes TLS sessions.
func clientWith(t *testing.T, own tls.Certificate) *http.Client {
	client := &http.Client{Timeout: proc.Patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{
		InsecureSkipVerify:   true,
		ClientSessionCache:   tls.NewLRUClientSessionCache(1),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil },
	}}}
	t.Cleanup(client.CloseIdleConnections)
	return client
}

// wantStatus sends a request with an optional token, and returns the body of the response.
func wantStatus(t *testing.T, want int, client *http.Client, method, url, token string) string {
	t.Helper()
	r, err := http.NewRequest(method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != want {
		t.Errorf("%s %s: status %d, want %d: %.300q, %v", method, url, resp.StatusCode, want, body, err)
	}
	return string(body)
}

// certificateFlags returns the flags of a command with a new certificate.
func certificateFlags(t *testing.T, ca *testca.Authority, r testca.Request) []string {
	files := testca.WriteFiles(t, t.TempDir(), ca.Issue(r))
	return []string{"--client-cert", files.Certificate, "--client-key", files.Key}
}

var ciCertificate = testca.Request{DNSNames: []string{"ci"}}

func TestOpenClusterWithClientCARequiresCertificates(t *testing.T) {
	c, dir, consul := newCertificateTest(t), testenv.ShortTempDir(t), proc.FreeAddress(t)
	files := c.config.TLS
	node := start(t, io.Discard, "--data-dir", dir, "--consul-listen", consul,
		"--tls-cert", files.Cert, "--tls-key", files.Key, "--client-ca", files.ClientCA)
	defer node.Stop()
	anonymous, known := clientWith(t, tls.Certificate{}), clientWith(t, c.authority.Issue(ciCertificate))
	token := wantExit(t, cli.ExitOK, "lockd_", "access", "token", "monitor", "metrics", "--data-dir", dir)

	for _, url := range []string{
		node.URL + "/v1/cluster/backup", node.URL + "/v1/namespaces", node.URL + "/metrics", node.URL + "/ui/",
		"https://" + consul + "/v1/agent/self",
	} {
		wantStatus(t, http.StatusOK, known, "GET", url, "")
		for _, token := range []string{"", token} {
			body := wantStatus(t, http.StatusUnauthorized, anonymous, "GET", url, token)
			if !strings.Contains(body, "--client-ca") || strings.Contains(body, "token-form") {
				t.Errorf("%s does not ask for a certificate alone: %s", url, body)
			}
		}
	}
	for _, path := range []string{"/healthz", "/readyz", "/openapi.yaml", "/clients/lockd.py"} {
		wantStatus(t, http.StatusOK, anonymous, "GET", node.URL+path, "")
	}

	locks := []string{"locks", "jobs", "--addr", node.URL, "--cacert", c.authority.File()}
	expired := testca.Request{DNSNames: []string{"ci"}, Lifetime: -time.Hour}
	const refused = "the node refuses the client certificate"
	wantExit(t, cli.ExitOK, "", append(locks, certificateFlags(t, c.authority, ciCertificate)...)...)
	wantExit(t, cli.ExitFailed, "LOCKD_CLIENT_CERT", locks...)
	wantExit(t, cli.ExitFailed, refused, append(locks, certificateFlags(t, testca.New(t), ciCertificate)...)...)
	wantExit(t, cli.ExitFailed, refused, append(locks, certificateFlags(t, c.authority, expired)...)...)

	// Securing the cluster does not admit the callers that were refused.
	wantExit(t, cli.ExitOK, "", "access", "allow", "ci", "lock", "--data-dir", dir)
	wantExit(t, cli.ExitOK, "with a certificate", "access", "enable", "--yes", "--data-dir", dir)
	acquire := node.URL + "/v1/namespaces/jobs/locks/a/acquire"
	wantStatus(t, http.StatusUnauthorized, anonymous, "POST", acquire, "")
	wantStatus(t, http.StatusOK, known, "POST", acquire, "")
	wantStatus(t, http.StatusOK, anonymous, "GET", node.URL+"/metrics", token)
}

func TestClientCertificateIsNotReplacedByTheAdminToken(t *testing.T) {
	ca, dir := testca.New(t), t.TempDir()
	node := start(t, io.Discard, "--data-dir", dir, "--secure", "--client-ca", ca.File())
	defer node.Stop()
	t.Setenv("LOCKD_DATA_DIR", dir)
	list := []string{"access", "list", "--addr", node.URL, "--cacert", filepath.Join(dir, datadir.Authorities)}
	wantExit(t, cli.ExitOK, "admin", list...)
	wantExit(t, cli.ExitFailed, "ci may not", append(list, certificateFlags(t, ca, ciCertificate)...)...)
}

func TestRemovedClientCAEndsWaitsAndStreams(t *testing.T) {
	for _, mode := range []string{"issued certificate", "broken own certificate"} {
		t.Run(mode, func(t *testing.T) {
			c, kept, dir := newCertificateTest(t), testca.New(t), testenv.ShortTempDir(t)
			files := c.config.TLS
			c.write(files.ClientCA, c.read(c.authority.File())+c.read(kept.File()))
			args := []string{"--data-dir", dir, "--secure", "--client-ca", files.ClientCA}
			if mode == "broken own certificate" {
				args = append(args, "--tls-cert", files.Cert, "--tls-key", files.Key)
			}
			node := start(t, io.Discard, args...)
			defer node.Stop()
			wantExit(t, cli.ExitOK, "", "access", "allow", "ci", "lock", "--data-dir", dir)
			removed, stays := clientWith(t, c.authority.Issue(ciCertificate)), clientWith(t, kept.Issue(ciCertificate))
			lock := node.URL + "/v1/namespaces/jobs/locks/a"
			if status, err := post(stays, lock+"/acquire", `{"ttl":"1h"}`); status != http.StatusOK {
				t.Fatal(status, err)
			}
			watch := func(client *http.Client) io.Reader {
				resp, err := client.Get(node.URL + "/v1/namespaces/jobs/events")
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { resp.Body.Close() })
				return resp.Body
			}
			removedEvents, events := watch(removed), watch(stays)
			waited := make(chan error, 1)
			go func() {
				_, err := post(removed, lock+"/acquire", `{"wait":"5m"}`)
				waited <- err
			}()
			readUntil(t, events, "event: queued")

			c.write(files.Key, "broken")
			c.write(files.ClientCA, c.read(kept.File()))
			if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
				t.Fatal(err)
			}
			if err := <-waited; err == nil || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the wait ended with %v", err)
			}
			if _, err := io.Copy(io.Discard, removedEvents); err == nil || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the stream ended with %v", err)
			}
			readUntil(t, events, "event: cancelled")
			if status, err := post(removed, lock+"/acquire", "{}"); err == nil {
				t.Errorf("a new connection got status %d", status)
			}
		})
	}
}

func post(client *http.Client, url, body string) (status int, err error) {
	resp, err := client.Post(url, "application/json", strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

func readUntil(t *testing.T, stream io.Reader, text string) {
	t.Helper()
	var read strings.Builder
	for !strings.HasSuffix(read.String(), text) {
		if _, err := io.CopyN(&read, stream, 1); err != nil {
			t.Fatalf("no %q in %q: %v", text, read.String(), err)
		}
	}
}
