// Command goadapter is the adapter of the Go client, lockd run and lockd hold. See package adapter.
//
//	goadapter client
//	goadapter run|hold LOCKD [FLAG...]
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"lockd/test/internal/adapter"
)

// A backend makes the calls of one client. Each method returns the event done, without its ID.
type backend interface {
	// acquire lasts until the locks are released. Cancelling ctx cancels the wait.
	acquire(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event
	// job runs a scheduled job. Cancelling ctx cancels it.
	job(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event
	state(command adapter.Command) adapter.Event
	lead(command adapter.Command) adapter.Event
	watch(command adapter.Command) adapter.Event
	close(command adapter.Command) adapter.Event
}

func main() {
	owner := os.Getenv(adapter.OwnerVariable)
	ttlMillis, err := strconv.Atoi(os.Getenv(adapter.TTLVariable))
	if err != nil {
		log.Fatalf("%s: %v", adapter.TTLVariable, err)
	}
	ttl := time.Duration(ttlMillis) * time.Millisecond
	terms := []string{"--owner", owner, "--ttl", ttl.String()}
	switch args := os.Args[1:]; {
	case len(args) == 1 && args[0] == "client":
		serve(newClientBackend(owner, ttl))
	case len(args) >= 2 && args[0] == "run":
		serve(runBackend{newCommandBackend(args[1], append(terms, args[2:]...))})
	case len(args) >= 2 && args[0] == "hold":
		serve(holdBackend{newCommandBackend(args[1], append(terms, args[2:]...))})
	default:
		log.Fatal("usage: goadapter client | goadapter run|hold LOCKD [FLAG...]")
	}
}

// An attempt is an acquire or a job that is not done.
type attempt struct {
	cancel context.CancelFunc
	ops    chan adapter.Op // has room for one check and the release
}

func serve(b backend) {
	commands, results := make(chan adapter.Command), make(chan adapter.Event)
	go readCommands(commands)
	attempts := make(map[int]attempt)
	begin := func(id int, call func() adapter.Event) {
		go func() {
			result := call()
			result.ID, result.Type = id, adapter.EventDone
			results <- result
		}()
	}
	emit(adapter.Event{Type: adapter.EventReady})
	for {
		select {
		case result := <-results:
			delete(attempts, result.ID)
			emit(result)
		case command, ok := <-commands:
			if !ok {
				b.close(adapter.Command{}) // a waiting lockd run would outlive the test
				return
			}
			a, isRunning := attempts[command.ID]
			switch {
			case command.Op == adapter.OpAcquire || command.Op == adapter.OpJob:
				call := b.acquire
				if command.Op == adapter.OpJob {
					call = b.job
				}
				ctx, cancel := context.WithCancel(context.Background())
				ops := make(chan adapter.Op, 2)
				attempts[command.ID] = attempt{cancel, ops}
				begin(command.ID, func() adapter.Event { return call(ctx, command, ops) })
			case command.Op == adapter.OpState:
				begin(command.ID, func() adapter.Event { return b.state(command) })
			case command.Op == adapter.OpLead:
				begin(command.ID, func() adapter.Event { return b.lead(command) })
			case command.Op == adapter.OpWatch:
				begin(command.ID, func() adapter.Event { return b.watch(command) })
			case command.Op == adapter.OpClose:
				begin(command.ID, func() adapter.Event { return b.close(command) })
			case isRunning && command.Op == adapter.OpCancel:
				a.cancel()
			case isRunning:
				a.ops <- command.Op
			}
		}
	}
}

func readCommands(commands chan<- adapter.Command) {
	defer close(commands)
	input := json.NewDecoder(os.Stdin)
	for {
		var command adapter.Command
		err := input.Decode(&command)
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			log.Fatal(err)
		}
		commands <- command
	}
}

// emit may be called concurrently: each event is one write.
func emit(e adapter.Event) {
	if err := json.NewEncoder(os.Stdout).Encode(e); err != nil {
		log.Fatal(err)
	}
}

func failure(err error) adapter.Event {
	return adapter.Event{Outcome: adapter.Failed, Error: err.Error()}
}
