//go:build browser

package e2e

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// proxyConfig is what an administrator adds to Debian's configuration of nginx or haproxy. It has the addresses of
// the files in deploy/proxies.
type proxyConfig struct {
	name    string
	program string
	text    string
	subPath string
	// isDocumented marks the configurations of the manual, which promise more than the bare ones.
	isDocumented bool
}

// isTCP reports whether the proxy forwards bytes, and so cannot change headers.
func (c proxyConfig) isTCP() bool { return strings.Contains(c.text, "mode tcp") }

// documentedConfig returns a file of deploy/proxies.
func documentedConfig(t *testing.T, name string) string {
	t.Helper()
	return manual.Read(t, "deploy/proxies/"+name)
}

// replacePattern makes an edit that the manual asks its readers to make.
func replacePattern(t *testing.T, text, pattern, replacement string) string {
	t.Helper()
	found := regexp.MustCompile(pattern)
	if !found.MatchString(text) {
		t.Fatalf("%s is not in:\n%s", pattern, text)
	}
	return found.ReplaceAllLiteralString(text, replacement)
}

// tlsNginxUnderSubPath combines two files, as the comment in nginx-sub-path.conf describes.
func tlsNginxUnderSubPath(t *testing.T) string {
	location := regexp.MustCompile(`(?s)location /lockd/ \{.*\n    \}`).
		FindString(documentedConfig(t, "nginx-sub-path.conf"))
	location = replacePattern(t, location, `proxy_pass http://`, "proxy_pass https://")
	return replacePattern(t, documentedConfig(t, "nginx-tls.conf"), `(?s)location / \{.*\n    \}`, location)
}

// decodingNginx is the usual way to serve a sub-path. It decodes paths, speaks HTTP/1.0 and replaces Host.
var decodingNginx = proxyConfig{
	name: "bare-nginx-sub-path", program: "nginx", subPath: "/lockd",
	text: "server { listen 80; location /lockd/ { proxy_pass http://10.0.0.1:8080/; } }",
}

func plainProxyConfigs(t *testing.T) []proxyConfig {
	return []proxyConfig{
		{"nginx", "nginx", documentedConfig(t, "nginx.conf"), "", true},
		{"nginx-sub-path", "nginx", documentedConfig(t, "nginx-sub-path.conf"), "/lockd", true},
		{"haproxy", "haproxy", documentedConfig(t, "haproxy.cfg"), "", true},
		{"haproxy-sub-path", "haproxy", documentedConfig(t, "haproxy-sub-path.cfg"), "/lockd", true},
		{"bare-nginx", "nginx", "server { listen 80; location / { proxy_pass http://10.0.0.1:8080; } }", "", false},
		{"bare-haproxy", "haproxy", "listen lockd\n bind :80\n server n1 10.0.0.1:8080\n", "", false},
		decodingNginx,
	}
}

func tlsProxyConfigs(t *testing.T) []proxyConfig {
	return []proxyConfig{
		{"nginx", "nginx", documentedConfig(t, "nginx-tls.conf"), "", true},
		{"nginx-sub-path", "nginx", tlsNginxUnderSubPath(t), "/lockd", true},
		{"haproxy", "haproxy", documentedConfig(t, "haproxy-tls.cfg"), "", true},
	}
}

// Debian's configurations have these settings for a system service, which a test must leave alone.
var (
	nginxService   = regexp.MustCompile(`(?m)^\s*(user|worker_processes|pid|\w+_log|include .*/conf\.d/\S+)\b.*$`)
	haproxyService = regexp.MustCompile(`(?m)^\s*(log|chroot|stats|user|group|daemon)\b.*$`)
)

const nginxFiles = `access_log off; client_body_temp_path body; proxy_temp_path proxy;
fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
`

// withDebianDefaults returns the complete configuration. For those of the manual, it shortens the default time-outs
// to a second, so that a short wait shows whether they are overridden.
func (c proxyConfig) withDebianDefaults(t *testing.T) string {
	t.Helper()
	path := map[string]string{"nginx": "/etc/nginx/nginx.conf", "haproxy": "/etc/haproxy/haproxy.cfg"}[c.program]
	debian, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("the test needs Debian's %s: %v", c.program, err)
	}
	if c.program == "haproxy" {
		defaults := haproxyService.ReplaceAllString(string(debian), "")
		if c.isDocumented {
			defaults += "\n timeout client 1s\n timeout server 1s\n"
		}
		return "global\n nbthread 1\n maxconn 500\n" + defaults + c.text
	}
	site := nginxFiles + c.text
	if c.isDocumented {
		site = "proxy_read_timeout 1s;\n" + site
	}
	defaults := nginxService.ReplaceAllString(string(debian), "")
	return "daemon off; master_process off; pid nginx.pid;\n" +
		replacePattern(t, defaults, `include /etc/nginx/sites-enabled/\*;`, site)
}

// start runs the proxy until the end of the test, and returns its host, port and sub-path. The third node of the
// configuration is down. certDir stands for /etc/lockd.
func (c proxyConfig) start(t *testing.T, first, second *proc.Node, certDir string) string {
	t.Helper()
	addr, dir := proc.FreeAddress(t), t.TempDir()
	nodeAddr := func(n *proc.Node) string { return strings.TrimPrefix(n.URL, "http://") }
	config := strings.NewReplacer(
		"10.0.0.1:8080", nodeAddr(first), "10.0.0.2:8080", nodeAddr(second), "10.0.0.3:8080", proc.RefusingAddress(t),
		"listen 80", "listen "+addr, "listen 443", "listen "+addr, "bind :80", "bind "+addr, "bind :443", "bind "+addr,
		"/etc/lockd", certDir,
	).Replace(c.withDebianDefaults(t))
	path := filepath.Join(dir, "config")
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("haproxy", "-db", "-f", path)
	if c.program == "nginx" {
		cmd = exec.Command("nginx", "-p", dir, "-c", path, "-e", "stderr")
	}
	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cmd.Process.Kill(); err != nil {
			t.Error(err)
		}
		if err := cmd.Wait(); t.Failed() {
			t.Logf("%s: %v\n%s", c.program, err, &output)
		}
	})
	proc.Eventually(t, proc.Patience, c.program+" listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return addr + c.subPath
}
