package main

import (
	"archive/zip"
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/cmd/lockd/listener"
	"lockd/internal/pki"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testenv"
)

// sharedCAFlags returns the flags of a node that may create a cluster. One file has the CAs and the key.
func sharedCAFlags(file string) []string {
	return []string{"--secure", "--peer-ca", file, "--peer-ca-key", file, "--create-until", proc.CreateUntil()}
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s has %q, want %q: %v", path, got, want, err)
	}
}

func TestNodeSignsItsCertificate(t *testing.T) {
	root := testca.NewCA(t, testca.CARequest{Name: "root", Edit: func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(2 * time.Hour)
	}})
	ca := testca.NewCA(t, testca.CARequest{Name: "lockd", Issuer: root})
	certificates := testca.PEM(root, ca)
	file, dir := writeFile(t, ca.KeyPEM(t)+certificates), filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, append(sharedCAFlags(file), "--data-dir", dir)...)
	defer node.Stop()
	node.Authorities = filepath.Join(dir, datadir.Authorities)
	wantFile(t, node.Authorities, certificates)

	addr := strings.TrimPrefix(node.URL, "https://")
	proc.Eventually(t, hangTimeout, "the node is ready", func() bool {
		status, _, _ := lockd(t, append([]string{"health", "--listen", addr}, sharedCAFlags(file)[:5]...)...)
		return status == cli.ExitOK
	})
	t.Setenv("LOCKD_ADDR", addr)
	t.Setenv("LOCKD_DATA_DIR", dir)
	wantExit(t, cli.ExitOK, "n1", "cluster", "status")
	wantExit(t, cli.ExitOK, certificates, "access", "ca")
	wantExit(t, cli.ExitFailed, "--peer-ca", "access", "invite", "n2")
	wantExit(t, cli.ExitFailed, "--peer-ca", "access", "rotate-authority")

	mustRunAccess(t, "allow", "anyone", "metrics")
	resp, err := node.HTTPClient(t).Get(node.URL + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	for use, of := range map[string]*testca.CA{"ca": root, "peer": ca, "rest": ca} {
		want := fmt.Sprintf("expires_seconds{use=%q} %g\n", use, float64(of.Certificate.NotAfter.Unix()))
		if err != nil || !bytes.Contains(page, []byte(want)) {
			t.Errorf("the metrics lack %q: %v", want, err)
		}
	}

	backup, saved := filepath.Join(t.TempDir(), "backup.zip"), filepath.Join(t.TempDir(), "client")
	wantExit(t, cli.ExitOK, "", "cluster", "backup", backup)
	wantNoKeyInBackup(t, backup, ca)
	t.Setenv("LOCKD_ADDR", node.URL)
	t.Setenv("LOCKD_CACERT", file)
	mustRunAccess(t, "token", "job", "lock", "--save", saved)
	wantFile(t, filepath.Join(saved, datadir.Authorities), certificates)
}

func wantNoKeyInBackup(t *testing.T, path string, ca *testca.CA) {
	t.Helper()
	backup, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()
	secret, err := ca.Key.(*ecdsa.PrivateKey).Bytes()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range backup.File {
		part, err := f.Open()
		if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(part)
		if err != nil || bytes.Contains(content, secret) || bytes.Contains(content, []byte("PRIVATE KEY")) {
			t.Errorf("%s has a key, or is unreadable: %v", f.Name, err)
		}
	}
}

func TestTLSCertReplacesTheSignedOneForClients(t *testing.T) {
	c, ca, dir := newCertificateTest(t), testca.NewCA(t, testca.CARequest{Name: "lockd"}), t.TempDir()
	node := start(t, io.Discard, append(sharedCAFlags(writeFile(t, testca.PEM(ca)+ca.KeyPEM(t))),
		"--data-dir", dir, "--tls-cert", c.config.TLS.Cert, "--tls-key", c.config.TLS.Key)...)
	defer node.Stop()
	client := c.httpClient()
	defer client.CloseIdleConnections()
	resp, err := client.Head(node.URL + "/healthz")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if _, err := os.Stat(filepath.Join(dir, datadir.Authorities)); err == nil {
		t.Error("local commands would trust the wrong CA")
	}
}

