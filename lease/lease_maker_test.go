package lease

import "testing"

// A move encodes a lease as a snapshot does. Without its mark, the lease would need a valid JWT again.
func TestR42MarkOutlastsAMove(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("group a", "own jobs", "group b", "own far")
	cmd := s.build(parseCall(t, "create x ns=far"))
	cmd.GetCreateLease().New.MadeWithJwt = true
	s.applied(1, cmd)
	s.moveFar()
	if l := s.state.leaseRecord(ID(cmd.GetCreateLease().Lease)); !s.state.buildLeaseView(l).MadeWithJwt {
		t.Error("the lease has lost its mark")
	}
}
