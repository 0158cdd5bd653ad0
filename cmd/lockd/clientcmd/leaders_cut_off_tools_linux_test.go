//go:build tools

package clientcmd_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// The programs below complete the manual's leaders with the worst case: when the lock is lost, the work has just begun
// a step of two seconds. Each prints its events with the Unix time in milliseconds, and reads its TTL in seconds from
// the variable TTL.

const slowGoLeader = `
func note(event string) { fmt.Println("event", event, time.Now().UnixMilli()) }

func schedule(ctx context.Context, _ uint64) error {
	note("started")
	<-ctx.Done()
	note("notified")
	time.Sleep(2 * time.Second)
	note("finished")
	return nil
}

func ttl() time.Duration {
	ttl, _ := time.ParseDuration(os.Getenv("TTL") + "s")
	return ttl
}
`

const slowPythonLeader = `import functools, lockd, os, threading, time
client, lost = lockd.Client(ttl=int(os.environ["TTL"])), threading.Event()
client.lead = functools.partial(client.lead, on_lost=lambda _: lost.set())
def note(event): print("event", event, int(time.time() * 1000), flush=True)
def start_due_jobs(fence):
    note("started")
    lost.wait()
    note("notified")
    time.sleep(2)
    note("finished")
EXAMPLE
`

const slowAsyncioLeader = `import asyncio, lockd_asyncio, os, time
def note(event): print("event", event, int(time.time() * 1000), flush=True)
async def schedule_jobs(fence):
    note("started")
    try:
        await asyncio.Event().wait()
    finally:
        note("notified")
        time.sleep(2)
        note("finished")
EXAMPLE
asyncio.run(run_scheduler(lockd_asyncio.Client(ttl=int(os.environ["TTL"]))))
`

const slowJSLeader = `import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "lockd";
const client = new Client({ ttlMs: process.env.TTL * 1000 });
const note = (event) => console.log("event", event, String(Date.now()));
async function schedule(token, signal) {
  note("started");
  await once(signal, "abort");
  note("notified");
  await sleep(2000);
  note("finished");
}
EXAMPLE
`

const slowJavaLeader = `import java.time.Duration;
import java.util.Map;
import lockd.*;

public class SlowLeader {
    static void note(String event) {
        System.out.println("event " + event + " " + System.currentTimeMillis());
    }

    static void startDueJobs(long token) throws InterruptedException {
        note("started");
        try {
            Thread.sleep(Long.MAX_VALUE);
        } finally {
            note("notified");
            Thread.sleep(2000);
            note("finished");
        }
    }

    public static void main(String[] args) throws Exception {
        var client = LockdClient.builder().ttl(Duration.ofSeconds(Long.parseLong(System.getenv("TTL")))).build();
        EXAMPLE
    }
}
`

// cutOffTTL is shorter than the default to save time. It leaves the leader four seconds to stop.
const cutOffTTL = "TTL=24"

// slowLeaders returns the leader of each client's guide, with work that is slow to stop.
func slowLeaders(t *testing.T) []leaderExample {
	python := blockTexts(t, 3, manual.Blocks(t, "docs/python.md", "A leader"))
	js := manual.Blocks(t, "docs/javascript.md", "A leader")[0].Text()
	java := withExample(slowJavaLeader, manual.Blocks(t, "docs/java.md", "A leader")[0].Text())
	javaFile := filepath.Join(t.TempDir(), "SlowLeader.java")
	if err := os.WriteFile(javaFile, []byte(java), 0o600); err != nil {
		t.Fatal(err)
	}
	startJava := "exec " + strings.Join(javaclient.CommandLine(t, javaFile), " ")
	return []leaderExample{
		{"Go", "./leader", buildGoLeader(t, slowGoLeader), "scheduler/leader"},
		{"Python", "python3 -B leader", withExample(slowPythonLeader, python[0]), "services/scheduler"},
		{"asyncio", "python3 -B leader", withExample(slowAsyncioLeader, python[2]), "services/scheduler"},
		{"JavaScript", "node leader.mjs", withExample(slowJSLeader, js), "services/scheduler"},
		{"Java", "sh leader", startJava, "services/scheduler"},
	}
}

var leaderEvent = regexp.MustCompile(`(?m)^event (\w+) (\d+)\n`)

// awaitLeaderEvents waits until the leaders of the host have printed count events, and returns them in their order.
func (h *recipeHost) awaitLeaderEvents(count int) (names []string, times []time.Time) {
	h.t.Helper()
	var events [][]string
	proc.Eventually(h.t, hangTimeout, fmt.Sprintf("%d events of the leaders", count), func() bool {
		events = leaderEvent.FindAllStringSubmatch(h.readFile("events"), -1)
		return len(events) >= count
	})
	for _, event := range events {
		ms, err := strconv.ParseInt(event[2], 10, 64)
		if err != nil {
			h.t.Fatal(err)
		}
		names = append(names, event[1])
		times = append(times, time.UnixMilli(ms))
	}
	return names, times
}

// awaitEmptyQueue returns the time at which the last waiter got the lock.
func (h *recipeHost) awaitEmptyQueue(lock string) time.Time {
	h.t.Helper()
	for state, err := range h.node.Client().Watch(h.t.Context(), lock) {
		if err != nil {
			h.t.Fatal(err)
		}
		if state.QueueLength == 0 {
			break
		}
	}
	return time.Now()
}

// The manual's leaders start their work immediately. So one that is cut off must learn of it early enough to finish its
// step before its successor gets the lock.
func TestCutOffLeaderFinishesBeforeItsSuccessorWorks(t *testing.T) {
	t.Parallel()
	for _, e := range slowLeaders(t) {
		t.Run(e.name, func(t *testing.T) {
			h := newRecipeHost(t)
			h.install(e)
			h.writeFile("events", "")
			var isCut atomic.Bool
			cable := proxyTo(t, h.node.Addr(), func(http.ResponseWriter, *http.Request) bool {
				if !isCut.Load() {
					return false
				}
				<-t.Context().Done()
				return true
			})
			shell, script := jobPlatform{shell: "sh"}, "exec "+e.command+" >>events"
			// A stream would bypass the proxy's check.
			h.startJob(shell, script, cutOffTTL, "LOCKD_ADDR="+cable, "LOCKD_NO_STREAMS=1")
			h.awaitLeaderEvents(1)
			h.startJob(shell, script, cutOffTTL)
			h.awaitQueue(e.lock, 1)

			isCut.Store(true)
			granted := h.awaitEmptyQueue(e.lock)
			events, times := h.awaitLeaderEvents(4)
			if want := []string{"started", "notified", "finished", "started"}; !slices.Equal(events, want) {
				t.Fatalf("the events are %q, want %q", events, want)
			}
			t.Logf("the leader was notified %v before its successor got the lock", granted.Sub(times[1]))
		})
	}
}
