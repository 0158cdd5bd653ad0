package httpapi

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// keysUpTo returns the lease keys of a cluster that has replaced its key some times.
func keysUpTo(newest uint64, old ...uint64) *access.LeaseKeys {
	key := func(number uint64) access.LeaseKey {
		return access.LeaseKey{Number: number, Secret: []byte{byte(number)}}
	}
	keys := &access.LeaseKeys{Newest: key(newest)}
	for _, number := range old {
		keys.Old = append(keys.Old, key(number))
	}
	return keys
}

func TestClientsGetTheirNewSecretWhileTheOldOneIsAccepted(t *testing.T) {
	secrets := make([]string, 13)
	for i := range secrets {
		secrets[i] = newLeaseProofs(keysUpTo(uint64(i))).leaseSecret(fakeID)
	}
	keys := keysUpTo(12, 0, 11)
	svc := &fakeService{leaseKeys: func() (*access.LeaseKeys, error) { return keys, nil }}
	n := start(t, svc)
	const renewed = `"ttl":"30s","expires_in_ms":30000`
	id, replacement := `{"lease_id":"`+fakeID.String()+`",`, `,"lease":"`+secrets[12]+`"`
	for _, old := range []int{0, 11} {
		n.ask("POST", "/v1/leases/"+secrets[old]+"/keepalive", "").wantJSON(http.StatusOK, id+renewed+replacement+`}`)
		if a := n.ask("POST", acquirePath, `{"lease":"`+secrets[old]+`"}`); !strings.Contains(a.text, replacement) || a.header.Get("Lockd-Lease") != secrets[12] {
			t.Errorf("an acquire with key %d is answered with %s", old, a.text)
		}
		if a := n.ask("POST", "/v1/namespaces/jobs/locks/nightly/release", `{"lease":"`+secrets[old]+`"}`); a.status != http.StatusOK {
			t.Errorf("a release with key %d: %d %s", old, a.status, a.text)
		}
	}
	n.ask("POST", "/v1/leases/"+secrets[12]+"/keepalive", "").wantJSON(http.StatusOK, id+renewed+`}`)

	// This node may be the last one to hear of a new key.
	newer := newLeaseProofs(keysUpTo(13)).leaseSecret(fakeID)
	n.ask("POST", "/v1/leases/"+newer+"/keepalive", "").wantProblem(http.StatusServiceUnavailable, "unavailable")
	for name, wrong := range map[string]string{
		"forgotten": secrets[5], "proven with another key": secrets[5][:leaseSecretLength] + "11", "a newer key without a lease": "x" + newer[1:], "no number": newer + "x",
	} {
		t.Run(name, func(t *testing.T) {
			n.ask("POST", "/v1/leases/"+wrong+"/keepalive", "").wantProblem(http.StatusNotFound, "lease_not_found")
		})
	}
	n.ask("POST", "/v1/leases/keepalive", `{"leases":["`+strings.Join([]string{secrets[0], newer, secrets[5], secrets[12]}, `","`)+`"]}`).wantJSON(http.StatusOK,
		`{"results":[`+id+renewed+replacement+`},`+id+`"code":"unavailable"},`+id+`"code":"lease_not_found"},`+id+renewed+`}]}`)

	keys = keysUpTo(12)
	n.ask("POST", "/v1/leases/"+secrets[0]+"/keepalive", "").wantProblem(http.StatusNotFound, "lease_not_found")
}

func TestKeyFromABackupProvesOnlyRestoredLeases(t *testing.T) {
	keys := keysUpTo(1000, 0)
	for _, restored := range []lease.ID{{2}, {4}, {6}} {
		keys.Old[0].Leases = append(keys.Old[0].Leases, restored[:]...)
	}
	earlier, current := newLeaseProofs(keysUpTo(0)), newLeaseProofs(keys)
	for i, isRestored := range []bool{false, false, true, false, true, false, true, false} {
		id := lease.ID{byte(i)}
		_, err := current.verifySecret(earlier.leaseSecret(id))
		if isRestored && err != nil || !isRestored && !errors.Is(err, lease.ErrLeaseNotFound) {
			t.Errorf("lease %d with the old key: %v", i, err)
		}
		if _, err := current.verifySecret(current.leaseSecret(id)); err != nil {
			t.Errorf("lease %d with the new key: %v", i, err)
		}
	}
}

// A client can wait for longer than the grace of the key that was the newest when it came.
func TestGrantIsProvenWithTheNewestKey(t *testing.T) {
	keys := keysUpTo(0)
	svc := &fakeService{leaseKeys: func() (*access.LeaseKeys, error) { return keys, nil }}
	svc.do = func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		keys = keysUpTo(keys.Newest.Number + 1)
		return fakeResult(cmd), nil
	}
	n := start(t, svc)
	for path, body := range map[string]string{acquirePath: "", "/v1/leases": "", "/v1/multilock/acquire": `{"locks":[{"namespace":"jobs","lock":"nightly"}]}`} {
		secret, _ := n.ask("POST", path, body).object()["lease"].(string)
		if _, err := newLeaseProofs(keys).verifySecret(secret); err != nil {
			t.Errorf("%s gives %q: %v", path, secret, err)
		}
	}
}

func TestRotationOfTheLeaseKey(t *testing.T) {
	svc := &fakeService{policy: adminPolicy()}
	n := start(t, svc)
	const path = "/v1/access/rotate-lease-key"
	n.ask("POST", path, "").wantJSON(http.StatusOK, `{"nodes":["n1","n2"]}`)
	n.ask("POST", path, `{"grace":"90s"}`).wantJSON(http.StatusOK, `{"nodes":["n1","n2"]}`)
	if len(svc.graces) != 2 || svc.graces[0] != time.Hour || svc.graces[1] != 90*time.Second {
		t.Errorf("the graces are %v", svc.graces)
	}
	if !strings.Contains(n.audit.String(), `"action":"rotate_lease_key"`) || !strings.Contains(n.audit.String(), `"request":{"grace":"90s"}`) {
		t.Errorf("the audit log has %s", n.audit)
	}
	n.ask("POST", path, `{"grace":"9s"}`).wantInvalid("grace")
}
