package sim

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/httpapi"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// simulatedClient is a thread of a program that uses the locks. Its script is a coroutine that is
// suspended while it waits for an answer. It implements users.Cluster.
type simulatedClient struct {
	sim              *Sim
	user             *users.User // nil for further threads of a user
	resumeCoroutine  func() (struct{}, bool)
	suspendCoroutine func(struct{}) bool
	certainAnswers   int // since the faults ended
	hasEnded         bool
	lane             clientLane
	foundLanesFull   bool // a group had no room for the record of a batch
}

// requestOutcome is the answer to a request, as the client sees it.
type requestOutcome struct {
	kind      history.Outcome
	err       error
	result    *leasepb.Result
	locks     []*leasepb.LockView // that were read, or that caused a refusal
	names     []string            // one page of namespaces
	nextPage  string
	successor history.Successor // of a superseded acquire

	batchResults []lease.BatchResult
}

var lostAnswer = requestOutcome{kind: history.OutcomeUnknown}

func newSimulatedClient(s *Sim, id int) *simulatedClient {
	c := &simulatedClient{sim: s}
	c.user = &users.User{Cluster: c, Rand: s.rng, World: s.world, ID: id}
	script := (*simulatedClient).runScript
	if s.cfg.clientScript != nil {
		script = s.cfg.clientScript
	}
	c.startScript(script, s.randomDuration(0, 3*time.Second))
	return c
}

// startScript starts a script as a coroutine after a while.
func (c *simulatedClient) startScript(script func(*simulatedClient), after time.Duration) {
	c.sim.runningScripts++
	c.resumeCoroutine, _ = iter.Pull(func(yield func(struct{}) bool) {
		c.suspendCoroutine = yield
		script(c)
		c.hasEnded = true
		c.sim.runningScripts--
	})
	c.sim.scheduleAfter(after, c.continueScript)
}

func (c *simulatedClient) continueScript() { c.resumeCoroutine() }

// Now implements users.Cluster.
func (c *simulatedClient) Now() time.Duration { return c.sim.now }

// Sleep implements users.Cluster. It suspends the script for a while.
func (c *simulatedClient) Sleep(d time.Duration) {
	c.sim.scheduleAfter(d, c.continueScript)
	c.suspendCoroutine(struct{}{})
}

// Fork implements users.Cluster.
func (c *simulatedClient) Fork(f func(users.Cluster)) (wait func()) {
	t := &simulatedClient{sim: c.sim}
	t.startScript(func(t *simulatedClient) { f(t) }, 0)
	return func() {
		for !t.hasEnded {
			c.Sleep(10 * time.Millisecond)
		}
	}
}

// maxAnswerTime is how long a node may take for an answer, besides the wait of the
// request.
const maxAnswerTime = 5 * time.Second

// clientTimeout is how long a client waits for an answer, besides the wait of the
// request.
const clientTimeout = 6 * time.Second

