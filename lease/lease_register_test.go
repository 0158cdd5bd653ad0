package lease

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// Scripts have these commands for registration (R29):
//
//	acquire LOCK,... LEASE here [ticket=N number=N [of=OWNER] [brief] [old]]
//	register NAMESPACE LEASE ticket=N
//	confirm LOCK LEASE [token=N]          regained LOCK LEASE token=N
//	keep LEASE locks=LOCK:TOKEN,...
//
// here sets ForLockGroup. The other options are the registration: of a one-shot lease with brief, of a long lease with
// long=yes, and of a lease from an earlier format with old.

// addressToLockGroup applies the options for registration to an acquire.
func (s *script) addressToLockGroup(c call, cmd *leasepb.Command, a *leasepb.Acquire) {
	a.ForLockGroup = c.has("here")
	if c.has("ticket") {
		a.Registration = &leasepb.Registration{
			Ticket: c.number("ticket", 0), Number: c.number("number", 0), Owner: c.option("of", ""),
			OneShot: c.has("brief"), MayHaveKeysAtHome: c.has("old"), IsLong: c.has("long"),
			HoldMs: c.milliseconds("hold", 0),
		}
	}
	if cmd.Key != nil {
		s.keys[KeyHash(acquire{a}.scopedKey(cmd.Key).Hash)] = c.option("key", "")
	}
}

func (s *script) buildRegistration(c call, cmd *leasepb.Command) {
	id := s.lease(c)
	if c.verb == "keep" {
		keep := &leasepb.KeepGrants{Lease: id[:]}
		for _, l := range c.decided() {
			keep.Grants = append(keep.Grants, &leasepb.Grant{Namespace: l.Namespace, Lock: l.Lock, Token: l.Token})
		}
		cmd.Op = &leasepb.Command_KeepGrants{KeepGrants: keep}
		return
	}
	if c.verb == "regained" {
		forget := &leasepb.ForgetLostLocks{Lease: id[:], Grants: c.grants()}
		cmd.Op = &leasepb.Command_ForgetLostLocks{ForgetLostLocks: forget}
		return
	}
	op := &leasepb.Register{Lease: id[:], Namespace: c.arg(0), Ticket: c.number("ticket", 0), Key: cmd.Key}
	cmd.Key, cmd.Op = nil, &leasepb.Command_Register{Register: op}
}

func (c call) grants() []*leasepb.Grant {
	name := parseLock(c.t, c.arg(0)).lock
	return []*leasepb.Grant{{Namespace: name.namespace, Lock: name.lock, Token: c.number("token", 0)}}
}

func (s *script) printConfirmation(line string, c call) {
	r, forget := s.state.ConfirmLease(s.lease(c), c.grants())
	s.printf("%s: %s ttl=%d lost=%v forgets=%v\n", line, s.result(r), r.TtlMs, r.HasLostLock, forget != nil)
}

func registrationText(r *leasepb.Result) (text string) {
	if r.Ticket != 0 {
		text += fmt.Sprintf(" ticket=%d", r.Ticket)
	}
	if g := r.Registration; g != nil {
		text += fmt.Sprintf(" ticket=%d number=%d of=%s brief=%v old=%v",
			g.Ticket, g.Number, g.Owner, g.OneShot, g.MayHaveKeysAtHome)
		if g.HoldMs > 0 {
			text += fmt.Sprint(" hold=", milliseconds(g.HoldMs))
		}
	}
	return text
}

// storedKey returns the hash under which the key of an acquire is stored, or zero.
func storedKey(cmd *leasepb.Command) KeyHash {
	if cmd.Key == nil {
		return KeyHash{}
	}
	return KeyHash(acquire{cmd.GetAcquire()}.scopedKey(cmd.Key).Hash)
}

