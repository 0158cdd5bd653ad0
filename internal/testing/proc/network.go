package proc

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"lockd/internal/testing/soak"
)

// TesterHost is the host name of the test process in a Network.
const TesterHost = "tester"

// Network connects the nodes of one cluster. Each node runs in a network namespace with a
// TUN device as its only interface, and the test process routes the packets between these
// devices. So it can drop, delay or duplicate packets in each direction, without netem or
// firewall rules of the kernel.
//
// It needs root and iproute2. Its methods may be called from any goroutine.
type Network struct {
	t      T
	subnet [3]byte
	hosts  map[string]*networkHost
	wg     sync.WaitGroup // routers, and delayed packets

	mu         sync.Mutex
	random     *rand.Rand
	links      map[linkDirection]LinkConditions
	linkCounts map[linkDirection]*LinkCounts
}

// linkDirection is one direction between two hosts.
type linkDirection struct{ from, to string }

type networkHost struct {
	name             string
	address          net.IP
	networkNamespace string // "": that of the test process
	tunDevice        *os.File
}

// LinkConditions describes one direction between two hosts. The zero value delivers every
// packet at once.
type LinkConditions struct {
	DropRate      float64 // from 0 to 1
	DuplicateRate float64 // from 0 to 1
	Delay         time.Duration
	// Jitter is the maximum of a random delay besides Delay. It reorders packets.
	Jitter time.Duration
	// OnlyToPort, if set, limits the conditions to TCP packets for this port. Connections that the other host has
	// opened are then not affected.
	OnlyToPort uint16
	// MTU, if set, drops larger packets without notifying their sender.
	MTU int
}

// appliesTo takes an IPv4 packet.
func (l LinkConditions) appliesTo(packet []byte) bool {
	if l.OnlyToPort == 0 {
		return true
	}
	header := int(packet[0]&0x0f) * 4
	isTCP := packet[9] == unix.IPPROTO_TCP && len(packet) >= header+4
	return isTCP && binary.BigEndian.Uint16(packet[header+2:]) == l.OnlyToPort
}

// CutLink drops every packet.
var CutLink = LinkConditions{DropRate: 1}

// LinkCounts counts the packets of one direction.
type LinkCounts struct{ Delivered, Dropped, Delayed, Duplicated int }

var networkCount atomic.Int64 // makes the names of namespaces and devices unique in this process

// NewNetwork creates a network for the nodes n1, n2 and so on. It is removed at the end
// of the test.
func NewNetwork(t T, nodes int) *Network {
	t.Helper()
	n := &Network{t: t, hosts: map[string]*networkHost{}, links: map[linkDirection]LinkConditions{}, linkCounts: map[linkDirection]*LinkCounts{}}
	n.random = rand.New(rand.NewPCG(soak.Seed(1), 0))
	removeStale(t)
	number := networkCount.Add(1)
	n.subnet = freeSubnet(t, number)
	t.Cleanup(n.wg.Wait) // after the devices are closed
	n.addHost(&networkHost{name: TesterHost}, 250, fmt.Sprintf("lk%d-%d", os.Getpid(), number))
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		h := &networkHost{name: name, networkNamespace: fmt.Sprintf("lockd-%d-%d-%s", os.Getpid(), number, name)}
		runIPCommand(t, "netns", "add", h.networkNamespace)
		t.Cleanup(func() { runIPCommand(t, "netns", "del", h.networkNamespace) })
		n.addHost(h, byte(i+1), fmt.Sprintf("lk%d-%d%s", os.Getpid(), number, name))
		runIPCommand(t, "-n", h.networkNamespace, "link", "set", "lo", "up")
	}
	for _, h := range n.hosts {
		n.wg.Go(func() { n.routePackets(h) })
	}
	return n
}

// addHost creates the TUN device and the address of a host.
func (n *Network) addHost(h *networkHost, number byte, device string) {
	n.t.Helper()
	h.address = net.IPv4(n.subnet[0], n.subnet[1], n.subnet[2], number)
	file, err := openTUN(device)
	if err != nil {
		n.t.Fatalf("TUN device %s: %v", device, err)
	}
	h.tunDevice = file
	n.t.Cleanup(func() { file.Close() })
	n.hosts[h.name] = h
	in := []string{}
	if h.networkNamespace != "" {
		// The device moves to the namespace, and its file stays in this process.
		runIPCommand(n.t, "link", "set", device, "netns", h.networkNamespace)
		in = []string{"-n", h.networkNamespace}
	}
	runIPCommand(n.t, append(in, "address", "add", h.address.String()+"/24", "dev", device)...)
	runIPCommand(n.t, append(in, "link", "set", device,
		"mtu", fmt.Sprint(tunDeviceMTU), "txqueuelen", fmt.Sprint(tunQueueLength), "up")...)
}

// tunQueueLength has room for a packet from each of thousands of connections. A full queue would drop packets on links
// that the test believes to be whole.
const tunQueueLength = 20000

