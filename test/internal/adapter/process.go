package adapter

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"lockd/internal/testing/proc"
)

// Options configure an adapter and its client.
type Options struct {
	CommandLine []string // see Client.CommandLine
	Addrs       []string
	Owner       string
	TTL         time.Duration
	// Env has further variables, such as "LOCKD_TOKEN=...". The adapter inherits none of lockd's, and no HTTP proxy.
	Env    []string
	Stderr io.Writer // nil discards it
	// IsOneOfMany keeps the adapter in the session of the test, if that has no terminal. Linux can divide the CPU evenly
	// between sessions, whatever their priority. Hundreds of them would then starve the one with the test and its nodes.
	IsOneOfMany bool
}

// hasTerminal reports whether the test has a controlling terminal, which lockd run would take from it.
var hasTerminal = sync.OnceValue(func() bool {
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	defer terminal.Close()
	return true
})

// Process is a running adapter. It is safe for concurrent use.
type Process struct {
	t         proc.T
	owner     string
	cmd       *exec.Cmd
	stdin     io.Writer
	ready     chan struct{}
	exited    chan struct{}
	exitErr   error // why it has exited; never nil once exited is closed
	isStopped atomic.Bool

	mu     sync.Mutex
	lastID int
	calls  map[int]*Call // that are not done
}

// Start starts an adapter, and waits until it is ready. The test fails if the adapter breaks the protocol, or exits
// before Stop or the end of the test.
func Start(t proc.T, o Options) *Process {
	t.Helper()
	cmd := exec.Command(o.CommandLine[0], o.CommandLine[1:]...)
	cmd.Env = slices.Concat(slices.DeleteFunc(os.Environ(), configuresClients), o.Env, []string{
		"LOCKD_ADDR=" + strings.Join(o.Addrs, ","),
		OwnerVariable + "=" + o.Owner,
		fmt.Sprint(TTLVariable, "=", o.TTL.Milliseconds()),
	})
	cmd.Stderr = o.Stderr
	sharesSession := o.IsOneOfMany && !hasTerminal()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: !sharesSession, Setpgid: sharesSession}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatalf("start the adapter of %s: %v", o.Owner, err)
	}
	p := &Process{
		t: t, owner: o.Owner, cmd: cmd, stdin: stdin,
		ready: make(chan struct{}), exited: make(chan struct{}), calls: make(map[int]*Call),
	}
	go p.run(stdout)
	t.Cleanup(p.Stop)
	if err := p.await(context.Background(), p.ready, "ready"); err != nil {
		t.Fatalf("start the adapter of %s: %v", o.Owner, err)
	}
	return p
}

func configuresClients(variable string) bool {
	name, _, _ := strings.Cut(strings.ToUpper(variable), "=")
	return strings.HasPrefix(name, "LOCKD_") || strings.HasSuffix(name, "_PROXY")
}

// ID returns the process ID of the adapter.
func (p *Process) ID() int { return p.cmd.Process.Pid }

// Stop kills the adapter, without closing its client.
func (p *Process) Stop() {
	if p.isStopped.Swap(true) {
		return
	}
	select {
	case <-p.exited:
		p.t.Errorf("%s: %v", p.owner, p.exitErr)
	default:
		if err := p.kill(); err != nil {
			p.t.Errorf("kill the adapter of %s: %v", p.owner, err)
		}
		<-p.exited
	}
}

func (p *Process) kill() error {
	if err := syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL); !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

// run delivers events until the adapter exits.
func (p *Process) run(stdout io.Reader) {
	defer close(p.exited)
	err := p.readEvents(stdout)
	if err != nil {
		err = errors.Join(err, p.kill())
	}
	p.exitErr = errors.Join(errors.New("the adapter has exited"), err, p.cmd.Wait())
}

func (p *Process) readEvents(stdout io.Reader) error {
	lines := bufio.NewScanner(stdout)
	for isFirst := true; lines.Scan(); isFirst = false {
		var e Event
		err := json.Unmarshal(lines.Bytes(), &e)
		switch {
		case err != nil:
		case isFirst && e.Type == EventReady:
			close(p.ready)
		default:
			err = p.deliver(e)
		}
		if err != nil {
			return fmt.Errorf("line %q: %w", lines.Text(), err)
		}
	}
	return lines.Err()
}

func (p *Process) deliver(e Event) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.ID < 1 || e.ID > p.lastID {
		return errors.New("no command has this id")
	}
	c := p.calls[e.ID]
	if c == nil {
		return nil // done has overtaken the event of another thread
	}
	if e.Type == EventDone {
		delete(p.calls, e.ID)
	}
	return c.record(e)
}

// Begin sends a command that starts a call. It sets the ID.
func (p *Process) Begin(command Command) *Call {
	p.mu.Lock()
	p.lastID++
	c := newCall(p, p.lastID)
	p.calls[c.id] = c
	p.mu.Unlock()
	command.ID = c.id
	p.send(command)
	return c
}

// Forever is the wait of an acquire without a limit.
const Forever time.Duration = -1

// Acquire returns the command that takes exclusive locks, all or none.
func Acquire(wait time.Duration, locks ...string) Command {
	command := Command{Op: OpAcquire, Locks: locks}
	if wait != Forever {
		command.WaitMillis = new(wait.Milliseconds())
	}
	return command
}

// Job returns the command that runs a scheduled job, whose function returns normally.
func Job(hold time.Duration, lock string) Command {
	return Command{Op: OpJob, Locks: []string{lock}, HoldMillis: hold.Milliseconds(), Ending: Returns}
}

// State returns the tokens of a lock's holders, as the client reads them.
func (p *Process) State(ctx context.Context, lock string) ([]uint64, error) {
	c := p.Begin(Command{Op: OpState, Locks: []string{lock}})
	if err := c.Wait(ctx); err != nil {
		return nil, err
	}
	return c.result.Tokens, nil
}

// Close closes the client. The adapter keeps running.
func (p *Process) Close(ctx context.Context) error { return p.Begin(Command{Op: OpClose}).Wait(ctx) }

func (p *Process) send(command Command) {
	// A write fails only if the adapter has exited, which Stop and each wait for an event report with the reason.
	_ = json.NewEncoder(p.stdin).Encode(command)
}

// await waits until the channel of an event is closed, for at most proc.Patience.
func (p *Process) await(ctx context.Context, event <-chan struct{}, name string) error {
	var err error
	select {
	case <-event:
	case <-p.exited:
		err = p.exitErr
	case <-ctx.Done():
		err = ctx.Err()
	case <-time.After(proc.Patience):
		err = fmt.Errorf("not %s within %v", name, proc.Patience)
	}
	if isClosed(event) {
		return nil
	}
	return err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
