//go:build python

package python_test

import "testing"

func TestAny(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, `
client = lockd.Client(ttl=3600)
`, []script{
		{"a reused Lock has the name of its latest grant", `
x = client.lock("reused/x")
l = client.lock("reused/x", "reused/y", any=True)
with l:
    say(x.name, l.name, l.resources, len(l.tokens))
client.lock("reused/y")
x.release()
with l:
    say(l.name, l.resource)
`, []string{"reused/x reused/y ['y'] 1", "reused/x x"}},
		{"a mutex shuffles for each block, whatever the program's seed", `
import random
mutex, names = client.mutex(*("mutex/%d" % i for i in range(64)), any=True), set()
for _ in range(6):
    random.seed(1)
    with mutex:
        names.add(mutex.current.name)
say(len(names) > 1)
`, []string{"True"}},
		{"a hold closes only the granted lock", `
for _ in range(3):
    try:
        client.lock("hold/x", "hold/y", any=True, hold=3600, wait=0).release()
        say("granted")
    except lockd.LockHeld as e:
        say(str(e).partition(":")[0])
`, []string{"granted", "granted", "lock any of hold/x, hold/y"}},
		{"a crowd of tasks", `
import asyncio, lockd_asyncio
async def main():
    busy, used = set(), set()
    async def job():
        async with tasks.lock("crowd/x", "crowd/y", "crowd/z", any=True) as l:
            assert l.name not in busy
            busy.add(l.name)
            await asyncio.sleep(0)
            busy.remove(l.name)
            used.add(l.resource)
    async with lockd_asyncio.Client() as tasks:
        await asyncio.gather(*(job() for _ in range(200)))
    say(sorted(used))
asyncio.run(main())
`, []string{"['x', 'y', 'z']"}},
		{"mistakes", `
for terms in {"shared": True}, {"limit": 2}, {"pool": ["x"]}, {"permits": 2}, {"supersede": True}:
    try:
        client.lock("mistakes", any=True, **terms)
    except ValueError as e:
        print(str(e).split()[0], end=" ")
try:
    client.lock("lab/x", any=["lab/y"])
except TypeError as e:
    print(str(e).split()[0], end=" ")
say()
`, []string{"any any any any any any"}},
	})
}