// sendRequest sends a request to a node and waits for the answer. start runs on the node,
// and returns a function that is called when the client disconnects. If disconnectAfter is
// not 0, the client disconnects after that time.
func (c *simulatedClient) sendRequest(at int, wait, disconnectAfter time.Duration, start func(n *simulatedNode, answer func(requestOutcome)) (onDisconnect func())) requestOutcome {
	s := c.sim
	n := s.nodes[at]
	var received *requestOutcome
	onDisconnect := func() {}
	isFinished := false // the client has an answer or has disconnected
	answer := func(o requestOutcome) {
		if !isFinished {
			received, isFinished = &o, true
			c.continueScript()
		}
	}
	isLost := !s.cfg.WithoutFaults && s.healedAt == 0 && s.randomChance(0.04) // the request or its answer
	boot := n.bootID
	s.scheduleAfter(s.randomDuration(100*time.Microsecond, 2*time.Millisecond), func() {
		switch {
		case !n.isServing():
			answer(requestOutcome{kind: history.OutcomeNotDone, err: errRefused})
		case isLost && s.randomChance(0.3):
			s.eventCounts["requests lost"]++ // on the way to the node
		default:
			boot = n.bootID
			s.scheduleEvent(n, 0, func() {
				if n.clusterCore.Topology() == nil { // package httpapi passes no request on before that
					answer(toRequestOutcome(nil, routing.ErrNoCluster))
					return
				}
				onDisconnect = start(n, func(o requestOutcome) {
					if isLost {
						s.eventCounts["answers lost"]++
						if s.randomChance(0.5) {
							s.scheduleAfter(s.randomDuration(0, time.Second), func() { answer(lostAnswer) })
						}
						return
					}
					s.scheduleAfter(s.randomDuration(100*time.Microsecond, 2*time.Millisecond), func() { answer(o) })
				})
			})
		}
	})
	// The connection breaks when the process ends.
	var watch func()
	watch = func() {
		if n.bootID != boot && boot != 0 {
			answer(lostAnswer)
		}
		if !isFinished {
			s.scheduleAfter(200*time.Millisecond, watch)
		}
	}
	s.scheduleAfter(200*time.Millisecond, watch)
	limit, withoutAnswer := wait+clientTimeout, "unanswered"
	if disconnectAfter > 0 {
		limit, withoutAnswer = disconnectAfter, "clients that disconnected"
	}
	s.scheduleAfter(limit, func() {
		if !isFinished {
			isFinished = true
			s.scheduleEvent(n, s.randomDuration(100*time.Microsecond, 10*time.Millisecond), func() { onDisconnect() })
			c.continueScript()
		}
	})
	c.suspendCoroutine(struct{}{})
	if received == nil {
		s.eventCounts[withoutAnswer]++
		return lostAnswer
	}
	s.eventCounts["answer "+string(received.kind)]++
	if s.healedAt > 0 && received.kind != history.OutcomeUnknown && received.kind != history.OutcomeNotDone {
		c.certainAnswers++
	}
	return *received
}

var errRefused = errors.New("connection refused")

// sendCommand sends a command as package httpapi does. If the client has disconnected, it
// takes back a grant that has no idempotency key.
func (c *simulatedClient) sendCommand(at int, cmd *leasepb.Command, wait, leave time.Duration, by string) requestOutcome {
	endCall := c.sim.noteOpenCall(cmd)
	defer endCall()
	c.sim.reference.noteHoldRequest(cmd)
	noteOutcome := c.sim.pastHolds.noteSend(cmd, c.sim.now)
	outcome := c.sendRequest(at, wait, leave, func(n *simulatedNode, answer func(requestOutcome)) func() {
		began := c.sim.now
		e, result, err := n.clusterCore.NewCommand(cmd)
		c.sim.reference.noteRound(cmd)
		left, answered := false, false
		oneShot := cmd.GetAcquire().GetOneShot() != nil
		abandon := n.runClientRequest(e, err, answer, func() {
			endCall()
			r, err := result()
			o := toRequestOutcome(r, err)
			n.traceEvent("answer", uint64(e.Group()), 0, func() string { return fmt.Sprintf("%s %s %v", by, o.kind, err) })
			c.sim.checkKeyRefusal(cmd, err)
			c.sim.checkAnswer(n, cmd, by, &o)
			if !left {
				c.sim.checkAnswerTime(n, by, began, wait)
			}
			if o.kind == history.OutcomeGranted {
				c.sim.reference.notePromise(lease.IDFromBytes(r.Lease), began, history.ReliableDuration(r.WaitedMs, r.ExpiresInMs))
			}
			if left {
				if cmd.Key == nil && o.kind == history.OutcomeGranted {
					n.runCommands(lease.UndoGrant(r, oneShot, 0)...)
				}
				return
			}
			c.sim.checkWaitTime(n, cmd, began, wait, &o)
			answered = true
			if o.kind == history.OutcomeGranted && !c.sim.reference.ignoredKeys[string(cmd.Key.GetHash())] {
				c.sim.reference.checkAnsweredGrant(r)
			}
			answer(o)
		})
		return func() {
			left = true
			abandon()
			if !answered { // else the answer was sent, and the grant is valid
				c.sim.checkAbandonedRequest(n, by, cmd, began)
			}
		}
	})
	noteOutcome(outcome)
	return outcome
}

