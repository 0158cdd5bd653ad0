package proc

import (
	"errors"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/net/dns/dnsmessage"
)

// DNSCondition is what a NameServer does with queries.
type DNSCondition int

// The conditions of a NameServer.
const (
	DNSWorks DNSCondition = iota
	DNSFails              // it responds with SERVFAIL
	DNSHangs              // it does not respond
)

// NameServer is the DNS of the nodes in a Network. It runs in the test process, at the address of TesterHost. Its
// methods may be called from any goroutine.
type NameServer struct {
	network    *Network
	resolvConf string
	wrapper    string

	mu        sync.Mutex
	condition DNSCondition
	records   map[string][]string // the hosts of each name
}

// withOwnResolver runs $REAL_BINARY in a mount namespace in which $RESOLV_CONF and $HOSTS replace the machine's files.
const withOwnResolver = `#!/bin/sh
exec unshare --mount --propagation private sh -c \
  'mount --bind "$RESOLV_CONF" /etc/resolv.conf && mount --bind "$HOSTS" /etc/hosts && exec "$REAL_BINARY" "$@"' sh "$@"
`

// StartNameServer starts a name server without any names. It stops at the end of the test.
func (n *Network) StartNameServer() *NameServer {
	n.t.Helper()
	socket, err := net.ListenPacket("udp", n.Address(TesterHost)+":53")
	if err != nil {
		n.t.Fatal(err)
	}
	s := &NameServer{network: n, records: make(map[string][]string)}
	s.resolvConf = s.writeFile("nameserver " + n.Address(TesterHost) + "\n")
	s.wrapper = s.writeFile(withOwnResolver)
	n.t.Cleanup(func() { socket.Close() })
	n.wg.Go(func() { s.serve(socket) })
	return s
}

// writeFile returns the path of a new executable file. A shell writes it: a file that this process has open for
// writing could leak into a parallel test's fork, and not be executable.
func (s *NameServer) writeFile(content string) string {
	t := s.network.t
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	write := exec.Command("sh", "-c", `printf %s "$1" >"$0" && chmod +x "$0"`, path, content)
	if out, err := write.CombinedOutput(); err != nil {
		t.Fatalf("write %s: %v: %s", path, err, out)
	}
	return path
}

// Attach makes this the only name server of a node's future processes. Their hosts file has only localhost and the
// given lines. It may be called once for each node.
func (s *NameServer) Attach(n *Node, hostsLines ...string) {
	n.t.Helper()
	hosts := s.writeFile("127.0.0.1 localhost\n" + strings.Join(hostsLines, "\n") + "\n")
	n.Env = append(n.Env, "RESOLV_CONF="+s.resolvConf, "HOSTS="+hosts, "REAL_BINARY="+n.binaryPath)
	n.SetBinary(s.wrapper)
}

// SetName gives a name the addresses of some hosts of the network. Without any, the name does not exist.
func (s *NameServer) SetName(name string, hosts ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[name+"."] = hosts
}

// SetCondition applies to the queries that arrive from now on.
func (s *NameServer) SetCondition(c DNSCondition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.condition = c
}

func (s *NameServer) serve(socket net.PacketConn) {
	packet := make([]byte, 1500)
	for {
		size, from, err := socket.ReadFrom(packet)
		var response []byte
		if err == nil {
			response, err = s.respond(packet[:size])
		}
		if response != nil {
			_, err = socket.WriteTo(response, from)
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			s.network.t.Errorf("name server: %v", err)
			return
		}
	}
}

// respond returns nil if the query gets no response.
func (s *NameServer) respond(query []byte) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil {
		return nil, err
	}
	if len(m.Questions) != 1 {
		return nil, errors.New("a query must have one question")
	}
	question := m.Questions[0]
	s.mu.Lock()
	condition, hosts := s.condition, s.records[question.Name.String()]
	s.mu.Unlock()
	m.Response, m.Authoritative, m.RecursionAvailable, m.Additionals = true, true, true, nil
	switch {
	case condition == DNSHangs:
		return nil, nil
	case condition == DNSFails:
		m.RCode = dnsmessage.RCodeServerFailure
	case len(hosts) == 0:
		m.RCode = dnsmessage.RCodeNameError
	case question.Type == dnsmessage.TypeA:
		for _, host := range hosts {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET},
				Body:   &dnsmessage.AResource{A: [4]byte(s.network.hosts[host].address.To4())},
			})
		}
	}
	return m.Pack()
}
