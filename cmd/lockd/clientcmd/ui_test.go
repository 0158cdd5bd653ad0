package clientcmd

import "testing"

func TestSSHLogin(t *testing.T) {
	for _, test := range []struct{ connection, sudoUser, self, want string }{
		{"", "", "root@n1", "root@n1"},
		{"", "alice", "root@n1", "alice@n1"},
		{"", "", "alice@corp.example@n1", "alice@corp.example@n1"},
		{"192.0.2.7 50000 10.0.0.1 22", "", "root@n1", "root@10.0.0.1"},
		{"192.0.2.7 50000 10.0.0.1 2222", "alice", "root@n1", "-p 2222 alice@10.0.0.1"},
		{"2001:db8::7 50000 2001:db8::1 22", "", "root@n1", "root@2001:db8::1"},
		{"127.0.0.1 50000 127.0.0.1 2222", "", "root@n1", "root@n1"},
		{"UNKNOWN 65535 UNKNOWN 65535", "", "root@n1", "root@n1"}, // sshd without a socket
		{"10.0.0.1", "", "root@n1", "root@n1"},
	} {
		if got := sshLogin(test.connection, test.sudoUser, test.self); got != test.want {
			t.Errorf("%+v: %s", test, got)
		}
	}
}