// runClientRequest runs a leader request for a client. It answers with an error if err is set, or
// if the request cannot start.
func (n *simulatedNode) runClientRequest(e *routing.LeaderRequest, err error, answer func(requestOutcome), done func()) (onDisconnect func()) {
	if err != nil {
		answer(toRequestOutcome(nil, err))
		return func() {}
	}
	return n.runRequest(e, func(err error) {
		if err != nil {
			answer(toRequestOutcome(nil, err))
			return
		}
		done()
	})
}

// runCommands runs commands without a client that waits for them.
func (n *simulatedNode) runCommands(commands ...*leasepb.Command) {
	for _, cmd := range commands {
		if e, _, err := n.clusterCore.NewCommand(cmd); err == nil {
			n.runRequest(e, func(error) {})
		}
	}
}

func toRequestOutcome(r *leasepb.Result, err error) requestOutcome {
	o := requestOutcome{result: r, err: err, kind: history.OutcomeDone}
	var held *lease.LockHeldError
	var superseded *lease.SupersededError
	switch {
	case err == nil:
		if len(r.GetGrants()) > 0 {
			o.kind = history.OutcomeGranted
		}
	case errors.As(err, &held):
		o.kind, o.locks = history.OutcomeRefused, held.BlockingLocks
		if len(o.locks) == 0 || slices.ContainsFunc(o.locks, isBlocked) {
			o.kind = history.OutcomeBlocked // without a list of locks, all reasons are possible
		}
	case errors.As(err, &superseded):
		o.kind = history.OutcomeSuperseded
		o.successor = history.Successor{Lease: superseded.Lease.String(), Owner: superseded.Owner}
		o.successor.Rank = int64(superseded.Rank)
	case isFullOfKeys(err):
		o.kind = history.OutcomeNotDone
	default:
		code := httpapi.ProblemCode(err)
		if o.kind = history.OutcomeOfProblem(code); o.kind == history.OutcomeUnknown && code != string(api.OutcomeUnknown) {
			panic(fmt.Sprintf("no client expects %s: %v", code, err))
		}
	}
	return o
}

// renewLease renews a lease.
func (c *simulatedClient) renewLease(at int, id lease.ID) requestOutcome {
	c.sim.reference.leaseLifetime(id).lastKeepaliveAt = c.sim.now + 10*time.Millisecond
	return c.sendRequest(at, 0, 0, func(n *simulatedNode, answer func(requestOutcome)) func() {
		n.renewLease(id, answer)
		return func() {}
	})
}

// renewLease renews a lease as package httpapi does.
func (n *simulatedNode) renewLease(id lease.ID, answer func(requestOutcome)) {
	received := n.sim.now // a paused process receives the request when it resumes
	topology := n.clusterCore.Topology()
	out := routing.NewKeepaliveResults([]lease.ID{id})
	e := n.clusterCore.NewRequestByHash(id.HomeHash(), routing.SplitByGroup(topology.Ring, out)[0])
	n.runClientRequest(e, nil, answer, func() {
		n.traceEvent("renewed", 0, 0, func() string { return fmt.Sprintf("%s %v", id, out[0]) })
		if out[0].Err == nil {
			n.sim.reference.noteRenewal(id, received, out[0].TTL, out[0].ExpiresIn)
		}
		answer(toRequestOutcome(&leasepb.Result{ExpiresInMs: out[0].ExpiresIn.Milliseconds()}, out[0].Err))
	})
}

