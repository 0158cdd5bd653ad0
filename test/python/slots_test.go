//go:build python

package python_test

import "testing"

func TestSlots(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, `
client = lockd.Client(ttl=3600)
show = lambda l: say(l.slot, l.slots, l.resource, l.resources)
`, []script{
		{"a holder that does not ask has none", `
l = client.lock("plain", limit=2)
show(l)
`, []string{"None [] None []"}},
		{"several locks, in the order of their names", `
client.lock("several/b", pool=("x", "y", "z"))
show(client.lock("several/b", "several/a", pool=["x", "y", "z"], permits=2))
`, []string{"1 [1, 2, 0, 1] y ['y', 'z', 'x', 'y']"}},
		{"a reused Lock has the slot of its latest grant", `
first, second = (client.lock("reused", limit=2, slots=True) for _ in range(2))
with second:
    show(second)
first.release()
with second:
    show(second)
`, []string{"1 [1] None []", "0 [0] None []"}},
		{"a mutex keeps its pool", `
pool = ["x", "y"]
mutex = client.mutex("mutex", pool=pool)
client.lock("mutex", pool=pool)
pool.clear()
with mutex:
    show(mutex.current)
`, []string{"1 [1] y ['y']"}},
		{"mistakes", `
for terms in ({"slots": True}, {"pool": []}, {"pool": ["x"], "shared": True},
              {"pool": "x,y"}, {"pool": {"x", "y"}}, {"pool": range(2)}):
    for call in client.lock, client.mutex:
        try:
            call("mistakes", **terms)
        except (TypeError, ValueError) as e:
            print(type(e).__name__, end=" ")
    say()
`, []string{
			"ValueError ValueError", "ValueError ValueError", "ValueError ValueError",
			"TypeError TypeError", "TypeError TypeError", "TypeError TypeError",
		}},
	})
}