func TestWrongSharedCAStopsTheStart(t *testing.T) {
	ca := testca.NewCA(t, testca.CARequest{Name: "lockd"})
	early := testca.NewCA(t, testca.CARequest{Name: "early", Edit: func(c *x509.Certificate) {
		c.NotBefore = time.Now().Add(time.Hour)
	}})
	good := writeFile(t, testca.PEM(ca)+ca.KeyPEM(t))
	t.Setenv(configExitVariable, "78")
	for _, tt := range []struct {
		args   []string
		status int
		want   string
	}{
		{append(sharedCAFlags(good), "--client-ca", good), 78, `client-ca: "CN=lockd" is a signing CA`},
		{append(sharedCAFlags(good), "--peer-ca-key=/nonexistent"), 78, "peer-ca-key: open /nonexistent"},
		{sharedCAFlags(writeFile(t, testca.PEM(ca)+early.KeyPEM(t))), 78, "fits no certificate"},
		{sharedCAFlags(writeFile(t, testca.PEM(early)+early.KeyPEM(t))), cli.ExitFailed, "check the clock"},
		{[]string{"--secure", "--peer-ca-key", good}, 78, "peer-ca: no file"},
		{sharedCAFlags(good)[1:], 78, "peer-ca-key: needs secure"},
		{append(sharedCAFlags(good), "--peer-cert", good), 78, "peer-cert: leave it out"},
		{append(sharedCAFlags(good), "--peer-names=*.example"), 78, "peer-names: leave it out"},
	} {
		dir := filepath.Join(t.TempDir(), "data")
		serve := []string{"serve", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--data-dir", dir}
		wantExit(t, tt.status, tt.want, slices.Concat(serve, tt.args)...)
		if _, err := os.Stat(dir); err == nil {
			t.Errorf("%s: the data directory was created", tt.want)
		}
	}
}

func TestKeyInPlaceOfAPathIsNotPrinted(t *testing.T) {
	ca := testca.NewCA(t, testca.CARequest{Name: "lockd"})
	key, certificate := ca.KeyPEM(t), writeFile(t, testca.PEM(ca))
	encoded := base64.StdEncoding.EncodeToString([]byte(key)) // as in the manifest of a Secret
	for _, value := range []string{key, "Bag Attributes\n" + key, encoded} {
		t.Setenv("LOCKD_PEER_CA_KEY", value)
		status, _, stderr := lockd(t, "serve", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--secure",
			"--data-dir", t.TempDir(), "--peer-ca", certificate)
		isLeaked := strings.Contains(stderr, strings.Split(key, "\n")[2]) || strings.Contains(stderr, encoded[100:140])
		if status == cli.ExitOK || isLeaked || !strings.Contains(stderr, "peer-ca-key: has PEM in place of a path") {
			t.Errorf("status %d: %s", status, stderr)
		}
	}
}

// lineLog passes on the lines of a log.
type lineLog chan string

func (l lineLog) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestReloadedClientCAMustBeSeparate(t *testing.T) {
	ca := testca.NewCA(t, testca.CARequest{Name: "lockd"})
	shared, err := pki.ParseSharedCA([]byte(testca.PEM(ca)), []byte(ca.KeyPEM(t)))
	if err != nil {
		t.Fatal(err)
	}
	c, log := newCertificateTest(t), make(lineLog, 10)
	files, err := listener.LoadTLSFiles("", "", c.config.TLS.ClientCA, zerolog.New(log))
	if err != nil {
		t.Fatal(err)
	}
	if err := files.AdmitNodeCA(shared); err != nil {
		t.Fatal(err)
	}
	c.write(c.config.TLS.ClientCA, testca.PEM(testca.NewCA(t, testca.CARequest{Name: "clients", Issuer: ca})))
	ctx, reload := pki.WithReload(t.Context())
	reload()
	go files.Follow(ctx)
	if line := <-log; !strings.Contains(line, "is below a signing CA") || !strings.Contains(line, "keeps the old one") {
		t.Error(line)
	}
}

func TestSignedNames(t *testing.T) {
	c := defaultConfig()
	c.Secure, c.Addrs.Listen, c.Addrs.AllowedHosts = true, ":8080", []string{"lockd.example"}
	names := c.signedNames("[::]:8080", "10.0.0.4:7080")
	if names.Node != "n1" || !slices.Equal(names.Hosts, []string{"10.0.0.4", "lockd.example"}) {
		t.Errorf("%+v", names)
	}
	c.Addrs.AdvertisePeer = "n1.nodes:7080"
	c.Addrs.AdvertiseListen = "n1.example:8080"
	names = c.signedNames("[::]:8080", "[::]:7080")
	for _, host := range []string{"n1.example", "n1.nodes", "localhost", "127.0.0.1", "::1"} {
		if !slices.Contains(slices.Concat(names.Hosts, names.OptionalHosts), host) {
			t.Errorf("%s is missing in %+v", host, names)
		}
	}
	c.TLS.Cert = "rest.pem"
	if names := c.signedNames("[::]:8080", "[::]:7080"); !reflect.DeepEqual(names, pki.NodeNames{Node: "n1"}) {
		t.Errorf("with tls-cert: %+v", names)
	}
}

func TestUnlistedNodeJoins(t *testing.T) {
	for _, files := range []TLSConfig{{PeerCA: "a", PeerCAKey: "k"}, {PeerCA: "a", PeerCert: "c", PeerKey: "k"}} {
		c := defaultConfig()
		c.Secure, c.TLS, c.Cluster.Nodes = true, files, PeerAddrs{"n1": "a:7080", "n2": "b:7080"}
		if got := c.joiningIfUnlisted(); !reflect.DeepEqual(got, c) {
			t.Errorf("a listed node has %+v", got.Cluster)
		}
		c.Name = "n3"
		got := c.joiningIfUnlisted().Cluster
		if err := c.Validate(); err != nil || got.Nodes != nil || !slices.Equal(got.JoinAddrs, []string{"a:7080", "b:7080"}) {
			t.Errorf("%+v: %v", got, err)
		}
		c.Addrs.PeerListen = ":7080"
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "set advertise-peer") {
			t.Errorf("without an address: %v", err)
		}
	}
}
