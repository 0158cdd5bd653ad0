package lease

import (
	"fmt"
	"testing"

	"lockd/lease/leasepb"
)

func TestR31RefusalsCannotFillTheLanes(t *testing.T) {
	const records = 10
	for operation, refusal := range map[string]leasepb.Code{
		"0,forbidden,jobs/y":          leasepb.Code_REFUSED_BY_NODE,
		"0,rate,jobs/y":               leasepb.Code_REFUSED_BY_NODE,
		"0,secret,jobs/y":             leasepb.Code_REFUSED_BY_NODE,
		"0,acquire,jobs/y,b leases=1": leasepb.Code_TOO_MANY_LEASES,
		"0,acquire,jobs/y,b bytes=1":  leasepb.Code_GROUP_FULL,
		"0,release,jobs/y,a":          leasepb.Code_NOT_HOLDER,
	} {
		for format, recorded := range map[uint64]int{6: records, 7: records / 2} { // oldRefusalsFillLanes
			t.Run(fmt.Sprint(operation, " in format ", format), func(t *testing.T) {
				s := formatScript{newScript(t), format}
				s.do("own jobs", fmt.Sprint("lane-budget ", records*(laneRecordBytes+laneOutcomeBytes)))
				require := func(lane int, operation string, want leasepb.Code) {
					t.Helper()
					line := fmt.Sprintf("batch lane%d 1 %s", lane, operation)
					if got := s.result(line).Outcomes[0].Code; got != want {
						t.Fatalf("%s: got %v, want %v", line, got, want)
					}
				}
				require(0, "0,acquire,jobs/x,a leases=1", leasepb.Code_OK)
				for lane := 1; lane < recorded; lane++ {
					require(lane, operation, refusal)
				}
				require(records, operation, leasepb.Code_UNAVAILABLE)
				require(1, operation, refusal) // a replay needs no room
				for lane := recorded; lane < records; lane++ {
					require(lane, fmt.Sprintf("0,acquire,jobs/z%d,c%d", lane, lane), leasepb.Code_OK)
				}
			})
		}
	}
}

// A refused request on the ordinary route leaves no key behind.
func TestRefusalsByQuotasStoreNoKey(t *testing.T) {
	s := formatScript{newScript(t), Format}
	s.do("own jobs", "acquire jobs/x a oneshot")
	for _, line := range []string{
		"create b key=k", "acquire jobs/y b oneshot key=k", "acquire jobs/x b oneshot wait=9s supersede key=k",
	} {
		cmd := s.build(parseCall(t, line))
		cmd.MaxGroupBytes = 1
		code := s.applied(1, cmd).Result.Code
		if keys := s.state.Stats().IdempotencyKeys; code != leasepb.Code_GROUP_FULL || keys != 0 {
			t.Errorf("%s: got %v and %d keys, want GROUP_FULL and none", line, code, keys)
		}
	}
}
