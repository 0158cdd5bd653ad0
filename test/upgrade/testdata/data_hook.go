package lease

import (
	"bytes"
	"weak"

	"google.golang.org/protobuf/proto"

	"lockd/internal/testing/recording"
	"lockd/lease/leasepb"
)

var capture = recording.NewCapture(New().encodeForCapture())

func (s *State) encodeForCapture() []byte {
	var b bytes.Buffer
	if err := s.Snapshot().Encode(&b); err != nil {
		b.WriteString(err.Error()) // some tests build states that no replica can have
	}
	return b.Bytes()
}

func (s *State) Apply(index, term uint64, cmd *leasepb.Command) (outcome Outcome) {
	if !isCapturing {
		return s.applyUncaptured(index, term, cmd)
	}
	data, err := proto.Marshal(cmd)
	if err != nil { // no log can hold this command
		return s.applyUncaptured(index, term, cmd)
	}
	// The index has no effect. Without it, more logs are equal.
	e := recording.Entry{Index: 1, Term: term, Command: data}
	if s.recordBudget != defaultRecordBudget {
		e.RecordBudget = s.recordBudget
	}
	if s.laneBudget != defaultLaneBudget {
		e.LaneBudget = s.laneBudget
	}
	capture.Apply(weak.Make(s), e, s.encodeForCapture, func() { outcome = s.applyUncaptured(index, term, cmd) })
	return outcome
}
