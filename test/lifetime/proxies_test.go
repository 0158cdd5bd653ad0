package lifetime

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"lockd/internal/testing/proc"
)

// A route is a way from clients to the cluster.
type route struct {
	name  string
	addrs []string
}

// nginx hides the address of the leader, so its clients depend on it for every request. It is a
// single process, which a fault can pause.
const nginxConfig = `daemon off;
master_process off;
pid nginx.pid;
events {}
http {
	access_log off;
	client_body_temp_path body;
	proxy_temp_path proxy;
	fastcgi_temp_path fastcgi;
	uwsgi_temp_path uwsgi;
	scgi_temp_path scgi;
	upstream lockd {
%s	}
	server {
		listen %s;
		location / {
			proxy_pass http://lockd;
			proxy_set_header Host $http_host;
			proxy_hide_header Lockd-Leader;
		}
	}
}
`

func (w *world) startNginx() (route, *os.Process) {
	addr, dir := proc.FreeAddress(w.t), w.t.TempDir()
	var servers strings.Builder
	for _, node := range w.cluster.addrs(restPort) {
		fmt.Fprintf(&servers, "\t\tserver %s fail_timeout=1s;\n", node)
	}
	config := w.writeConfig("nginx.conf", fmt.Sprintf(nginxConfig, &servers, addr))
	process := w.startServer(exec.Command("nginx", "-p", dir, "-c", config, "-e", "stderr"), addr)
	return route{"nginx", []string{addr}}, process
}

const haproxyDefaults = `global
	nbthread 1
	maxconn 500
defaults
	mode http
	balance roundrobin
	option redispatch 1
	retries 4
	timeout connect 1s
	timeout client 1m
	timeout server 1m
`

// startHAProxy returns a route to the REST API and one to the API of Consul.
func (w *world) startHAProxy() (rest, consul route) {
	config := haproxyDefaults
	listen := func(port string) route {
		addr := proc.FreeAddress(w.t)
		config += fmt.Sprintf("listen port%s\n\tbind %s\n", port, addr)
		for i, node := range w.cluster.addrs(port) {
			config += fmt.Sprintf("\tserver n%d %s\n", i+1, node)
		}
		return route{"haproxy", []string{addr}}
	}
	rest, consul = listen(restPort), listen(consulPort)
	w.startServer(exec.Command("haproxy", "-db", "-f", w.writeConfig("haproxy.cfg", config)), rest.addrs[0])
	return rest, consul
}

func (w *world) writeConfig(name, text string) (path string) {
	path = filepath.Join(w.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		w.t.Fatal(err)
	}
	return path
}

// startServer starts a process that runs until the end of the test, and waits until it listens.
func (w *world) startServer(cmd *exec.Cmd, addr string) *os.Process {
	name := cmd.Args[0]
	output := w.createLog(name + ".log")
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Start(); err != nil {
		w.t.Fatalf("the test needs %s: %v", name, err)
	}
	w.t.Cleanup(func() {
		if err := cmd.Process.Kill(); err != nil {
			w.t.Errorf("kill %s: %v", name, err)
		}
		w.logf("%s exited: %v", name, cmd.Wait())
	})
	w.await(name+" listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return cmd.Process
}
