package lease

import (
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

func (s *script) commands(text string) {
	for line := range strings.Lines(text) {
		s.command(strings.TrimSpace(line))
	}
}

func (s *script) resultOf(line string) *leasepb.Result {
	s.index++
	return s.applied(s.index, s.build(parseCall(s.t, line))).Result
}

// finishInGroupB passes the commit of transaction 1 from group a to group b, with the recipients of its grant.
func (s *script) finishInGroupB() {
	finish := s.state.transaction(TransactionID{HomeHash: HashNamespace("h"), Number: 1}).finishCommand("far")
	s.command("group b")
	s.index++
	s.applied(s.index, &leasepb.Command{Op: &leasepb.Command_Finish{Finish: finish}})
}

// S5: the home group takes back its part of a multi-lock, and its leader fails before it notifies the other group. A
// later send must not start afresh while the other part is held, even if a move has brought that part home.
func TestR27LaterSendAfterHalfATakeBack(t *testing.T) {
	for _, leases := range [][2]string{{"m", "m"}, {"m oneshot ns=h", "m2 oneshot ns=h"}} {
		for _, moves := range []bool{false, true} {
			s := newScript(t)
			s.commands("own h\ncreate b ns=h")
			if leases[0] == "m" {
				s.command("create m ns=h")
			}
			s.commands("acquire h/x,far/x " + leases[0] + ` numbered attempt=1/20 try=1
				prepare 1 h/x m
				group b
				own far
				prepare 1 far/x m
				group a
				decide commit 1 m locks=h/x:2,far/x:1`)
			s.finishInGroupB()
			s.commands(`group a
				finished 1 far m
				cancel h/x m reason=node attempt=1/20 try=1
				acquire h/x b`)
			if moves {
				s.commands("group b\nfreeze 5 far\nexport 5\ngroup a\nimport 5 far\nactivate 5 far")
			}
			r := s.resultOf("acquire h/x,far/x " + leases[1] + " numbered attempt=1/20 try=2")
			if r.Code != leasepb.Code_NOT_HOLDER {
				t.Errorf("lease %s, move %v: got %v, want NOT_HOLDER\n%s", leases[0], moves, r.Code, &s.out)
			}
		}
	}
}

func TestR30WithdrawalWhileTheLeaseWaitsForItsFirstRemoteLock(t *testing.T) {
	s := newScript(t)
	s.commands(`own h
		create m ns=h
		acquire h/x,far/x,far/y m key=k attempt=1/20
		prepare 1 h/x m
		group b
		own far
		create b ns=far
		prepare 1 far/x,far/y m
		group a
		decide commit 1 m locks=h/x:2,far/x:1,far/y:2`)
	s.finishInGroupB()
	s.commands(`release far/x m
		acquire far/x b
		prepare 9 far/x m wait=9s attempt=1/30
		group a`)
	withdrawn := s.resultOf("acquire h/x,far/x,far/y m key=k attempt=1/21 withdraw")
	s.command("group b")
	s.index++
	released := s.applied(s.index, UndoGrant(withdrawn, false, 0)[0]).Result.Released
	if len(released) != 1 || released[0].Lock != "y" {
		t.Errorf("the withdrawal has released %v, want far/y\n%s", released, &s.out)
	}
}
