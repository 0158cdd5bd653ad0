package source

import (
	"strings"
	"testing"
)

func TestClassesOfAddresses(t *testing.T) {
	for remote, want := range map[string]struct{ private, loopback bool }{
		"127.0.0.1:1": {true, true}, "127.9.9.9:1": {true, true}, "[::1]:1": {true, true},
		"[::ffff:127.0.0.1]:1": {true, true},

		"10.0.0.1:1": {private: true}, "172.16.0.1:1": {private: true}, "172.31.255.255:1": {private: true},
		"192.168.0.1:1": {private: true}, "169.254.7.7:1": {private: true}, "[fd00::1]:1": {private: true},
		"[fe80::1%eth0]:1": {private: true}, "[::ffff:10.0.0.1]:1": {private: true},

		"203.0.113.1:1": {}, "172.15.255.255:1": {}, "172.32.0.0:1": {}, "100.64.0.1:1": {}, "0.0.0.0:1": {},
		"[2001:db8::1]:1": {}, "[::ffff:203.0.113.1]:1": {}, "[64:ff9b::10.0.0.1]:1": {},
		"localhost:1": {}, "127.0.0.1": {}, "": {},
	} {
		check := func(name string, err error, isAllowed bool) {
			if (err == nil) != isAllowed {
				t.Errorf("%s(%q) = %v", name, remote, err)
			}
			for _, part := range []string{remote, "--secure", "--insecure"} {
				if err != nil && !strings.Contains(err.Error(), part) {
					t.Errorf("%q does not name %s", err, part)
				}
			}
		}
		check("CheckPrivate", CheckPrivate(remote), want.private)
		check("CheckLoopback", CheckLoopback(remote), want.loopback)
	}
}
