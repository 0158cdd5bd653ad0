//go:build conformance

package conformance

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"lockd/internal/testing/soak"
	"lockd/test/internal/adapter"
)

// Unrelated requests run random trees of calls that name their lenders. Calls fail, are cancelled and outlive their
// parents, and locks are taken away. No two unrelated calls overlap, the store accepts no stale write, and no lock stays
// held.
func nestedPrograms(s *scene) {
	const requests = 3
	seed, trees := soak.Seed(1), soak.Size(6, 60)
	s.log.Printf("seed %d", seed)
	p := &program{scene: s, client: s.startClient(longTTL), store: newFencedStore(s)}
	for request := range uint64(requests) {
		random := rand.New(rand.NewPCG(seed, request))
		p.running.Go(func() {
			for tree := range trees {
				isDoomed := tree%6 == int(request)+1 // each costs some seconds, until the client notices
				p.runRoot(isDoomed, fork(random))
			}
		})
	}
	p.running.Wait()
	s.await("no lock is held", func() bool { return !s.isHeldByClient(s.lock) && !s.isHeldByClient(s.other) })
	s.log.Printf("%d calls have borrowed, and %d have shared a loss", p.loans.Load(), p.sharedLosses.Load())
	if p.loans.Load() < requests || p.sharedLosses.Load() < requests {
		s.t.Fatalf("too few calls have borrowed or shared a loss to judge the client")
	}
}

// fork returns a generator for another goroutine, so that the shape of a tree does not depend on timing.
func fork(random *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(random.Uint64(), 0)) }

// A program runs trees of nested calls in one client.
type program struct {
	*scene
	client  *adapter.Process
	store   *fencedStore
	running sync.WaitGroup

	loans, sharedLosses atomic.Int32
}

// A treeCall is one call of a program.
type treeCall struct {
	*adapter.Call
	parent   *treeCall // nil for a root
	locks    []string
	isShared bool
	depth    int
	random   *rand.Rand

	// isDoomed makes a root have one of its locks taken away.
	isDoomed bool
	// needsParentsData is set if the call writes what its parent has read. Otherwise it reads for itself.
	needsParentsData bool

	tokens    map[string]uint64
	readUnder map[string]uint64 // the tokens under which its data was read
}

const maxTreeDepth = 3

func (p *program) runRoot(isDoomed bool, random *rand.Rand) {
	root := &treeCall{locks: someOf([]string{p.lock, p.other}, random), isDoomed: isDoomed, random: random}
	root.isShared = !isDoomed && random.IntN(5) == 0
	p.run(root)
}

func someOf(locks []string, random *rand.Rand) (some []string) {
	for _, i := range random.Perm(len(locks))[:1+random.IntN(len(locks))] {
		some = append(some, locks[i])
	}
	return some
}

func (c *treeCall) newChild(needsParentsData bool) *treeCall {
	return &treeCall{
		parent: c, locks: someOf(c.locks, c.random), isShared: c.random.IntN(5) == 0 || c.isShared,
		depth: c.depth + 1, random: fork(c.random), needsParentsData: needsParentsData,
	}
}

func (c *treeCall) command() adapter.Command {
	command := exclusive(c.locks...)
	command.IsShared, command.Lingers = c.isShared, true
	if c.parent != nil {
		command.Lender = c.parent.ID()
	}
	if c.isDoomed {
		command = lingering(command)
	}
	if c.random.IntN(4) == 0 {
		command.Ending, command.ErrorText = adapter.Raises, "the work has failed"
	}
	return command
}

// run makes a call, and works in its block. Afterwards, one more call may name the ended block.
func (p *program) run(c *treeCall) {
	c.Call = p.client.Begin(c.command())
	if !p.awaitGrant(c) {
		return
	}
	p.store.enter(c)
	if c.isDoomed {
		p.running.Go(p.runner(c.newChild(false)))
		p.loseLock(c)
	}
	p.runChildren(c)
	p.store.leave(c)
	outcome := p.judgeEnd(c, c.Release(p.ctx), adapter.OK, adapter.Raised)
	if hasLateCall := c.random.IntN(6) == 0; c.isDoomed || hasLateCall && c.depth < maxTreeDepth {
		p.run(c.newChild(outcome == adapter.Lost))
	}
}

func (p *program) runner(c *treeCall) func() { return func() { p.run(c) } }

// awaitGrant reports whether a call has got its locks, and sets its tokens.
func (p *program) awaitGrant(c *treeCall) bool {
	tokens, err := c.AwaitGrant(p.ctx)
	if err != nil {
		p.judgeEnd(c, err)
		p.sharedLosses.Add(1)
		return false
	}
	c.tokens = make(map[string]uint64)
	for i, lock := range c.locks {
		c.tokens[lock] = tokens[i]
	}
	if c.readUnder = c.tokens; c.needsParentsData {
		c.readUnder = c.parent.readUnder
	}
	if c.parent != nil && c.parent.tokens[c.locks[0]] == tokens[0] {
		p.loans.Add(1)
	}
	return true
}

