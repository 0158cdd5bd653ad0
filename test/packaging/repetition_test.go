//go:build systemd

package packaging

import (
	"fmt"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// ip changes the container's network with this machine's program.
func (c *container) ip(command string) {
	c.t.Helper()
	args := append([]string{"--target", c.firstProcess, "--net", "ip"}, strings.Fields(command)...)
	runOutside(c.t, "nsenter", args...)
}

func (c *container) property(name string) string {
	c.t.Helper()
	return c.run("systemctl", "show", "--value", "--property="+name, "lockd")
}

// requireRepetition checks that a line succeeds with some texts, and leaves the settings and the process as they were.
func (c *container) requireRepetition(line string, wanted ...string) {
	c.t.Helper()
	before := c.run("cat", packageConfig) + c.property("MainPID")
	output := c.run("sh", "-c", line+" </dev/null")
	for _, want := range wanted {
		if !strings.Contains(output, want) {
			c.t.Errorf("%s prints\n%s\nwant %q", line, output, want)
		}
	}
	if c.run("cat", packageConfig)+c.property("MainPID") != before {
		c.t.Errorf("%s has changed the settings, or restarted the node", line)
	}
}

// A playbook repeats lockd init and lockd join while its machines go through mistakes and changes.
func TestRepeatedSetUp(t *testing.T) {
	t.Parallel()
	machines := bootNetwork(t, 3)
	n1, n2, n3 := machines[0], machines[1], machines[2]
	for i, c := range machines {
		c.run("sh", "-ec", fmt.Sprintf("dpkg --install /src/dist/*.deb; hostname n%d", i+1))
	}
	input := hereDocument(invitationText.FindString(initAfterFailedStarts(n1)))
	joinAfterWrongAddress(n2, input)
	n3.run("sh", "-c", joinN1+input)

	n2.requireRepetition(joinN1, "already a member")
	n1.requireRepetition("lockd join 10.0.0.1,10.0.0.2", "already a member")
	n1.run("sed", "-i", "s/:8080/:9090/", packageConfig)
	for _, line := range []string{"lockd init", "lockd join 10.0.0.2"} {
		n1.requireRepetition(line, "clients connect to 10.0.0.1:8080", "systemctl restart lockd")
	}
	n1.run("sed", "-i", "s/:9090/:8080/", packageConfig)

	changeAllAddresses(t, machines)
	const join = "lockd join 10.0.1.1"
	n2.requireRepetition(join, "other nodes to 10.0.1.2:7080")

	// n2 and n3 still have a majority when a restored cluster takes the address of n1.
	n1.run("sh", "-ec", "systemctl stop lockd; mv /var/lib/lockd /var/lib/old")
	n1.run("lockd", "restore", "--config", packageConfig, "--from-data-dir", "/var/lib/old")
	n1.run("systemctl", "start", "lockd")
	n2.requireFailedSetUp(join+input, "no other node at 10.0.1.1:7080 confirms")
	n2.requireFailedSetUp(join+",10.0.1.3"+input, "10.0.1.1:7080 does not confirm")
	n1.requireFailedSetUp("lockd join 10.0.1.2"+input, "no other node at 10.0.1.2:7080 confirms")

	// If the command started the old n2, its call would stop the new n1.
	n2.run("systemctl", "stop", "lockd")
	n3.run("systemctl", "stop", "lockd")
	n1.reinstall()
	fresh := hereDocument(invitationText.FindString(n1.run("lockd", "init")))
	n2.requireFailedSetUp(join+input, "is not running")
	n3.reinstall()
	n3.run("sh", "-c", join+fresh)

	n1.run("lockd", "cluster", "remove", "n3", "--force")
	proc.Eventually(t, patience, "n3 has stopped", func() bool { return n3.property("SubState") == "dead" })
	n3.requireFailedSetUp(join+fresh, "has removed it")
}

func (c *container) reinstall() {
	c.t.Helper()
	c.run("sh", "-ec", "dpkg --purge lockd; dpkg --install /src/dist/*.deb")
}

// initAfterFailedStarts returns the output of the lockd init that succeeds.
func initAfterFailedStarts(c *container) string {
	c.run("sh", "-ec", `cd /etc/systemd/system; mkdir lockd.service.d
		printf '[Service]\nReadWritePaths=/nowhere\n' >lockd.service.d/override.conf; systemctl daemon-reload`)
	// As on a busy machine, journald reads the reason only after the process that has logged it is gone.
	c.run("sh", "-ec", `pid=$(systemctl show --value --property=MainPID systemd-journald); cd /usr/local/bin
		printf '#!/bin/sh\nkill -CONT %s\nexec /usr/bin/journalctl "$@"\n' "$pid" >journalctl; chmod +x journalctl
		kill -STOP "$pid"`)
	if output := c.refuse("lockd init"); !strings.Contains(output, "/nowhere") {
		c.t.Errorf("if systemd cannot run the node:\n%s", output)
	}
	c.run("rm", "/usr/local/bin/journalctl")
	c.run("sh", "-ec", "systemctl stop lockd; rm -r /etc/systemd/system/lockd.service.d; systemctl daemon-reload")
	c.run("chmod", "600", packageConfig)
	if output := c.refuse("lockd init"); !strings.Contains(output, "permission denied") {
		c.t.Errorf("if the node cannot read its settings:\n%s", output)
	}
	c.run("chmod", "640", packageConfig)
	return c.run("lockd", "init")
}

// joinAfterWrongAddress lets n2 join with an address that the cluster cannot reach, as behind NAT, and corrects it.
func joinAfterWrongAddress(n2 *container, input string) {
	n2.ip("link add eth1 up type bridge")
	n2.ip("address add 192.168.50.2/24 dev eth1")
	n2.run("timeout", "120", "sh", "-c", "{ exec "+joinN1+" --address 192.168.50.2"+input+"\n} >/dev/null 2>&1 &\n"+
		"until [ -S /var/lib/lockd/admin.sock ]; do sleep 0.1; done; kill $!; wait")
	n2.requireFailedSetUp(joinN1+hereDocument(withOtherSecret(invitationText.FindString(input))), "another invitation")
	n2.run("sed", "-i", "s/192.168.50.2/10.0.0.2/", packageConfig)
	n2.run("sh", "-c", joinN1+input)
}

// changeAllAddresses moves the nodes from 10.0.0.x to 10.0.1.x, as the manual says.
func changeAllAddresses(t *testing.T, nodes []*container) {
	list := manual.Blocks(t, "docs/configuration.md", "When a node's address changes")[0].Text()
	for i, c := range nodes {
		c.run("systemctl", "stop", "lockd")
		c.ip("address flush dev eth0")
		c.ip(fmt.Sprintf("address add 10.0.1.%d/24 dev eth0", i+1))
	}
	if output := nodes[0].refuse("lockd init"); !strings.Contains(output, "correct the setting peer-listen") {
		t.Errorf("with its old address:\n%s", output)
	}
	for _, c := range nodes {
		c.run("sh", "-ec", `sed -i 's/10.0.0./10.0.1./g; s/^join/#off &/' $1; printf %s "$0" >>$1`, list, packageConfig)
		c.run("systemctl", "restart", "lockd")
	}
	for _, c := range nodes {
		proc.Eventually(t, patience, "the cluster has the new addresses", func() bool {
			status, err := c.command("lockd", "cluster", "status").Output()
			return err == nil && strings.Contains(string(status), "tolerates the failure of 1 node") &&
				!strings.Contains(string(status), "10.0.0.")
		})
	}
	for _, c := range nodes {
		c.run("sh", "-ec", `systemctl stop lockd; sed -i '/^cluster/d; s/^#off //' `+packageConfig)
	}
	for _, c := range nodes {
		c.run("systemctl", "start", "lockd")
	}
	nodes[0].awaitMembers("n1", "n2", "n3")
}
