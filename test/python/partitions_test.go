//go:build python

package python_test

import (
	"os"
	"path/filepath"
	"testing"

	"lockd/internal/testing/manual"
)

func TestPartitionsExample(t *testing.T) {
	t.Parallel()
	n := startAsyncioNode(t)
	example := manual.Read(t, "client/python/examples/partitions.py")
	if err := os.WriteFile(filepath.Join(n.moduleDir, "partitions.py"), []byte(example), 0o600); err != nil {
		t.Fatal(err)
	}
	const prelude = statePrelude + `
import asyncio, atexit, json, partitions, subprocess, sys
members = lambda: partitions.members_of(observer.state(partitions.MEMBERS))
`
	n.runScripts(t, prelude, []script{
		{"the shares are within one of each other, in any order of the members", `
for count in range(1, 30):
    ids = ["lease%d" % i for i in range(count)]
    shares = partitions.assign(partitions.PARTITIONS, ids)
    sizes = [len(share) for share in shares.values()]
    assert max(sizes) - min(sizes) <= 1 and sorted(sum(shares.values(), [])) == sorted(partitions.PARTITIONS), shares
    assert shares == partitions.assign(partitions.PARTITIONS, ids[::-1])
`, nil},
		{"the assignment is that of the example in Go", `
shares = partitions.assign(partitions.PARTITIONS[:8], ["carol", "alice", "bob"])
say(*[member for partition in partitions.PARTITIONS[:8] for member in shares if partition in shares[member]])
`, []string{"carol bob bob bob carol alice carol alice"}},
		{"a cut list ends the worker", `
import logging
logging.disable()
lockd._MAX_LISTED_HOLDERS = 100
with lockd.Client(ttl=3600) as crowd:
    for _ in range(100):
        crowd.lock(partitions.MEMBERS, shared=True)
    say(attempt(lambda: asyncio.run(partitions.main())), len(members()))
`, []string{"RuntimeError 100"}},
		{"a partition that fails ends the worker", `
async def fail(partition, lock):
    raise KeyError
partitions.consume = fail
say(attempt(lambda: asyncio.run(partitions.main())), members(), any(map(held, partitions.PARTITIONS)))
`, []string{"KeyError [] False"}},
	})

	// With a TTL of an hour, only a release can hand a partition over.
	t.Run("workers join, lose their membership and stop", func(t *testing.T) {
		p := n.start(t, prelude+`
def start_worker(name):
    source = "import asyncio, partitions, sys; sys.argv[0], partitions.TTL = %r, 3600; asyncio.run(partitions.main())"
    worker = subprocess.Popen([sys.executable, "-S", "-c", source % name], stdout=subprocess.DEVNULL)
    atexit.register(worker.kill)
    return worker

def is_settled(count):
    owners = {holder["lease_id"]: holder["owner"] for holder in observer.state(partitions.MEMBERS)["holders"]}
    return len(owners) == count and all(
        [holder["owner"] for holder in observer.state(partition)["holders"]] == [owners[member]]
        for member, share in partitions.assign(partitions.PARTITIONS, owners).items() for partition in share
    )

workers = []
for name in "abc":
    workers.append(start_worker(name))
    until(lambda: is_settled(len(workers)))
earlier = set(members())
say("settled")
until(lambda: earlier.isdisjoint(members()) and is_settled(3))
while workers:
    workers[-1].terminate()
    say(workers.pop().wait())
    until(lambda: not workers or is_settled(len(workers)))
say(members(), any(map(held, partitions.PARTITIONS)))
`)
		p.want("settled")
		n.Expire("partitions/members")
		p.want("0", "0", "0", "[] False")
		p.wantEnd()
	})
}
