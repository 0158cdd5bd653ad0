//go:build python

package python_test

import "testing"

// Generators share the thread and the context of their consumer, but each is a caller of its own.
func TestReentrantMutexAdmitsOneGenerator(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude+`
import asyncio, contextlib
def rows(m):
    with m:
        yield "entered"
        with m:
            yield "again"
enter = lambda m: attempt(m(lambda: "entered"))
first_row = lambda m: attempt(lambda: next(rows(m)))
`, []script{
		{"other code is refused until the generator has ended", `
for name, options in ("one/lock", {}), ("one/permit", {"limit": 2}):
    m = client.mutex(name, reentrant=True, **options)
    first = rows(m)
    say(next(first), first_row(m), enter(m), next(first), first_row(m))
    first.close()
    say(held(name), enter(m))
`, []string{
			"entered RuntimeError RuntimeError again RuntimeError", "False entered",
			"entered RuntimeError RuntimeError again RuntimeError", "False entered",
		}},
		{"also inside an outer block, after it, and through another mutex", `
m, other = [client.mutex("one/outer", reentrant=True, wait=0) for _ in range(2)]
with m:
    first = rows(m)
    say(next(first), first_row(m), first_row(other))
    first.close()
    say(enter(m), enter(other))
    first = rows(m)
    next(first)
say(first_row(m), first_row(other))
first.close()
say(held("one/outer"))
`, []string{"entered RuntimeError LockHeld", "entered entered", "RuntimeError LockHeld", "False"}},
		{"a generator that the holder consumes enters", `
m = client.mutex("one/inner", reentrant=True)
def outer():
    with m:
        yield from rows(m)
        yield enter(m)
say(*outer())
`, []string{"entered again entered"}},
		{"a context manager holds it for its caller", `
m = client.mutex("one/wrapped", reentrant=True)
@contextlib.contextmanager
def wrapped():
    with m:
        yield
with wrapped():
    say(enter(m))
def stream():
    with wrapped():
        yield
first = stream()
next(first)
say(enter(m))
first.close()
`, []string{"entered", "RuntimeError"}},
		{"readers hold a shared one together", `
m = client.mutex("one/shared", reentrant=True, shared=True)
say(*zip(rows(m), rows(m)))
`, []string{"('entered', 'entered') ('again', 'again')"}},
		{"asynchronous generators of one task", `
m = client.mutex("one/async", reentrant=True)
@contextlib.asynccontextmanager
async def wrapped():
    with m:
        yield
async def plain():
    with m:
        yield enter(m)
async def indirect():
    async with wrapped():
        yield enter(m)
async def main():
    for stream in plain, indirect:
        first, second = stream(), stream()
        say(await first.__anext__())
        try:
            say(await second.__anext__())
        except RuntimeError:
            say("refused")
        await first.aclose()
    async with wrapped():
        say(enter(m))
asyncio.run(main())
`, []string{"entered", "refused", "entered", "refused", "entered"}},
	})
}
