package lease

import (
	"testing"

	"lockd/lease/leasepb"
)

func TestR38RefusalAgreesWithApply(t *testing.T) {
	for line, want := range map[string]bool{
		"create c":                       false,
		"create c ns=far":                true,
		"acquire far/x a attempt=1/1":    false,
		"acquire far/x a here":           true,
		"acquire jobs/x b here":          false,
		"prepare 1 far/x a":              true,
		"register jobs b ticket=1":       true,
		"release jobs/x b":               false,
		"release jobs/x b key=k":         false,
		"release-all jobs/x b ns= key=k": true,
		"release jobs/x,far/x a":         false,
		"end b":                          true,
		"force far/x reason=stuck key=k": true,
		"lost far delay=1m":              false,

		"batch l 1 0,acquire,far/x,c":  true,
		"batch l 1 0,acquire,jobs/x,c": false,
	} {
		s := formatScript{newScript(t), Format}
		s.do("group b", "own far", "create b ns=far", "group a", "own jobs", "create a")
		cmd := s.build(parseCall(t, line))
		refusal := s.state.RefuseMisrouted(cmd)
		applied := s.applied(1, cmd).Result
		code := applied.Code
		if cmd.GetBatch() != nil {
			code = applied.Outcomes[0].Code
		}
		if (refusal != nil) != want || (code == leasepb.Code_WRONG_GROUP) != want {
			t.Errorf("%s: refused with {%v}, applied with {%v}; want WRONG_GROUP: %t", line, refusal, applied, want)
		}
	}
}

func TestR38MalformedCommandsAreLeftToApply(t *testing.T) {
	for _, cmd := range []*leasepb.Command{
		{},
		{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{}}},
		{Op: &leasepb.Command_Batch{Batch: &leasepb.Batch{}}},
	} {
		if refusal := New().RefuseMisrouted(cmd); refusal != nil {
			t.Errorf("{%v} is refused with {%v}, and would be retried", cmd, refusal)
		}
	}
}
