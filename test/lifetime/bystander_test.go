package lifetime

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// bystanderInterval is the time between two checks of a bystander's lock, or two attempts to get one.
const bystanderInterval = noticeTime / 4

// A bystander holds a lock that nobody else wants, and does nothing wrong.
type bystander struct {
	patientUser
	position
	isHolding atomic.Bool
}

// startBystanders places bystanders in every group, until the end of the test.
func (w *world) startBystanders() {
	w.patientUsers = w.createPatientUsers()
	w.t.Cleanup(w.stopUsers) // runs before their programs are stopped
	bystanders := w.createConsulBystanders()
	for _, lock := range w.locks[1:] {
		bystanders = append(bystanders, w.createBystanders(lockName(lock).Namespace)...)
	}
	w.addBystanders(bystanders)
}

func (w *world) createBystanders(namespace string) (bystanders []*bystander) {
	for _, u := range w.patientUsers {
		p := position{namespace: namespace, needsReadyNode: strings.HasPrefix(u.route, w.haproxy.service.name)}
		if u.spansGroups {
			p.secondNamespace = lockName(w.locks[1]).Namespace
			if p.secondNamespace == namespace {
				p.secondNamespace = lockName(w.locks[2]).Namespace
			}
		}
		bystanders = append(bystanders, &bystander{patientUser: u, position: p})
	}
	return bystanders
}

func (w *world) addBystanders(added []*bystander) (remove func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	var running sync.WaitGroup
	for _, b := range added {
		running.Go(func() { w.standBy(ctx, b) })
	}
	w.background.Go(running.Wait)
	w.bystanders = append(w.bystanders, added...)
	return func() {
		cancel()
		running.Wait()
		w.bystanders = slices.DeleteFunc(w.bystanders, func(b *bystander) bool { return slices.Contains(added, b) })
	}
}

// awaitBystanders waits until every bystander has a lock to lose, and the ledger knows its voters.
func (w *world) awaitBystanders() {
	w.cluster.awaitComplete()
	w.recordVoters()
	for _, b := range w.bystanders {
		w.await("the bystander "+b.name()+" holds a lock in "+b.namespace, b.isHolding.Load)
	}
}

func (w *world) recordVoters() {
	voters := make(map[string][]string)
	for _, b := range w.bystanders {
		if voters[b.namespace] == nil {
			voters[b.namespace] = w.cluster.groupOf(b.namespace).Replicas
		}
	}
	w.logf("voters: %v", voters)
	var nodes []string // all vote in the system group
	for _, n := range w.cluster.Nodes {
		nodes = append(nodes, n.Name)
	}
	w.ledger.update(func(d *damage) { d.voters, d.systemVoters = voters, nodes })
}

func (w *world) standBy(ctx context.Context, b *bystander) {
	start, judged := now(), w.keepLock(ctx, b)
	for sleep(ctx, bystanderInterval) {
		judged += w.keepLock(ctx, b)
	}
	w.ledger.countTime(now()-start, judged)
}

// keepLock takes a lock, and holds it until it is lost or ctx is cancelled. Each lock has a new name, because a lost
// one may stay taken for a while.
func (w *world) keepLock(ctx context.Context, b *bystander) (judged time.Duration) {
	lock, t := b.namespace+"/bystander-"+rand.Text()[:8], tenure{asked: now(), ttl: b.ttl, isConsul: b.kind == consulKind}
	locks := []string{lock}
	if b.secondNamespace != "" {
		locks = append(locks, b.secondNamespace+"/"+lockName(lock).Lock)
	}
	g, err := b.take(w.ctx, locks)
	if err != nil {
		w.logf("bystander %s: take %s: %v", b.name(), lock, err)
		return 0
	}
	t.from = now()
	b.isHolding.Store(true)
	isLost := false
	for !isLost && sleep(ctx, bystanderInterval) {
		isLost = !g.isHeld() && w.ctx.Err() == nil // the end of the run interrupts a check
	}
	b.isHolding.Store(false)
	t.until = now()
	outages := append(w.ledger.outagesOf(b.position), w.history.stalls.outages()...)
	situation := w.describeSituation()
	err = g.release() // after a loss, the error has the client's reason
	if err != nil {
		w.logf("bystander %s: release %s: %v", b.name(), lock, err)
	}
	if isLost {
		w.reportLoss(b, lock, t, t.excuseForLoss(outages), fmt.Sprintf("%s; its release returns: %v", situation, err))
	}
	return t.judgedTime(outages)
}

// describeSituation says what may have caused a loss that is noticed now. CI keeps no logs, so the message of a failure
// must have it.
func (w *world) describeSituation() string {
	since := now() - longTTL
	return fmt.Sprintf("%s; %s; the test stalled for up to %.1fs", w.ledger.describeFault(),
		w.ledger.describeLastDamage(), w.history.stalls.longestSince(since).Seconds())
}

// reportLoss fails the test if there is no excuse. The run continues.
func (w *world) reportLoss(b *bystander, lock string, t tenure, e excuse, details string) {
	w.ledger.countLoss(e)
	w.logf("bystander %s has lost %s, with the excuse %q", b.name(), lock, e)
	if e == noExcuse {
		w.t.Errorf("%.1fs: needless loss: %s has lost %s, held since %.1fs, %s",
			t.until.Seconds(), b.name(), lock, t.from.Seconds(), details)
	}
}
