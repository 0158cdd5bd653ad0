package systemgroup

import (
	"time"
	"weak"

	"lockd/consensus"
	"lockd/internal/testing/recording"
	"lockd/sharding/shardpb"
)

var capture = recording.NewCapture(nil)

func (s *StateMachine) Apply(now time.Duration, e consensus.Entry) (result any) {
	if !isCapturing {
		return s.applyUncaptured(now, e)
	}
	capture.Apply(weak.Make(s), recording.Entry{Index: e.Index, Term: e.Term, Command: e.Data},
		func() []byte { return shardpb.MustMarshal(s.State) },
		func() { result = s.applyUncaptured(now, e) })
	return result
}
