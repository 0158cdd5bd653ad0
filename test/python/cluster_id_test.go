//go:build python

package python_test

import (
	"fmt"
	"testing"
)

func TestClusterID(t *testing.T) {
	t.Parallel()
	n, other := startAsyncioNode(t), startNode(t)
	n.runScripts(t, fmt.Sprintf(`
import http.client
ours, theirs = %q, %q
def id_at(address):
    connection = http.client.HTTPConnection(address)
    connection.request("GET", "/healthz")
    return connection.getresponse().headers["Lockd-Cluster"]
our_id, their_id = id_at(ours), id_at(theirs)
held = lambda address, name: lockd.Client(address, cluster_id="").state(name)["held"]
def fails(call, *words):
    try:
        call()
    except lockd.LockdError as e:
        say(repr(e.code), all(word in str(e) for word in ("LOCKD_CLUSTER_ID",) + words))
`, n.Addr(), other.Addr()), []script{
		{"acquire, renewal and release skip the other cluster", `
os.environ["LOCKD_CLUSTER_ID"] = '\ufeff "%s"\r\n' % our_id.lower()
client = lockd.Client([theirs, ours])
nodes = client._nodes
with client.lock("id/skip", wait=0) as l:
    say(held(ours, "id/skip"), held(theirs, "id/skip"))
    l._grant._valid_until -= 2  # a renewal's promise is rounded down by up to a second
    client._nodes, first_end, l._grant._renew_at = nodes, l._grant._valid_until, 0
    while l._grant._valid_until == first_end and not l.wait_lost(0.01):
        pass
    client._nodes = nodes
say(held(ours, "id/skip"))
`, []string{"True False", "False"}},
		{"no address is left", `
import asyncio, lockd_asyncio
addresses = [theirs, theirs.replace("127.0.0.1", "localhost")]
fails(lambda: lockd.Client(addresses, cluster_id=our_id).lock("id/none"), our_id, their_id)
block = lockd_asyncio.Client(addresses, cluster_id=our_id).lock("id/none")
fails(lambda: asyncio.run(block.__aenter__()), our_id, their_id)
`, []string{"'wrong_cluster' True", "'wrong_cluster' True"}},
		{"a grant without the id is withdrawn", `
parse = lockd._parse_response
lockd._parse_response = lambda data, is_complete: parse(data.replace(b"Lockd-Cluster:", b"Other:"), is_complete)
with lockd.Client(cluster_id=our_id) as client:
    fails(lambda: client.lock("id/bare"), "Lockd-Cluster")
say(held(ours, "id/bare"))
`, []string{"'outcome_unknown' True", "False"}},
		{"malformed", `
for os.environ["LOCKD_CLUSTER_ID"] in [our_id[:-1], our_id + "\r\nX: y"]:
    fails(lockd.Client, "malformed")
`, []string{"'' True", "'' True"}},
		{"two clusters cause one warning", `
import logging
words = ours, theirs, our_id, their_id, "LOCKD_CLUSTER_ID"
logging.getLogger("lockd").addFilter(lambda record: say(all(word in record.getMessage() for word in words)))
client = lockd.Client([ours, theirs])
for _ in range(4):
    client.state("id/warn")
    client._nodes.reverse()
`, []string{"True"}},
	})
}
