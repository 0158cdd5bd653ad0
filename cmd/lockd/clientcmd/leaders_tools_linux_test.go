//go:build tools

package clientcmd_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/manual"
)

// The programs below complete the manual's leaders and followers. A leader prints "started" when its term begins.
// The TTL is an hour, so a successor leads only after a release.

const goLeader = `
func ttl() time.Duration { return time.Hour }

func schedule(ctx context.Context, _ uint64) error {
	fmt.Println("started")
	<-ctx.Done()
	return nil
}
`

const pythonLeader = `import lockd, threading
client = lockd.Client(ttl=3600)
def start_due_jobs(fence): print("started", flush=True)
def connect_to(address): pass
`

const asyncioLeader = `import asyncio, lockd_asyncio
async def schedule_jobs(fence):
    print("started", flush=True)
    await asyncio.Event().wait()
EXAMPLE
asyncio.run(run_scheduler(lockd_asyncio.Client(ttl=3600)))
`

const jsLeader = `import { Client } from "lockd";
const client = new Client({ ttlMs: 3_600_000 });
const connectTo = () => {};
const schedule = (token, signal) => new Promise((resolve) => {
  if (signal.aborted) resolve();
  signal.addEventListener("abort", resolve);
  console.log("started");
});
`

// leaderExample is a program that runs until it is stopped. The last word of the command names its file.
type leaderExample struct{ name, command, program, lock string }

// withExample puts an example of the manual into a program.
func withExample(program, example string) string {
	return strings.Replace(program, "EXAMPLE", example, 1)
}

// libraryLeaders returns the leaders of the guides to the clients, except for Java's, which test/e2e runs. Those that
// have a follower run it beside them, where it must not keep the program alive.
func libraryLeaders(t *testing.T) []leaderExample {
	pythonBlocks := blockTexts(t, 3, manual.Blocks(t, "docs/python.md", "A leader"))
	python, pythonFollower, asyncio := pythonBlocks[0], pythonBlocks[1], pythonBlocks[2]
	jsBlocks := blockTexts(t, 2, manual.Blocks(t, "docs/javascript.md", "A leader"))
	js, jsFollower := jsBlocks[0], jsBlocks[1]
	const startFollower = "threading.Thread(target=follow, args=[client]).start()\n"
	return []leaderExample{
		{"Go", "./leader", buildGoLeader(t, goLeader), "scheduler/leader"},
		{"Python", "python3 -B leader", pythonLeader + pythonFollower + startFollower + python, "services/scheduler"},
		{"asyncio", "python3 -B leader", withExample(asyncioLeader, asyncio), "services/scheduler"},
		{"JavaScript", "node leader.mjs", jsLeader + "setImmediate(async () => {\n" + jsFollower + "});\n" + js,
			"services/scheduler"},
	}
}

// shellLeaders returns the recipe's loop for each shell.
func shellLeaders(t *testing.T) (examples []leaderExample) {
	loop := strings.Replace(leaderRecipe(t), "lockd run ", "lockd run --ttl 1h ", 1)
	for _, shell := range []string{"dash", "bash"} {
		examples = append(examples, leaderExample{shell, shell + " leader", loop, "leader"})
	}
	return examples
}

func leaderRecipe(t *testing.T) string {
	return blockTexts(t, 1, manual.Blocks(t, "docs/leaders.md", "A leader"))[0]
}

// buildGoLeader returns the binary of the Go guide's leader, with the given source of the functions ttl and schedule.
func buildGoLeader(t *testing.T, functions string) string {
	program := manual.Blocks(t, "docs/go.md", "A leader")[0].Text()
	return buildGoProgram(t, strings.NewReplacer(
		`"syscall"`, `"syscall"; "time"`,
		"c := client.New()", "c := client.New(); c.TTL = ttl()", "func schedule(", "func guideSchedule(",
	).Replace(program)+functions)
}

