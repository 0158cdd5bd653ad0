package lease

import (
	"fmt"

	"lockd/lease/leasepb"
)

// Scripts have these commands for registration (R29):
//
//	acquire LOCK,... LEASE here [ticket=N number=N [of=OWNER] [brief] [old]]
//	register NAMESPACE LEASE ticket=N
//	confirm LOCK LEASE [token=N]          regained LOCK LEASE token=N
//
// here sets ForLockGroup. The other options are the registration: of a one-shot lease with brief, and of a lease from
// an earlier format with old.

// addressToLockGroup applies the options for registration to an acquire.
func (s *script) addressToLockGroup(c call, cmd *leasepb.Command, a *leasepb.Acquire) {
	a.ForLockGroup = c.has("here")
	if c.has("ticket") {
		a.Registration = &leasepb.Registration{
			Ticket: c.number("ticket", 0), Number: c.number("number", 0), Owner: c.option("of", ""),
			OneShot: c.has("brief"), MayHaveKeysAtHome: c.has("old"),
		}
	}
	if cmd.Key != nil {
		s.keys[KeyHash(acquire{a}.scopedKey(cmd.Key).Hash)] = c.option("key", "")
	}
}

func (s *script) buildRegistration(c call, cmd *leasepb.Command) {
	id := s.lease(c)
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
	}
	return text
}
