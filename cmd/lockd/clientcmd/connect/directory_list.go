package connect

// A client's file "addresses" may list the nodes, or something that only its author understands: a proxy, addresses
// behind NAT, or the few nodes that a firewall lets through. Only the first kind may follow the cluster, and once a
// node has been replaced, it looks like the others. So a list that is seen to equal the nodes' addresses gets a stamp,
// which is a comment with the list's checksum. An edit voids the stamp until the list equals the nodes' again.

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"

	"lockd/api"
)

const stampFormat = "# lockd keeps this list current unless you edit it: cluster %s version %d checksum %x"

// commentPattern is the rule of package client, for one line.
var commentPattern = regexp.MustCompile(`(^|\s)#.*`)

// addressList is the content of a file "addresses".
type addressList struct {
	lines []addressLine // without the stamp
	stamp listStamp     // zero if there is none
}

// addressLine is a line as it was written, with its addresses.
type addressLine struct {
	text  string
	addrs []Address
}

// listStamp says which api.NodeAddresses a list was equal to.
type listStamp struct {
	cluster  string
	version  uint64
	checksum uint32
}

func parseAddressList(text string) (addressList, error) {
	var list addressList
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		line = strings.TrimRight(line, "\r\n")
		var stamp listStamp
		if _, err := fmt.Sscanf(line, stampFormat, &stamp.cluster, &stamp.version, &stamp.checksum); err == nil {
			list.stamp = stamp
			continue
		}
		addrs, err := parseAddresses(commentPattern.ReplaceAllString(line, ""))
		if err != nil {
			return addressList{}, err
		}
		list.lines = append(list.lines, addressLine{line, addrs})
	}
	return list, nil
}

func (l addressList) String() string {
	var text strings.Builder
	for _, line := range l.lines {
		fmt.Fprintln(&text, line.text)
	}
	fmt.Fprintf(&text, stampFormat+"\n", l.stamp.cluster, l.stamp.version, l.stamp.checksum)
	return text.String()
}

func (l addressList) hosts() (hosts []string) {
	for _, line := range l.lines {
		for _, addr := range line.addrs {
			hosts = append(hosts, addr.advertised())
		}
	}
	return hosts
}

func sortedSet(hosts []string) []string { return slices.Compact(slices.Sorted(slices.Values(hosts))) }

func checksumOf(hosts []string) uint32 {
	return crc32.ChecksumIEEE([]byte(strings.Join(sortedSet(hosts), ",")))
}

// isStamped reports whether the list has a stamp, and nobody has changed its addresses since.
func (l addressList) isStamped() bool {
	return l.stamp.cluster != "" && l.stamp.checksum == checksumOf(l.hosts())
}

// follow returns the list that should replace l, or false if l should stay.
//
// Another cluster changes no list unless isAuthority is set: it may be a node that has restarted empty, whose own list
// would lead all clients to it. Any cluster takes the list over as soon as both have the same addresses.
func (l addressList) follow(nodes *api.NodeAddresses, isAuthority bool) (next addressList, isChanged bool) {
	isSameCluster := l.stamp.cluster == nodes.Cluster
	if len(nodes.Addresses) == 0 || isSameCluster && nodes.Version < l.stamp.version {
		return l, false
	}
	stamp := listStamp{cluster: nodes.Cluster, version: nodes.Version, checksum: checksumOf(nodes.Addresses)}
	if slices.Equal(sortedSet(l.hosts()), sortedSet(nodes.Addresses)) {
		if l.isStamped() && isSameCluster {
			return l, false
		}
		return addressList{l.lines, stamp}, true
	}
	if !l.isStamped() || !isSameCluster && !isAuthority {
		return l, false
	}
	lines, err := l.linesFor(nodes.Addresses)
	if err != nil { // no client could read a list with that node's address
		return l, false
	}
	return addressList{lines, stamp}, true
}

// linesFor returns the lines with only the given hosts. Those that remain keep their order and their comments, and new
// ones come last, with the scheme of the first address. The first line is an address, for those who read it with head.
func (l addressList) linesFor(hosts []string) (lines []addressLine, err error) {
	isGone := func(addr Address) bool { return !slices.Contains(hosts, addr.advertised()) }
	var first Address
	for _, line := range l.lines {
		if len(line.addrs) > 0 {
			first = cmp.Or(first, line.addrs[0])
		}
		kept := slices.DeleteFunc(slices.Clone(line.addrs), isGone)
		if len(kept) == len(line.addrs) {
			lines = append(lines, line)
		} else if len(kept) > 0 {
			text := strings.Join(addressTexts(kept), ",") + commentPattern.FindString(line.text)
			lines = append(lines, addressLine{text, kept})
		}
	}
	listed := l.hosts()
	for _, host := range hosts {
		if slices.Contains(listed, host) {
			continue
		}
		addr, err := first.sibling(host)
		if err != nil {
			return nil, err
		}
		lines, listed = append(lines, addressLine{addr.String(), []Address{addr}}), append(listed, host)
	}
	top := slices.IndexFunc(lines, func(line addressLine) bool { return len(line.addrs) > 0 })
	return slices.Concat(lines[top:top+1], lines[:top], lines[top+1:]), nil
}