// buildGoProgram returns the binary of a program that may import this module.
func buildGoProgram(t *testing.T, source string) string {
	program := filepath.Join(t.TempDir(), "leader")
	if err := os.WriteFile(program+".go", []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	build := exec.Command("go", "build", "-buildvcs=false", "-o", program, program+".go")
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	binary, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	return string(binary)
}

// install gives the host the example, the libraries and the recipe's server.
func (h *recipeHost) install(e leaderExample) {
	h.t.Helper()
	words := strings.Fields(e.command)
	h.writeFile(words[len(words)-1], e.program)
	h.writeFile("server", stoppableProgram)
	if err := os.Mkdir(filepath.Join(h.dir, "node_modules"), 0o700); err != nil {
		h.t.Fatal(err)
	}
	for link, target := range map[string]string{
		"node_modules/lockd": "js", "lockd.py": "python/lockd.py", "lockd_asyncio.py": "python/lockd_asyncio.py",
	} {
		if err := os.Symlink(filepath.Join(manual.Root(h.t), "client", target), filepath.Join(h.dir, link)); err != nil {
			h.t.Fatal(err)
		}
	}
}

// stopSignals are the ways in which people stop a program that no shell waits for.
var stopSignals = map[string]jobPlatform{
	"SIGTERM":              serviceManager,
	"SIGTERM to the group": {"", syscall.SIGTERM, true},
	"Ctrl-C":               {"", syscall.SIGINT, true},
}

// requireCleanStop stops a job, and checks that all its processes exit, and the first one with the status 0.
func (j *recipeJob) requireCleanStop(p jobPlatform) (output string) {
	j.t.Helper()
	j.stop(p)
	output = j.awaitExit()
	if err := j.cmd.Wait(); err != nil || strings.Contains(output, "Traceback") {
		j.t.Fatalf("the exit: %v\n%s", err, output)
	}
	return output
}

// TestLeadersHandOver stops a standby, then the leader, and then its successor.
func TestLeadersHandOver(t *testing.T) {
	t.Parallel()
	for _, e := range append(libraryLeaders(t), shellLeaders(t)...) {
		for signal, p := range stopSignals {
			t.Run(e.name+"/"+signal, func(t *testing.T) {
				h := newRecipeHost(t)
				h.install(e)
				leader := h.startJob(p, e.command)
				waitForLine(t, leader.output, "started")
				standby := h.startJob(p, e.command)
				h.awaitQueue(e.lock, 1)
				successor := h.startJob(p, e.command)
				h.awaitQueue(e.lock, 2)

				if output := standby.requireCleanStop(p); strings.Contains(output, "started") {
					t.Errorf("the standby has led:\n%s", output)
				}
				leader.requireCleanStop(p)
				waitForLine(t, successor.output, "started")
				successor.requireCleanStop(p)
				h.wantFree(e.lock)
			})
		}
	}
}

// GNU timeout sends each signal twice. The exit status is not checked, because a second signal that arrives after the
// release may find no handler.
func TestLeadersReleaseDespiteASecondSignal(t *testing.T) {
	t.Parallel()
	for _, e := range libraryLeaders(t) {
		t.Run(e.name, func(t *testing.T) {
			h := newRecipeHost(t)
			h.install(e)
			leader := h.startJob(serviceManager, e.command)
			waitForLine(t, leader.output, "started")
			leader.stop(serviceManager)
			time.Sleep(time.Millisecond) // the kernel merges signals that are pending together
			leader.stop(serviceManager)
			leader.awaitExit()
			h.wantFree(e.lock)
		})
	}
}

// The unit's command hands over when systemd stops it.
func TestLeaderUnit(t *testing.T) {
	unit := blockTexts(t, 1, manual.Blocks(t, "docs/leaders.md", "Under systemd"))[0]
	if !strings.Contains(unit, "\nRestart=always\n") || !strings.Contains(unit, "\nKillMode=mixed\n") {
		t.Error("systemd must restart the service, and signal only its main process")
	}
	_, command, _ := strings.Cut(unit, "\nExecStart=")
	command, _, _ = strings.Cut(command, "\n")
	h := newRecipeHost(t)
	h.writeFile("server", stoppableProgram)
	leader := h.startJob(serviceManager, h.withOwnPrograms(command))
	waitForLine(t, leader.output, "started")
	successor := h.startJob(serviceManager, h.withOwnPrograms(command))
	h.awaitQueue("leader", 1)

	leader.stop(serviceManager)
	leader.awaitExit()
	waitForLine(t, successor.output, "started")
	successor.stop(serviceManager)
	successor.awaitExit()
	h.wantFree("leader")
}

func TestLeaderRecipeStopsDuringItsPause(t *testing.T) {
	t.Parallel()
	for _, e := range shellLeaders(t) {
		for signal, p := range stopSignals {
			t.Run(e.name+"/"+signal, func(t *testing.T) {
				h := newRecipeHost(t)
				h.install(e)
				h.writeFile("server", "#!/bin/sh\nexit 1\n")
				h.writeFile("sleep", "#!/bin/sh\necho pausing\nexec /bin/sleep 600\n")
				job := h.startJob(p, e.command)
				waitForLine(t, job.output, "pausing")
				if output := job.requireCleanStop(p); output != "" {
					t.Errorf("the loop prints %q", output)
				}
			})
		}
	}
}

// If the loop exited first, a container would kill the server, and the lock would have to expire.
func TestLeaderRecipeOutlastsItsServer(t *testing.T) {
	t.Parallel()
	for _, e := range shellLeaders(t) {
		t.Run(e.name, func(t *testing.T) {
			h := newRecipeHost(t)
			h.install(e)
			h.writeFile("server", `#!/bin/sh
trap 'echo stopping' TERM
echo started
until [ -e finish ]; do sleep 0.02; done
`)
			job := h.startJob(serviceManager, e.command)
			waitForLine(t, job.output, "started")
			job.stop(serviceManager)
			waitForLine(t, job.output, "stopping")
			job.stop(serviceManager)
			h.run(75, "lockd run -n leader -- true")
			if !lives(job.cmd.Process.Pid) {
				t.Error("the loop has exited before its server")
			}
			h.writeFile("finish", "")
			if output := job.awaitExit(); output != "" {
				t.Errorf("after the second signal: %q", output)
			}
			h.wantFree(e.lock)
		})
	}
}
