//go:build systemd

package packaging

import (
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

const packageConfig = "/etc/lockd/lockd.yaml"

// refuse runs a line that must fail, and returns its output.
func (c *container) refuse(line string) string {
	c.t.Helper()
	return c.run("sh", "-c", "! "+line)
}

var otherFlag = regexp.MustCompile(`--(join|invitation|secure|listen|peer-listen|data-dir)\b`)

// requireFailedSetUp checks that lockd init or lockd join fails with a text, and leaves the settings and the service as
// they were.
func (c *container) requireFailedSetUp(line, want string) {
	c.t.Helper()
	const state = "cat " + packageConfig + "; systemctl show --property=UnitFileState,MainPID lockd"
	before := c.run("sh", "-c", state)
	output := c.refuse(line)
	if !strings.Contains(output, want) || otherFlag.MatchString(output) || strings.Contains(output, "remove that one") {
		c.t.Errorf("%s prints\n%s\nwant %q, and no advice that is harmful or cannot be followed", line, output, want)
	}
	if after := c.run("sh", "-c", state); after != before {
		c.t.Errorf("%s has failed, but has changed\n%s\nto\n%s", line, before, after)
	}
}

const joinN1 = "lockd join 10.0.0.1:7080"

// hereDocument returns the end of a command that gets an invitation on standard input.
func hereDocument(invitation string) string { return " <<END\n" + invitation + "\nEND" }

func withOtherSecret(invitation string) string {
	return invitation[:strings.LastIndex(invitation, "_")+1] + strings.Repeat("a", 32)
}

// checkFailedJoins makes n2 fail in the usual ways, while n1 is alone. None of them needs cleaning up.
func (s *site) checkFailedJoins(t *testing.T, invitation string) {
	input := hereDocument(invitation)
	s.n2.requireFailedSetUp("setpriv --reuid nobody "+joinN1+input, "sudo")
	s.n2.requireFailedSetUp(joinN1+" "+invitation, "lockd access revoke inv-")
	s.n2.requireFailedSetUp(joinN1+" </dev/null", "standard input has no invitation")
	s.n2.requireFailedSetUp(joinN1+" --name n1"+input, "another name with --name")
	s.n2.requireFailedSetUp(joinN1+" --address 10.0.0.9"+input, "10.0.0.2 (eth0)")
	s.n2.requireFailedSetUp(joinN1+hereDocument(withOtherSecret(invitation)), "was revoked, was used or has expired")
	s.n2.requireFailedSetUp("lockd join 10.0.0.1:8080"+input, "is an HTTP port")
	s.n2.requireFailedSetUp("timeout --signal=INT 2 lockd join 10.0.0.1:7081"+input, "you can repeat this command")

	if output := s.n1.run("lockd", "init"); invitationText.MatchString(output) {
		t.Errorf("a repeated init makes an invitation, although the first one is valid:\n%s", output)
	}
}

// checkRepeatedSetUp runs both commands on the nodes of a complete cluster.
func (s *site) checkRepeatedSetUp(t *testing.T, usedInvitation string) {
	join := joinN1 + hereDocument(usedInvitation)
	for node, line := range map[*container]string{s.n1: "lockd init", s.n2: join} {
		output := node.run("sh", "-c", "LOCKD_CLIENT_DIR=/nonexistent LOCKD_ADDR=127.0.0.1:1 "+line)
		if !strings.Contains(output, "tolerates the failure of 1 node") || invitationText.MatchString(output) {
			t.Errorf("a repeated %s prints\n%s", line, output)
		}
	}
	if advice := s.n2.refuse("setpriv --reuid nobody lockd jobs"); !strings.Contains(advice, "with sudo") {
		t.Errorf("for a user who has forgotten sudo:\n%s", advice)
	}
	if advice := s.n2.refuse("LOCKD_CLIENT_DIR='~/a' lockd jobs"); !strings.Contains(advice, "the whole path") {
		t.Errorf("for a path that cron has not expanded:\n%s", advice)
	}
	s.n1.requireFailedSetUp(join, "has a node already")
	s.n2.requireFailedSetUp("lockd init", `use "lockd join"`)
	s.n2.requireFailedSetUp(joinN1+" --name other"+hereDocument(usedInvitation), "overwrites no setting")
}

// The way for Ansible: the files of the manual make a cluster without lockd init and lockd join.
func TestSettingsByHand(t *testing.T) {
	t.Parallel()
	machines := bootNetwork(t, 2)
	n1, n2 := machines[0], machines[1]
	b := manual.Blocks(t, "docs/install.md", "Debian and Ubuntu")
	install, enable, first, further := b[0], b[1], b[2].Text(), b[3].Text()
	start := func(c *container, settings string) {
		c.follow(install)
		c.run("sh", "-ec", `printf %s "$0" >`+packageConfig, settings)
		c.follow(enable)
	}
	start(n1, first)
	invitation := invitationText.FindString(n1.run("lockd", "access", "invite", "n2"))
	start(n2, strings.NewReplacer(
		"n1", "n2", "peer-listen: 10.0.0.1", "peer-listen: 10.0.0.2", "lockdj_…", invitation,
	).Replace(first+further))
	// The used invitation in the file does not keep a node from restarting.
	n2.run("systemctl", "restart", "lockd")
	n2.awaitMembers("n1", "n2")
}

// The directory's parent does not exist either.
func TestInitWithOwnDirectoryAndPort(t *testing.T) {
	t.Parallel()
	n1 := bootNetwork(t, 1)[0]
	n1.run("sh", "-ec", `dpkg --install /src/dist/*.deb; printf 'data-dir: /data/lockd\nlisten: :9090' >`+packageConfig)
	n1.requireFailedSetUp("lockd init --name n1", "ReadWritePaths=/data/lockd")
	n1.run("sh", "-ec", `cd /etc/systemd/system; mkdir lockd.service.d
		printf '[Service]\nReadWritePaths=/data/lockd\n' >lockd.service.d/override.conf; systemctl daemon-reload`)
	variables := regexp.MustCompile(`export .*`).FindString(n1.run("lockd", "init", "--name", "n1"))
	n1.run("sh", "-ec", variables+"; lockd access list")

	// Nothing listens on loopback now, so the admin token is of no use.
	n1.run("sh", "-ec", "sed -i s/:9090/10.0.0.1:8080/ "+packageConfig+"; systemctl restart lockd")
	n1.run("sh", "-ec", "LOCKD_DATA_DIR=/data/lockd lockd access list")
	// A user who names that address means something else, such as a tunnel.
	n1.refuse("LOCKD_DATA_DIR=/data/lockd lockd access list --addr 127.0.0.1:8080")
}
