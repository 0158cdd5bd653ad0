package httpapi

import (
	"fmt"
	"testing"
)

// Logs and snapshots store these hashes, and one of them covers the output of protobuf's encoder, which may change
// with the library. After an upgrade, a retry would then be refused or take effect twice. The values are those of
// v0.3.0: never update them.
func TestStoredKeyHashes(t *testing.T) {
	const lock = "/v1/namespaces/jobs/locks/nightly"
	withLease := `{"lease":"` + fakeLeaseSecret + `"}`
	svc := new(fakeService)
	n := start(t, svc)
	for _, c := range []struct{ method, path, body, want string }{
		{
			"POST", lock + "/acquire", `{"ttl":"1m","wait":"5s","owner":"ann","metadata":{"b":"2","a":"1","c":"3"}}`,
			"09cd6143c7dbca74 c3c0948824565984 881d8c446dcba0a1 631ec07b665857b1",
		},
		{
			"POST", lock + "/acquire", `{"owner":"ann","wait":"5s","supersede":true}`,
			"09cd6143c7dbca74 ae8754c9be150c13 881d8c446dcba0a1 18fe3b133ea40984",
		},
		{
			"POST", lock + "/acquire", `{"owner":"ann","mode":"permit","pool":["x","y"]}`,
			"09cd6143c7dbca74 5abc783456414d78 881d8c446dcba0a1 3cbadbc1b61ac487",
		},
		{
			"POST", lock + "/release", withLease,
			"7680c6b52dd66d6a 007d1b44cf40a751 fa61f8343a3b38a3 fa01a341d6242c1f",
		},
		{
			"POST", lock + "/force-release", `{"reason":"stuck"}`,
			"8ca4e27352626cde 8eb5bd22da73e11c 88453431d97e6058 8c9eeb711244e020",
		},
		{
			"POST", "/v1/leases", `{"ttl":"1m","owner":"ann"}`,
			"4bc7bc23db82e61c 98cf0088b6d0fb4a d2bbddcd3d71077e f0bcd12afcdbd576",
		},
		{
			"DELETE", "/v1/leases/" + fakeLeaseSecret, "",
			"f879583a228dd989 e3b0c44298fc1c14 e7031e78d10102fb b85e74fbb26a0045",
		},
		{
			"POST", multiAcquire, `{"owner":"ann","locks":[{"namespace":"b","lock":"x"},{"namespace":"a","lock":"y"}]}`,
			"d44b19005c2fc1a3 c5b95f83f02baa3d 6e732e176db7412c 73c45a33c5819463",
		},
		{
			"POST", multiRelease, withLease,
			"6cdfb71537723cbe 007d1b44cf40a751 2168e4d95f4d46ee 82fdcd9ea02a3250",
		},
	} {
		if a := n.ask(c.method, c.path, c.body, "Idempotency-Key", "k"); a.status >= 300 {
			t.Errorf("%s %s: %d %s", c.path, c.body, a.status, a.text)
			continue
		}
		k := svc.last().Key
		got := fmt.Sprintf("%.8x %.8x %.8x %.8x", k.Hash, k.BodyHash, k.CanonicalHash, k.CanonicalBodyHash)
		if got != c.want {
			t.Errorf("%s %s: the hashes begin with %q, want %q", c.path, c.body, got, c.want)
		}
	}
}
