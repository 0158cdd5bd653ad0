package lease

import (
	"fmt"
	"strconv"
	"strings"

	"lockd/lease/leasepb"
)

// Scripts have these commands for batches:
//
//	batch LANE SEQUENCE OPERATION... [body=TEXT] [ttl=30s] [delay=0s] [leases=N] [bytes=N]
//	forget-lane LANE index=N             lane-budget BYTES
//
// An OPERATION is POSITION,acquire,LOCK,LEASE or POSITION,release,LOCK,LEASE[,TOKEN] or, if the node has refused it,
// POSITION,forbidden|rate|secret,LOCK. delay is the lock-delay of the releases. leases and bytes are the quotas.

// buildBatch fills in a command for batches.
func (s *script) buildBatch(c call, cmd *leasepb.Command) bool {
	if c.verb != "batch" && c.verb != "forget-lane" {
		return false
	}
	lane, body := hashText(c.arg(0)), hashText(c.option("body", ""))
	s.keys[lane] = c.arg(0)
	if c.verb == "forget-lane" {
		forget := &leasepb.ForgetLanes{Lanes: []*leasepb.LaneRef{{Lane: lane[:], Index: c.number("index", 0)}}}
		cmd.Term, cmd.Op = c.number("term", 1), &leasepb.Command_ForgetLanes{ForgetLanes: forget}
		return true
	}
	b := &leasepb.Batch{Lane: lane[:], Sequence: s.parseNumber(c.arg(1)), BodyHash: body[:], NewLease: c.newLease()}
	b.NewLease.LockDelayMs = 0
	for _, text := range c.args[2:] {
		b.Operations = append(b.Operations, s.parseOperation(c, text))
	}
	cmd.MaxLeasesPerCaller, cmd.MaxGroupBytes = int64(c.number("leases", 0)), int64(c.number("bytes", 0))
	cmd.Op = &leasepb.Command_Batch{Batch: b}
	return true
}

func (s *script) parseOperation(c call, text string) *leasepb.BatchOperation {
	fields := call{t: s.t, verb: text, args: strings.Split(text, ",")}
	w := parseLock(s.t, fields.arg(2))
	op := &leasepb.BatchOperation{
		Position: uint32(s.parseNumber(fields.arg(0))), Namespace: w.lock.namespace, Lock: w.lock.lock,
	}
	switch kind := fields.arg(1); kind {
	case "acquire":
		op.Mode, op.Permits, op.Limit = w.mode, int64(w.permits), int64(w.permitLimit)
		op.Slots, op.Pool = w.wantsSlots, w.pool.names()
	case "release":
		op.IsRelease, op.LockDelayMs = true, c.milliseconds("delay", 0)
		op.EndsHold = c.has("delay")
		if len(fields.args) > 4 {
			op.Token = s.parseNumber(fields.arg(4))
		}
	default:
		refusal, isKnown := leasepb.NodeRefusal_value["NODE_REFUSAL_"+strings.ToUpper(kind)]
		if !isKnown {
			s.t.Fatalf("%s: unknown operation", text)
		}
		op.NodeRefusal = leasepb.NodeRefusal(refusal)
		return op
	}
	id := s.lease(call{t: s.t, args: []string{fields.arg(3)}, options: map[string]string{"ns": op.Namespace}})
	op.Lease = id[:]
	return op
}

func (s *script) parseNumber(text string) uint64 {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

func (s *script) outcomesText(outcomes []*leasepb.BatchOutcome) (text string) {
	for _, o := range outcomes {
		text += "\n  - " + strings.ToLower(o.Code.String())
		if o.NodeRefusal != leasepb.NodeRefusal_NODE_REFUSAL_NONE {
			text += " " + strings.ToLower(strings.TrimPrefix(o.NodeRefusal.String(), "NODE_REFUSAL_"))
		}
		if len(o.Lease) > 0 {
			text += " lease=" + s.names[IDFromBytes(o.Lease)]
		}
		if o.Token != 0 {
			text += fmt.Sprintf(" token=%d%s", o.Token, slotsText(o.Slots, o.Resources))
		}
		if o.Repeated {
			text += " repeated"
		}
	}
	return text
}

// lanes prints the records of all lanes.
func (s *script) lanes() {
	for r := range s.state.lanes.Scan {
		positions := convertAll(r.outcomes, func(o laneOutcome) uint8 { return o.position })
		s.printf("lane %s sequence=%d positions=%d", s.keys[KeyHash(r.id)], r.sequence, positions)
		if r.isAmbiguous {
			s.printf(" ambiguous")
		}
		s.printf("\n")
	}
}
