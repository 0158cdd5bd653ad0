//go:build conformance

package conformance

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// These benchmarks measure the memory, files and time of each client. Run them with -benchtime 1x.

func forEachLibrary(b *testing.B, measure func(b *testing.B, start func(addrs []string) *adapter.Process)) {
	for _, library := range adapter.Libraries {
		b.Run(string(library), func(b *testing.B) {
			measure(b, func(addrs []string) *adapter.Process {
				return adapter.Start(b, adapter.Options{
					CommandLine: library.CommandLine(b), Addrs: addrs, Owner: clientOwner, TTL: client.DefaultTTL,
				})
			})
		})
	}
}

// reportPeaks samples a process until stop is called.
func reportPeaks(b *testing.B, pid int) (stop func()) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		b.Fatal(err)
	}
	var files, threads, bytes int
	var sampling sync.WaitGroup
	stopped := make(chan struct{})
	sampling.Go(func() {
		for {
			open, filesErr := process.FileDescriptorsLen()
			stat, statErr := process.Stat()
			if filesErr != nil || statErr != nil {
				return // it has exited
			}
			files, threads, bytes = max(files, open), max(threads, stat.NumThreads), max(bytes, stat.ResidentMemory())
			select {
			case <-stopped:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	return func() {
		close(stopped)
		sampling.Wait()
		b.ReportMetric(float64(files), "files")
		b.ReportMetric(float64(threads), "threads")
		b.ReportMetric(float64(bytes>>20), "MB")
	}
}

// A thousand callers each work for 50 ms under one of ten permits.
func BenchmarkSemaphore(b *testing.B) {
	c := startOpenCluster(b)
	forEachLibrary(b, func(b *testing.B, start func([]string) *adapter.Process) {
		p, command := start(c.urls), adapter.Acquire(adapter.Forever, "figures/semaphore")
		command.Limit = 10
		defer reportPeaks(b, p.ID())()
		var callers sync.WaitGroup
		for range 1000 {
			call := p.Begin(command)
			callers.Go(func() {
				_, err := call.AwaitGrant(b.Context())
				if err == nil {
					time.Sleep(50 * time.Millisecond)
					err = call.Release(b.Context())
				}
				if err != nil {
					b.Error(err)
				}
			})
		}
		callers.Wait()
	})
}

// manyLocksPrograms take as many free locks as their argument says, close their client, and print both times in
// seconds. The blocking client takes one after the other.
var manyLocksPrograms = map[string][]string{
	"python": {"python3", "-B", "-c", `
import sys, time, lockd
client, began = lockd.Client(), time.time()
for i in range(int(sys.argv[1])):
    client.lock("figures/%d" % i)
taken = time.time()
client.close()
print(taken - began, time.time() - taken)`},
	"asyncio": {"python3", "-B", "-c", `
import asyncio, sys, time, lockd_asyncio
async def main():
    client, began = lockd_asyncio.Client(), time.time()
    await asyncio.gather(*(client.acquire("figures/%d" % i) for i in range(int(sys.argv[1]))))
    taken = time.time()
    await client.close()
    print(taken - began, time.time() - taken)
asyncio.run(main())`},
	"javascript": {"node", "-e", `
const [client, began] = [new (require("./client/js").Client)(), Date.now()];
Promise.all(Array.from({ length: process.argv[1] }, (_, i) => client.acquire("figures/" + i))).then(async () => {
  const taken = Date.now();
  await client.close();
  console.log((taken - began) / 1000, (Date.now() - taken) / 1000);
});`},
}

func BenchmarkManyLocks(b *testing.B) {
	c := startOpenCluster(b)
	root, err := proc.RepositoryRoot()
	if err != nil {
		b.Fatal(err)
	}
	report := func(b *testing.B, take, release float64) {
		b.ReportMetric(take, "s-to-take")
		b.ReportMetric(release, "s-to-close")
	}
	for _, locks := range []int{1000, 10_000} {
		b.Run(fmt.Sprint("go/", locks), func(b *testing.B) {
			direct, began := c.newClient(), time.Now()
			var takers sync.WaitGroup
			for i := range locks {
				takers.Go(func() {
					if _, err := direct.Lock(b.Context(), client.Exclusive(fmt.Sprint("figures/", i))); err != nil {
						b.Error(err)
					}
				})
			}
			takers.Wait()
			taken := time.Now()
			if err := direct.Close(); err != nil {
				b.Error(err)
			}
			report(b, taken.Sub(began).Seconds(), time.Since(taken).Seconds())
		})
		for _, name := range []string{"python", "asyncio", "javascript"} {
			b.Run(fmt.Sprint(name, "/", locks), func(b *testing.B) {
				program := manyLocksPrograms[name]
				cmd := exec.Command(program[0], slices.Concat(program[1:], []string{fmt.Sprint(locks)})...)
				var output strings.Builder
				cmd.Dir, cmd.Stdout, cmd.Stderr = root, &output, &output
				cmd.Env = append(os.Environ(),
					"LOCKD_ADDR="+strings.Join(c.urls, ","), "PYTHONPATH="+filepath.Join(root, "client/python"))
				if err := cmd.Start(); err != nil {
					b.Fatal(err)
				}
				defer reportPeaks(b, cmd.Process.Pid)()
				exitErr := cmd.Wait()
				var take, release float64
				if _, err := fmt.Sscan(output.String(), &take, &release); err != nil || exitErr != nil {
					b.Fatalf("%v, %v: %s", exitErr, err, &output)
				}
				report(b, take, release)
			})
		}
	}
}

// The client's current node leads the group, and is frozen just before an acquire or a release.
func BenchmarkFrozenLeader(b *testing.B) {
	const rounds = 3
	nodes := proc.StartCluster(b, proc.Options{NodeArgs: []string{"--groups", "1"}})
	c := (&cluster{urls: nodes.NodeURLs()}).connect(b)
	forEachLibrary(b, func(b *testing.B, start func([]string) *adapter.Process) {
		var longest time.Duration
		for round := range 2 * rounds {
			time.Sleep(3 * time.Second) // until the last node has caught up
			var location api.NamespaceLocation
			c.do(b, client.Request{Method: "GET", Path: "/v1/cluster/ring?namespace=figures"}, &location)
			i := slices.IndexFunc(nodes.Nodes, func(n *proc.Node) bool { return n.Name == location.Leader })
			p := start(slices.Concat(c.urls[i:], c.urls[:i]))
			acquire := func(lock string) (*adapter.Call, error) {
				call := p.Begin(adapter.Acquire(adapter.Forever, fmt.Sprint("figures/", b.Name(), lock, round)))
				_, err := call.AwaitGrant(b.Context())
				return call, err
			}
			held, err := acquire("before")
			if err != nil {
				b.Fatal(err)
			}
			nodes.Nodes[i].Pause()
			began := time.Now()
			if round%2 == 0 {
				_, err = acquire("during")
			} else {
				err = held.Release(b.Context())
			}
			longest = max(longest, time.Since(began))
			nodes.Nodes[i].Resume()
			if p.Stop(); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(longest.Seconds(), "s-longest")
	})
}