// changeTTL gives a lease another TTL, as package httpapi does.
func (c *simulatedClient) changeTTL(id lease.ID, ttl time.Duration) {
	c.sendRequest(c.randomNodeIndex(), 0, 0, func(n *simulatedNode, answer func(requestOutcome)) func() {
		e, result, err := n.clusterCore.NewTTLChange(id, ttl)
		return n.runClientRequest(e, err, answer, func() {
			if err := result(); err != nil {
				answer(toRequestOutcome(nil, err))
				return
			}
			n.renewLease(id, answer)
		})
	})
}

func (c *simulatedClient) readLock(at int, read api.LockRead) requestOutcome {
	return c.sendRequest(at, read.Wait, 0, func(n *simulatedNode, answer func(requestOutcome)) func() {
		if read.Stale && n.readStaleLock(read, answer) {
			return func() {}
		}
		e, view, err := n.clusterCore.NewLockRead(read)
		return n.runClientRequest(e, err, answer, func() {
			v, err := view()
			answer(toReadOutcome(err, v))
		})
	})
}

// readStaleLock reads a lock in the node's own replica. It returns false if there is none.
func (n *simulatedNode) readStaleLock(read api.LockRead, answer func(requestOutcome)) bool {
	topology := n.clusterCore.Topology()
	g := n.hostedGroups[topology.Ring.GroupForHash(lease.HashNamespace(read.Namespace))]
	if g == nil {
		return false
	}
	query := datagroup.StaleLockQuery{Namespace: read.Namespace, Lock: read.Lock, HoldersAfter: read.HoldersAfter}
	g.enqueueQuery(consensus.Query{MachineQuery: query, AllowStale: true, Done: func(v any, err error) {
		view, ok := v.(*leasepb.LockView)
		if !ok { // the replica was removed, or its namespace has moved
			answer(requestOutcome{kind: history.OutcomeNotDone, err: err})
			return
		}
		answer(toReadOutcome(nil, view))
	}})
	return true
}

func toReadOutcome(err error, locks ...*leasepb.LockView) requestOutcome {
	if err != nil {
		return toRequestOutcome(nil, err)
	}
	return requestOutcome{kind: history.OutcomeDone, locks: locks}
}

// listLocks lists the locks of a namespace that are held.
func (c *simulatedClient) listLocks(at int, namespace string) requestOutcome {
	return c.sendRequest(at, 0, 0, func(n *simulatedNode, answer func(requestOutcome)) func() {
		query := &routing.QueryRequest{Query: &shardpb.LocksQuery{Namespace: namespace, HeldOnly: true, Limit: 1000}}
		e := n.clusterCore.NewRequestByHash(lease.HashNamespace(namespace), query)
		return n.runClientRequest(e, nil, answer, func() {
			page, err := routing.TypedResponse[*shardpb.Page](e.Group(), query)
			answer(toReadOutcome(err, page.GetLocks()...))
		})
	})
}

// listNamespaces reads one page of the namespaces of all groups.
func (c *simulatedClient) listNamespaces(at int, after string, limit int) requestOutcome {
	return c.sendRequest(at, 0, 0, func(n *simulatedNode, answer func(requestOutcome)) func() {
		requests, scans := n.clusterCore.NewNamespaceScans(&shardpb.NamespacesQuery{After: after, Limit: int64(limit)})
		open := len(requests)
		var cancels []func()
		for i, e := range requests {
			cancels = append(cancels, n.runRequest(e, func(err error) {
				if err != nil {
					scans[i].Err = err
				}
				if open--; open > 0 {
					return
				}
				pages, err := routing.ScanResponses[*shardpb.Page](scans)
				if err != nil {
					answer(toRequestOutcome(nil, err))
					return
				}
				names, next := routing.MergeNamespaces(pages, limit)
				answer(requestOutcome{kind: history.OutcomeDone, names: names, nextPage: next})
			}))
		}
		return func() {
			for _, cancel := range cancels {
				cancel()
			}
		}
	})
}

func (c *simulatedClient) randomNodeIndex() int { return c.sim.rng.IntN(len(c.sim.nodes)) }
