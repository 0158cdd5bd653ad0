package lifetime

import (
	"encoding/csv"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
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
events {
	worker_connections 4096; # the crowds need 960 for their waiters alone
}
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

// haproxyDefaults has the timeouts of deploy/proxies. With shorter ones, Consul's client would get a 504 for its
// blocking query, and give up its lock.
const haproxyDefaults = `global
	nbthread 1
	maxconn 500
defaults
	mode http
	balance roundrobin
	option redispatch 1
	retries 4
	timeout connect 1s
	timeout client 11m
	timeout server 11m
`

// serviceOptions imitate the Service and the readiness probe of deploy/kubernetes: new connections go to nodes that are
// ready, and each stays with its node.
const serviceOptions = `	mode tcp
	option httpchk GET /readyz
	timeout check 2s
	default-server check inter 2s fall 3 rise 1
`

// haproxyRoutes are the addresses of one haproxy process.
type haproxyRoutes struct {
	rest, consul route // choose a node for each request
	service      route
	statsAddr    string
}

func (w *world) startHAProxy() haproxyRoutes {
	h := haproxyRoutes{statsAddr: proc.FreeAddress(w.t)}
	config := haproxyDefaults + fmt.Sprintf("listen stats\n\tbind %s\n\tstats uri /\n", h.statsAddr)
	listen := func(name, port, options string) route {
		addr := proc.FreeAddress(w.t)
		config += fmt.Sprintf("listen %s%s\n\tbind %s\n%s", name, port, addr, options)
		for i, node := range w.cluster.addrs(port) {
			config += fmt.Sprintf("\tserver n%d %s\n", i+1, node)
		}
		return route{name, []string{addr}}
	}
	h.rest, h.consul = listen("haproxy", restPort, ""), listen("haproxy", consulPort, "")
	h.service = listen("service", restPort, serviceOptions)
	w.startServer(exec.Command("haproxy", "-db", "-f", w.writeConfig("haproxy.cfg", config)), h.rest.addrs[0])
	return h
}

// countServiceConnections returns the open connections of the route service, by node.
func (w *world) countServiceConnections() map[string]int {
	const proxyColumn, serverColumn, connectionsColumn = 0, 1, 4
	response, err := http.Get("http://" + w.haproxy.statsAddr + "/;csv")
	if err != nil {
		w.t.Fatal(err)
	}
	defer response.Body.Close()
	rows, err := csv.NewReader(response.Body).ReadAll()
	if err != nil {
		w.t.Fatalf("statistics of haproxy: %v", err)
	}
	counts := make(map[string]int)
	for _, row := range rows {
		if row[proxyColumn] == w.haproxy.service.name+restPort {
			if counts[row[serverColumn]], err = strconv.Atoi(row[connectionsColumn]); err != nil {
				w.t.Fatalf("statistics of haproxy: %v", err)
			}
		}
	}
	return counts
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