// acquireInLockGroup returns an acquire that continues like the router's: with a registration, and with another
// send. Both may be delayed, and arrive twice.
func (w *world) acquireInLockGroup(cmd *leasepb.Command) message {
	a := cmd.GetAcquire()
	m := message{hash: KeyHomeHash(cmd), cmd: cmd}
	isContinued := false // the router gets one response for each send
	resend := func(r *leasepb.Result) {
		if r.Code != leasepb.Code_OK || isContinued {
			return
		}
		isContinued = true
		again := proto.CloneOf(cmd)
		again.GetAcquire().Registration = r.Registration
		w.sometimesAtOnce(func() { w.send(w.acquireInLockGroup(again)) })
	}
	m.then = func(r *leasepb.Result) {
		switch {
		case r.Code == leasepb.Code_NEEDS_REGISTRATION && !isContinued:
			if a.Registration != nil {
				w.seen["ticket invalidated"]++
			}
			register := message{hash: IDFromBytes(a.Lease).HomeHash(), cmd: RegisterCommand(cmd, r.Ticket), then: resend}
			w.sometimesAtOnce(func() { w.send(register) })
		case r.Code == leasepb.Code_OK && r.IsLeaseRemote:
			w.seen["registered lease granted"]++
		case r.Code == leasepb.Code_QUEUED && r.IsLeaseRemote:
			w.seen["registered lease queued"]++
		}
		if cmd.Key != nil && ResultError(r) == nil {
			w.keys = append(w.keys, message{hash: m.hash, cmd: cmd})
		}
	}
	return m
}

func (w *world) removeIdleLeases(at int) {
	s, op := w.groups[at].state, &leasepb.RemoveIdleLeases{}
	for k := range s.derived.remoteLeaseNamespaces.Scan {
		op.Leases = append(op.Leases, &leasepb.EmptyRemoteLease{Lease: k.lease[:], Namespace: k.namespace})
	}
	w.apply(at, &leasepb.Command{Term: 1, Op: &leasepb.Command_RemoveIdleLeases{RemoveIdleLeases: op}})
	if s.derived.remoteLeaseNamespaces.Len() < len(op.Leases) {
		w.seen["idle lease removed"]++
	}
}

// auditRegistrations checks that the end of a lease reaches every namespace in which it can be granted locks (R29).
func (w *world) auditRegistrations(at int, cmd *leasepb.Command) {
	for _, g := range w.groups {
		for k := range g.state.derived.remoteLeaseNamespaces.Scan {
			if g.state.leaseRecord(k.lease).isRegistered && !w.home(k.lease).ListsNamespace(k.lease, k.namespace) {
				w.t.Fatalf("group %d after %v: %v is registered for %s, and its home does not know", at, cmd, k.lease, k.namespace)
			}
		}
	}
}

func forLockGroup(cmd *leasepb.Command) *leasepb.Command {
	cmd.Format, cmd.GetAcquire().ForLockGroup = RegistrationFormat, true
	return cmd
}

// mustRegister completes the exchange for an acquire that is refused with NEEDS_REGISTRATION. It returns the result of
// Register if that is a refusal, else that of the next send.
func mustRegister(t *testing.T, home, lockGroup *State, cmd *leasepb.Command) *leasepb.Result {
	t.Helper()
	refusal := lockGroup.Apply(1, 1, cmd).Result
	if refusal.Code != leasepb.Code_NEEDS_REGISTRATION {
		t.Fatalf("%v needs no registration: %v", cmd, refusal)
	}
	r := home.Apply(1, 1, RegisterCommand(cmd, refusal.Ticket)).Result
	if r.Code != leasepb.Code_OK {
		return r
	}
	cmd.GetAcquire().Registration = r.Registration
	return lockGroup.Apply(1, 1, cmd).Result
}

// R8: the retry of an acquire from before the upgrade must find its key at home, or it would get the released lock
// a second time. Another request has registered the lease by then.
func TestR29KeyOfAnEarlierFormatIsFoundAtHome(t *testing.T) {
	id, s, claim := numberedLease(1), New(), ownAll()
	claim.Format = RegistrationFormat - 1
	mustApply(t, s, claim)
	mustApply(t, s, createCommand(id))
	mustApply(t, s, withTestKey('a', farAcquire(id, "x")))
	mustApply(t, s, &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: id[:], Multi: true}}})
	s = mustDecode(t, s.Snapshot())

	retry := func() *leasepb.Command { return forLockGroup(withTestKey('a', farAcquire(id, "x"))) }
	if r := s.Apply(1, 1, retry()).Result; r.Code != leasepb.Code_NEEDS_TRANSACTION {
		t.Errorf("the retry in the home group: %v", r)
	}
	home := moveHome(t, s)
	if r := mustRegister(t, home, s, forLockGroup(withTestKey('b', farAcquire(id, "y")))); r.Code != leasepb.Code_OK {
		t.Fatalf("a new key: %v", r)
	}
	if r := mustRegister(t, home, s, retry()); r.Code != leasepb.Code_NEEDS_TRANSACTION {
		t.Errorf("the retry in another group: %v", r)
	}
	mustApply(t, s, forLockGroup(farAcquire(id, "unkeyed")))
}

