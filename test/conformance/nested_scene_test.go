//go:build conformance

package conformance

import (
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/test/internal/adapter"
)

// briefWait is the limit of a wait that is to run out.
const briefWait = 300 * time.Millisecond

// exclusive returns an acquire without a limit, in whose block further calls can be made.
func exclusive(locks ...string) adapter.Command {
	command := adapter.Acquire(adapter.Forever, locks...)
	command.Encloses = true
	return command
}

// shared is exclusive for the shared mode.
func shared(locks ...string) adapter.Command {
	command := exclusive(locks...)
	command.IsShared = true
	return command
}

func reentrant(command adapter.Command) adapter.Command {
	command.IsReentrant = true
	return command
}

func within(wait time.Duration, command adapter.Command) adapter.Command {
	command.WaitMillis = new(wait.Milliseconds())
	return command
}

func ofSecondClient(command adapter.Command) adapter.Command {
	command.Client = 1
	return command
}

// A block is a call that has its locks.
type block struct {
	*adapter.Call
	tokens []uint64
}

// enter waits for the grant of a call.
func (s *scene) enter(what string, call *adapter.Call) block {
	s.t.Helper()
	tokens, err := call.AwaitGrant(s.ctx)
	if err != nil {
		s.t.Fatalf("%s does not get the lock: %v", what, err)
	}
	s.log.Printf("%s has the tokens %v", what, tokens)
	return block{call, tokens}
}

// requireBorrowed waits for the grant of a call, which must have its lenders' tokens.
func (s *scene) requireBorrowed(what string, call *adapter.Call, tokens ...uint64) block {
	s.t.Helper()
	b := s.enter(what, call)
	if !slices.Equal(b.tokens, tokens) {
		s.t.Fatalf("%s has the tokens %v, want the borrowed %v", what, b.tokens, tokens)
	}
	return b
}

// requireEnd requires that a call ends with an outcome, and without a grant.
func (s *scene) requireEnd(what string, call *adapter.Call, want adapter.Outcome) {
	s.t.Helper()
	if tokens, err := call.AwaitGrant(s.ctx); adapter.OutcomeOf(err) != want {
		s.t.Fatalf("%s gets the tokens %v and the error %v, want the outcome %s", what, tokens, err, want)
	}
	s.log.Printf("%s is %s", what, want)
}

func (s *scene) requireRefused(what string, call *adapter.Call) {
	s.t.Helper()
	s.requireEnd(what, call, adapter.Refused)
}

// leave ends blocks in this order, each of which must have had its locks until then.
func (s *scene) leave(blocks ...block) {
	s.t.Helper()
	for _, b := range blocks {
		s.release(b.Call)
	}
}

// requireHolders checks the tokens of a lock's holders in the cluster, and returns the holders.
func (s *scene) requireHolders(lock string, want ...uint64) []api.Holder {
	s.t.Helper()
	var tokens []uint64
	holders := s.state(lock).Holders
	for _, holder := range holders {
		tokens = append(tokens, holder.Token)
	}
	if !slices.Equal(tokens, want) {
		s.t.Fatalf("the holders of %s have the tokens %v, want %v", lock, tokens, want)
	}
	return holders
}

// requireSelfWaitWarnings stops the client, so that its output is complete. It must have warned once of each of these
// locks that a call may wait for itself, and of no other.
func (s *scene) requireSelfWaitWarnings(c *adapter.Process, locks ...string) {
	s.t.Helper()
	c.Stop()
	if warnings := s.warnings("wait for itself"); !slices.EqualFunc(warnings, locks, strings.Contains) {
		s.t.Fatalf("the client has warned %q, want one warning for each of %q", warnings, locks)
	}
	s.requireAdviceToPassLock("wait for itself")
}

// requireAdviceToPassLock checks the advice of each warning with a text.
func (s *scene) requireAdviceToPassLock(text string) {
	s.t.Helper()
	for _, warning := range s.warnings(text) {
		if !strings.Contains(warning, "pass the lock to your helpers") {
			s.t.Fatalf("the warning %q does not advise passing the lock", warning)
		}
	}
}

// warnings returns the lines with a text that the client has written so far.
func (s *scene) warnings(text string) (lines []string) {
	for line := range strings.Lines(s.stderr.String()) {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

// leaveLost ends blocks in this order, each of which must report a loss.
func (s *scene) leaveLost(blocks ...block) {
	s.t.Helper()
	for _, b := range blocks {
		if err := b.Release(s.ctx); adapter.OutcomeOf(err) != adapter.Lost {
			s.t.Fatalf("a block ends with %v, want the outcome %s", err, adapter.Lost)
		}
	}
}
