package datagroup

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/testing/soak"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// promiseKeeper checks S3: no lease ends before the time that any answer has promised.
type promiseKeeper struct {
	*rig
	rng           *rand.Rand
	newest        int                   // the number of the last lease
	promisedUntil map[int]time.Duration // by the number of the lease
	acquires      map[*reply]int        // that have no answer yet, with the number of their lease
	moves         uint64
	frozen        *leasepb.Move // whose Thaw is not yet proposed
	steps         []string
}

func (k *promiseKeeper) note(format string, args ...any) {
	k.steps = append(k.steps, fmt.Sprintf("%v: "+format, append([]any{k.now}, args...)...))
}

func (k *promiseKeeper) promise(n int, left time.Duration) {
	k.note("lease %d is promised for %v", n, left)
	k.promisedUntil[n] = max(k.promisedUntil[n], k.now+left)
}

// commitSome applies the first entries of the log, and checks the leases after each.
func (k *promiseKeeper) commitSome(count int) {
	rest := k.log[count:]
	for _, p := range k.log[:count] {
		k.log = []consensus.Proposal{p}
		cmd, _ := lease.DecodeCommand(p.Data)
		k.note("apply %v", cmd)
		k.commit()
		for a, n := range k.acquires {
			if a.heard {
				delete(k.acquires, a)
				if a.result != nil && a.code() == leasepb.Code_OK {
					k.promise(n, time.Duration(a.result.ExpiresInMs)*time.Millisecond)
				}
			}
		}
		for n, until := range k.promisedUntil {
			_, isAlive := k.s.State.Lease(leaseID(n))
			isFrozen := !k.s.State.OwnsHash(leaseID(n).HomeHash())
			switch {
			case isAlive || isFrozen:
			case k.now < until:
				k.t.Fatalf("S3: lease %d has ended %v early", n, until-k.now)
			default:
				delete(k.promisedUntil, n)
			}
		}
	}
	k.log = rest
}

func (k *promiseKeeper) step() {
	n := k.newest - k.rng.IntN(2)
	ttl := time.Duration(1+k.rng.IntN(20)) * time.Second
	id := leaseID(n)
	switch k.rng.IntN(13) {
	case 0:
		if _, isAlive := k.s.State.Lease(id); !isAlive && k.s.State.OwnsHash(id.HomeHash()) {
			k.newest++
			k.commitSome(len(k.log))
			if k.s.State.OwnsHash(id.HomeHash()) {
				k.create(k.newest, ttl, 0)
				k.promise(k.newest, ttl)
			}
		}
	case 1, 2, 3:
		k.now += time.Duration(k.rng.Int64N(int64(4 * time.Second)))
	case 4, 5:
		k.turn(0)
	case 6:
		k.commitSome(k.rng.IntN(len(k.log) + 1))
	case 7, 8:
		if o := k.renew(n); o.Outcome == shardpb.Renewed_RENEWED {
			k.promise(n, o.ExpiresIn)
		}
	case 9:
		a := k.changeTTL(n, ttl)
		told := func() {
			if v, ok := a.answer.(*leasepb.LeaseView); ok {
				k.promise(n, time.Duration(v.ExpiresInMs)*time.Millisecond)
			}
		}
		k.note("lease %d is to have the TTL %v", n, ttl)
		if told(); a.d != nil {
			a.d.Then(func(answer proto.Message, err error) {
				a.answer, a.err = answer, err
				told()
			})
		}
	case 10:
		step := &leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: k.frozen}}}
		if k.frozen == nil {
			k.moves++
			k.frozen = &leasepb.Move{Number: k.moves, Ranges: []*leasepb.HashRange{{First: id.HomeHash(), Last: id.HomeHash()}}}
			step = &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: k.frozen}}}
		} else {
			k.frozen = nil
		}
		k.note("propose %v", step)
		k.propose(step)
	case 11:
		if k.rng.IntN(4) > 0 || k.frozen != nil {
			return
		}
		k.note("the leader changes")
		kept := k.rng.IntN(len(k.log) + 1)
		log := k.log
		k.s.StopLeading()
		k.log = log[:kept]
		k.commitSome(kept)
		k.log = log[kept:]
		k.refuse()
		k.elect()
	case 12:
		k.acquires[k.propose(k.acquire(n, fmt.Sprint(n), 0, 0))] = n
	}
}

// No lease ends before the time that an answer has promised, whatever the order in which its leader
// proposes checkpoints, changes of the TTL and its end, and applies them around cancelled moves.
func TestS3PromisesAreKept(t *testing.T) {
	runs := soak.Size[uint64](3000, 30_000)
	if testing.Short() {
		runs = 100
	}
	for i := range runs {
		seed := soak.Seed(0) + i
		k := &promiseKeeper{rig: newRig(t), rng: rand.New(rand.NewPCG(seed, 0)), promisedUntil: make(map[int]time.Duration), acquires: make(map[*reply]int)}
		k.run(seed)
	}
}

func (k *promiseKeeper) run(seed uint64) {
	defer func() {
		if k.t.Failed() {
			k.t.Logf("seed %d:\n%s", seed, strings.Join(k.steps, "\n"))
		}
	}()
	for range 100 {
		k.step()
	}
}