// R8: the nodes learn of a new format one after the other, and the group may be the first. It has the lease and the
// lock, but a move may separate them, so the key belongs with the lock.
func TestR29KeyFromALaggingNodeIsStoredWithTheLock(t *testing.T) {
	id, s := numberedLease(1), New()
	mustApply(t, s, ownAll())
	mustApply(t, s, createCommand(id))
	requireCode(t, "the first send", s, keyedTry(id, RegistrationFormat-1, 1), leasepb.Code_NEEDS_REGISTRATION)
	requireCode(t, "the next send", s, forLockGroup(keyedTry(id, 0, 1)), leasepb.Code_OK)

	inHomeNamespace := withTestKey('b', acquireCommand(id, "x", 0))
	inHomeNamespace.Format = RegistrationFormat - 1
	requireCode(t, "a lock of the home namespace", s, inHomeNamespace, leasepb.Code_OK)
}

// R26: a backup has the registrations of a lease, and the restored cluster must not grant it locks under them.
func TestR29RestoreLeavesNoRegistration(t *testing.T) {
	id, far := numberedLease(1), New()
	mustApply(t, far, ownAll())
	mustApply(t, far, createCommand(id))
	home := moveHome(t, far)
	granted := mustRegister(t, home, far, forLockGroup(farAcquire(id, "x")))

	restored := mustCombine(t, far, home)
	restored.FenceLeases()
	homePart, err := restored.SplitOff([]*leasepb.HashRange{around("jobs")})
	if err != nil {
		t.Fatal(err)
	}
	home = mustDecode(t, homePart)
	if !restored.HoldsLock(id, "far", "x") {
		t.Error("the lease has lost its lock")
	}
	if r := mustRegister(t, home, restored, forLockGroup(farAcquire(id, "y"))); r.Code != leasepb.Code_LEASE_NOT_FOUND {
		t.Errorf("a new acquire: %v", r)
	}
	confirmation, _ := home.ConfirmLease(id, granted.Grants)
	if r := ConfirmedResult(granted, confirmation); r.Code != leasepb.Code_LEASE_NOT_FOUND {
		t.Errorf("a replayed grant: %v", r)
	}
}

// R27: the acquire of an older lease is refused with the lock, and joins a transaction at home. If both are in one
// group, the record of the refusal must not answer the Cancel.
func TestR29CancelFollowsAnAcquireThatWasSentHome(t *testing.T) {
	id, other, s, claim := numberedLease(1), numberedLease(2), New(), ownAll()
	claim.Format = RegistrationFormat - 1
	mustApply(t, s, claim)
	mustApply(t, s, createCommand(id))
	mustApply(t, s, createCommand(other))
	mustApply(t, s, farAcquire(other, "x"))
	send := func(number, count uint64) *leasepb.Command {
		cmd := farAcquire(id, "x")
		cmd.Request = &leasepb.Attempt{Boot: 1, Id: number, SendCount: count}
		cmd.GetAcquire().Attempt, cmd.GetAcquire().WaitMs = cmd.Request, 9000
		return cmd
	}
	multi := send(1, 1)
	a := multi.GetAcquire()
	a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: "jobs", Lock: "y", Permits: 1})
	mustApply(t, s, multi)
	if r := s.Apply(1, 1, forLockGroup(send(2, 2))).Result; r.Code != leasepb.Code_NEEDS_TRANSACTION {
		t.Fatalf("beside the transaction: %v", r)
	}
	for _, lease := range []ID{id, other} { // ends the transaction, and frees the lock
		op := &leasepb.Release{Lease: lease[:], Multi: true}
		mustApply(t, s, &leasepb.Command{Op: &leasepb.Command_Release{Release: op}})
	}
	atHome := send(2, 3)
	mustApply(t, s, atHome)

	op := &leasepb.Cancel{
		Lease: id[:], Lock: &leasepb.LockRef{Namespace: "far", Lock: "x"},
		Attempt: atHome.Request, Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE,
	}
	r := s.Apply(1, 1, &leasepb.Command{Request: atHome.Request, Op: &leasepb.Command_Cancel{Cancel: op}}).Result
	if isHeld := s.HoldsLock(id, "far", "x"); r.Cancelled || isHeld {
		t.Errorf("never granted: %v, still held: %v", r.Cancelled, isHeld)
	}
}
