package connect

import (
	"errors"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"lockd/client"
)

// Address is the REST address of a node or a proxy: host:port, or a URL. It keeps the user's spelling, because a CA
// file selects HTTPS only for an address without a scheme, and nested commands compare their addresses as text.
type Address struct {
	scheme string  // as written, with "://"; "" if it was left out
	rest   string  // all that follows the scheme
	url    url.URL // with the scheme http if it was left out
}

// parseAddresses parses lists such as LOCKD_ADDR, by the rules of package client.
func parseAddresses(lists ...string) ([]Address, error) {
	var addrs []Address
	for _, list := range lists {
		texts, err := client.ParseAddrs(list)
		if err != nil {
			return nil, err
		}
		for _, text := range texts {
			addr, err := parseAddress(text)
			if err != nil {
				return nil, err
			}
			addrs = append(addrs, addr)
		}
	}
	return addrs, nil
}

func parseAddress(text string) (Address, error) {
	addr, whole := Address{rest: text}, "http://"+text
	if scheme, rest, hasScheme := strings.Cut(text, "://"); hasScheme {
		addr, whole = Address{scheme: scheme + "://", rest: rest}, text
	}
	parsed, err := url.Parse(whole)
	if err != nil {
		return Address{}, errors.New("a node's address is malformed") // the original quotes the password
	}
	addr.url = *parsed
	return addr, nil
}

func addressTexts(addrs []Address) (texts []string) {
	for _, addr := range addrs {
		texts = append(texts, addr.String())
	}
	return texts
}

// String returns the address as it was written, including any password.
func (a Address) String() string { return a.scheme + a.rest }

// URL returns a copy of the address as a URL.
func (a Address) URL() *url.URL { return &a.url }

// IsHTTPS reports whether requests to the address use TLS.
func (a Address) IsHTTPS() bool { return a.url.Scheme == "https" }

// IsElsewhere reports whether the address is not certainly on this machine.
func (a Address) IsElsewhere() bool { return IsElsewhere(a.url.Host) }

// IsElsewhere reports whether a host, with or without a port, is not certainly this machine.
func IsElsewhere(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	return name != "localhost" && !net.ParseIP(name).IsLoopback()
}

// advertised returns the address as a node would advertise it. One with a path or a password equals no node's.
func (a Address) advertised() string { return strings.TrimRight(a.rest, "/") }

// sibling returns the address of another node, with the same scheme.
func (a Address) sibling(advertised string) (Address, error) {
	return parseAddress(a.scheme + advertised)
}

// reaches reports whether a loopback address leads to the listener at listenAddr.
func (a Address) reaches(listenAddr string) bool {
	listener, err := netip.ParseAddrPort(listenAddr)
	if err != nil {
		return false
	}
	port := a.url.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[a.url.Scheme]
	}
	host, ip := a.url.Hostname(), listener.Addr()
	isSameHost := ip.IsUnspecified() || host == ip.String() || host == "localhost" && ip.IsLoopback()
	return isSameHost && port == strconv.Itoa(int(listener.Port()))
}

// preferHTTPS selects HTTPS for each address whose scheme was left out.
func preferHTTPS(addrs []Address) {
	for i, addr := range addrs {
		if addr.scheme == "" {
			addrs[i].scheme, addrs[i].url.Scheme = "https://", "https"
		}
	}
}