// loseLock has one of a call's locks taken away, and lets the call work before and after the client has noticed.
func (p *program) loseLock(c *treeCall) {
	p.store.takeAway(c, c.locks[c.random.IntN(len(c.locks))])
	p.run(c.newChild(true))
	if err := c.AwaitLoss(p.ctx); err != nil {
		p.t.Errorf("call %d is not notified of its loss: %v", c.ID(), err)
	}
	p.run(c.newChild(true))
}

// runChildren starts the children of a call in parallel, and waits for those that are not to outlive it.
func (p *program) runChildren(c *treeCall) {
	if c.depth >= maxTreeDepth {
		return
	}
	var awaited sync.WaitGroup
	for range c.random.IntN(4) {
		switch c.random.IntN(6) {
		case 0:
			child := c.newChild(true)
			awaited.Go(func() { p.cancel(child) })
		case 1:
			p.running.Go(p.runner(c.newChild(false)))
		default:
			awaited.Go(p.runner(c.newChild(true)))
		}
	}
	awaited.Wait()
}

// cancel makes a call and cancels it, which may be before or after its grant. Adapters differ in the outcome of that.
func (p *program) cancel(c *treeCall) {
	command := c.command()
	command.Encloses, command.Lingers = false, false
	c.Call = p.client.Begin(command)
	c.Cancel()
	_, err := c.AwaitGrant(p.ctx)
	if err == nil {
		err = c.Release(p.ctx)
	}
	if adapter.OutcomeOf(err) == "" {
		p.t.Errorf("the cancelled call %d does not end: %v", c.ID(), err)
	}
}

// judgeEnd returns the outcome of a call. It must be one of those given, or a loss that has a cause.
func (p *program) judgeEnd(c *treeCall, err error, allowed ...adapter.Outcome) adapter.Outcome {
	outcome := adapter.OutcomeOf(err)
	root := c
	for root.parent != nil {
		root = root.parent
	}
	if !slices.Contains(allowed, outcome) && (outcome != adapter.Lost || !root.isDoomed) {
		p.t.Errorf("call %d for %v ends with %v", c.ID(), c.locks, err)
	}
	return outcome
}

// A fencedStore is the storage behind the locks of a program. It refuses a token below the greatest that it has seen.
type fencedStore struct {
	scene *scene

	mu        sync.Mutex
	fences    map[string]uint64
	inside    map[*treeCall]bool
	takenAway map[lockGrant]bool
}

type lockGrant struct {
	lock  string
	token uint64
}

func newFencedStore(s *scene) *fencedStore {
	return &fencedStore{
		scene: s, fences: make(map[string]uint64), inside: make(map[*treeCall]bool), takenAway: make(map[lockGrant]bool),
	}
}

// enter checks a call against all that are in their blocks, and writes its data.
func (st *fencedStore) enter(c *treeCall) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.scene.log.Printf("call %d has %v", c.ID(), c.tokens)
	for _, lock := range c.locks {
		for other := range st.inside {
			if st.conflict(lock, c, other) {
				st.scene.t.Errorf("the unrelated calls %d and %d are both inside %s", c.ID(), other.ID(), lock)
			}
		}
		if c.isShared || c.tokens[lock] < st.fences[lock] {
			continue
		}
		if c.readUnder[lock] < st.fences[lock] {
			st.scene.t.Errorf("call %d overwrites %s with what was read under the token %d, after a write with %d",
				c.ID(), lock, c.readUnder[lock], st.fences[lock])
		}
		st.fences[lock] = c.tokens[lock]
	}
	st.inside[c] = true
}

// conflict reports whether a call must not enter a lock while another one is inside.
func (st *fencedStore) conflict(lock string, c, other *treeCall) bool {
	token, otherToken := c.tokens[lock], other.tokens[lock]
	if otherToken == 0 || c.isShared && other.isShared {
		return false
	}
	if token != otherToken {
		return !st.takenAway[lockGrant{lock, min(token, otherToken)}]
	}
	for ancestor := c.parent; ancestor != nil; ancestor = ancestor.parent {
		if ancestor == other {
			return false
		}
	}
	return true
}

func (st *fencedStore) leave(c *treeCall) {
	st.mu.Lock()
	defer st.mu.Unlock()
	delete(st.inside, c)
}

// takeAway takes a lock from a call, which thereby loses all its locks, and writes as the next holder would.
func (st *fencedStore) takeAway(c *treeCall, lock string) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for name, token := range c.tokens {
		st.takenAway[lockGrant{name, token}] = true
	}
	st.scene.takeAway(lock)
	st.fences[lock] = c.tokens[lock] + 1
}