// tunDeviceMTU is large because each packet costs two system calls.
const tunDeviceMTU = 9000

// removeStale removes the namespaces that killed test processes have left. The name of a
// namespace contains the id of its process.
func removeStale(t T) {
	t.Helper()
	names, _ := filepath.Glob("/run/netns/lockd-*") // fails only for a malformed pattern
	for _, path := range names {
		name := filepath.Base(path)
		var pid, number int
		if _, err := fmt.Sscanf(name, "lockd-%d-%d-", &pid, &number); err != nil {
			continue
		}
		if _, err := os.Stat(fmt.Sprint("/proc/", pid)); !errors.Is(err, os.ErrNotExist) {
			continue
		}
		// Another test process may remove it at the same time.
		if out, err := exec.Command("ip", "netns", "del", name).CombinedOutput(); err != nil {
			t.Logf("ip netns del %s: %v: %s", name, err, out)
		}
	}
}

// freeSubnet returns a subnet that no interface of the machine uses. number is the number of
// the network in this process, and spreads the search.
func freeSubnet(t T, number int64) [3]byte {
	t.Helper()
	used, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for i := range int64(1 << 15) {
		at := (int64(os.Getpid()) + 251*number + i) % (1 << 15)
		subnet := [3]byte{10, byte(128 + at>>8), byte(at)}
		block := net.IPNet{IP: net.IPv4(subnet[0], subnet[1], subnet[2], 0), Mask: net.CIDRMask(24, 32)}
		if !slices.ContainsFunc(used, func(a net.Addr) bool {
			other, ok := a.(*net.IPNet)
			return ok && (other.Contains(block.IP) || block.Contains(other.IP))
		}) {
			return subnet
		}
	}
	t.Fatal("no free subnet in 10.128.0.0/9")
	return [3]byte{}
}

func runIPCommand(t T, args ...string) {
	t.Helper()
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v: %s", strings.Join(args, " "), err, out)
	}
}

// routePackets forwards the packets of a host until the network is closed.
func (n *Network) routePackets(from *networkHost) {
	buf := make([]byte, 64<<10)
	for {
		size, err := from.tunDevice.Read(buf)
		if err != nil {
			if !errors.Is(err, os.ErrClosed) {
				n.t.Errorf("read TUN device of %s: %v", from.name, err)
			}
			return
		}
		if to := n.destination(buf[:size]); to != nil && to != from {
			n.passPacket(from, to, buf[:size])
		}
	}
}

// destination returns the host to which an IPv4 packet is addressed, nil for any other
// packet.
func (n *Network) destination(packet []byte) *networkHost {
	if len(packet) < 20 || packet[0]>>4 != 4 {
		return nil // such as neighbour discovery of IPv6
	}
	to := net.IP(packet[16:20])
	for _, h := range n.hosts {
		if h.address.Equal(to) {
			return h
		}
	}
	return nil
}

// passPacket drops, delays or duplicates a packet according to its link, and delivers it. A packet
// that the device refuses is lost, as on any network.
func (n *Network) passPacket(from, to *networkHost, packet []byte) {
	way := linkDirection{from.name, to.name}
	n.mu.Lock()
	link, counts := n.links[way], cmp.Or(n.linkCounts[way], &LinkCounts{})
	n.linkCounts[way] = counts
	if !link.appliesTo(packet) {
		link = LinkConditions{}
	}
	copies := 1
	switch {
	case n.random.Float64() < link.DropRate, link.MTU > 0 && len(packet) > link.MTU:
		counts.Dropped++
		n.mu.Unlock()
		return
	case n.random.Float64() < link.DuplicateRate:
		counts.Duplicated++
		copies = 2
	}
	counts.Delivered++
	if link.Delay+link.Jitter > 0 {
		counts.Delayed++
	}
	delays := make([]time.Duration, copies)
	for i := range delays {
		delays[i] = link.Delay + time.Duration(n.random.Int64N(int64(link.Jitter)+1))
	}
	n.mu.Unlock()
	for _, delay := range delays {
		if delay == 0 {
			_, _ = to.tunDevice.Write(packet)
			continue
		}
		late := append([]byte(nil), packet...)
		n.wg.Go(func() {
			time.Sleep(delay)
			_, _ = to.tunDevice.Write(late)
		})
	}
}

// Address returns the IP address of a host.
func (n *Network) Address(host string) string { return n.hosts[host].address.String() }

// SetLink sets the conditions from one host to another.
func (n *Network) SetLink(from, to string, l LinkConditions) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links[linkDirection{from, to}] = l
}

// HealLinks makes all links deliver every packet at once.
func (n *Network) HealLinks() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.links)
}

// TakeCounts returns the counts of all links since the last call.
func (n *Network) TakeCounts() (total LinkCounts) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.linkCounts {
		total.Delivered += c.Delivered
		total.Dropped += c.Dropped
		total.Delayed += c.Delayed
		total.Duplicated += c.Duplicated
	}
	clear(n.linkCounts)
	return total
}
