package lifetime

import (
	"context"

	"lockd/test/internal/adapter"
)

// A program takes locks with one of lockd's clients, through its adapter.
type program struct {
	w       *world
	client  adapter.Client
	route   route
	process *adapter.Process
}

// startProgram starts a program that runs until stop, or the end of the test.
func (w *world) startProgram(c adapter.Client, r route) program {
	commandLine := c.CommandLine(w.t)
	if c == adapter.Run {
		// The longest grace leaves most room for a late SIGTERM.
		commandLine = append(commandLine, "--grace", (ttl / 2).String())
	}
	process := adapter.Start(w.t, adapter.Options{
		CommandLine: commandLine, Addrs: r.addrs, Owner: string(c) + "/" + r.name, TTL: ttl, Stderr: w.log.Writer(),
	})
	return program{w, c, r, process}
}

func (p program) stop() { p.process.Stop() }

func (p program) user() user { return p.newUser(false) }

// reusingUser enters the last Lock object of a Python program again, instead of calling Client.lock.
func (p program) reusingUser() user { return p.newUser(true) }

func (p program) newUser(reuse bool) user {
	return user{kind(p.client), p.route.name, func(ctx context.Context, locks []string) (grant, error) {
		command := adapter.Acquire(lockWait, locks...)
		command.Reuse = reuse
		call := p.process.Begin(command)
		tokens, err := call.AwaitGrant(ctx)
		if err != nil {
			call.Cancel()
			return grant{}, err
		}
		canCheck := true
		isHeld := func() bool {
			if !canCheck {
				return false
			}
			isHeld, err := call.IsHeld(ctx)
			if err != nil {
				p.w.logf("%s/%s: check %v: %v", p.client, p.route.name, locks, err)
				canCheck = false
			}
			return isHeld
		}
		return grant{tokens, isHeld, func() error { return call.Release(ctx) }}, nil
	}}
}
