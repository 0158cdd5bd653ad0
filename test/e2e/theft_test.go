//go:build curl

package e2e

import (
	"regexp"
	"testing"

	"lockd/internal/testing/manual"
)

// startClusterWithJob starts a secured cluster, in whose shell the reader is root on the last node. The function job
// runs lockd as a client that holds a lock, and whose CA is in job/ca.pem.
func startClusterWithJob(t *testing.T, joiners ...string) *securedNodes {
	s := &securedNodes{newLocalNodes(t, nil), make(map[string]string), make(map[string]string)}
	s.start("n1", "n1/ca.pem", "--groups 1")
	s.use("n1")
	s.Script("cp n1/ca.pem .; export LOCKD_DATA_DIR=n1")
	for _, name := range joiners {
		s.join(name, "n1")
		s.use(name)
		s.Script("export LOCKD_DATA_DIR=" + name)
	}
	s.settledGroups(2, append([]string{"n1"}, joiners...)...)
	s.Script(`mkdir job; cp ca.pem job; lockd access token job lock >job/token
job() { LOCKD_TOKEN_FILE=job/token LOCKD_CACERT=job/ca.pem lockd "$@"; }
LOCKD_LEASE=$(job acquire --ttl 10m jobs/nightly); export LOCKD_LEASE`)
	return s
}

// replaceKeys runs the steps of "Rotate the CA" from the third on, and checks their effects.
func (s *securedNodes) replaceKeys(steps []*manual.Block) {
	s.t.Helper()
	s.Run(steps[0])
	s.Script(`[ "$(grep -c BEGIN ca.pem)" = 1 ]`)
	wantRefused(s.t, s.Shell, "cmp ca.pem job/ca.pem", "differ")
	s.Script("job keepalive; cp ca.pem job; job keepalive")
	s.Run(steps[1:]...)
	s.Script(`renewed=$(job keepalive --print-lease); [ -n "$renewed" ]; [ "$renewed" != "$LOCKD_LEASE" ]`)
	s.Script(`LOCKD_LEASE=$renewed job keepalive`)
}

func (s *securedNodes) wantInvalidToken(file string) {
	s.t.Helper()
	wantRefused(s.t, s.Shell, "lockd access invite n9 --cacert ca.pem --token-file "+file, "the token is not valid")
}

func TestSecurityPageStolenNode(t *testing.T) {
	t.Parallel()
	steps := manual.Blocks(t, "docs/security.md", "Rotate the CA")
	s := startClusterWithJob(t, "n2", "n3")
	s.Script("cp ca.pem first-ca.pem; cp n1/admin.token stolen.token")
	s.kill("n1")

	s.await("lockd cluster remove n1 --force")
	s.Script("lockd access list --cacert ca.pem --token-file stolen.token")
	s.Script(`id=$(lockd access list | awk '$1 == "admin" { print $2 }')`)
	s.Run(steps[0])
	s.replaceKeys(steps[1:])
	s.wantInvalidToken("stolen.token")

	t.Log("the first ca.pem works until the next rotation")
	const withFirstCA = `curl -fsS --cacert first-ca.pem "$LOCKD_ADDR/healthz"`
	s.Script(withFirstCA)
	s.Run(steps[1])
	wantRefused(t, s.Shell, withFirstCA, "certificate")
}

func TestSecurityPageLeakedAdminToken(t *testing.T) {
	t.Parallel()
	s := startClusterWithJob(t)
	s.Script(`lockd access token terraform admin >leaked.token; id=$(cut -d_ -f2 leaked.token)
lockd access token prometheus admin --token-file leaked.token >child.token
lockd access allow anyone read --token-file child.token
lockd access invite n8 --token-file child.token`)

	output := s.Run(manual.Blocks(t, "docs/security.md", "A leaked admin token")...)
	wantInOutput(t, output, "n8")
	child := regexp.MustCompile(`(?m)^prometheus +(\S+) .* terraform +admin$`).FindStringSubmatch(output)
	if child == nil || !regexp.MustCompile(`(?m)MAKER +RULES$[\s\S]*^anyone( +-){4} +read$`).MatchString(output) {
		t.Fatalf("the list lacks the token's maker, or the rule:\n%s", output)
	}
	s.Script("lockd access revoke " + child[1] + "; lockd access allow anyone")

	steps := manual.Blocks(t, "docs/security.md", "Rotate the CA")
	s.Script("id=$(cut -d_ -f2 n1/admin.token)")
	s.Run(steps[0]) // the remaining steps must work without any admin token
	s.replaceKeys(steps[1:])
	s.wantInvalidToken("leaked.token")
	s.wantInvalidToken("child.token")
	s.Script("lockd access list >list")
	wantRefused(t, s.Shell, "grep -E '^(terraform|prometheus|anyone|INVITATION) ' list", "")
}
