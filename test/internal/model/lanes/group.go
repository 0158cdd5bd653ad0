package lanes

// arrival is one operation of one copy at a group, with everything that the lane does not control.
type arrival struct {
	sequence, position, group uint8
	circumstance
}

type circumstance struct {
	text                           string
	isNodeRefusal, isFull, canWork bool
}

var circumstances = []circumstance{
	{text: "where it can succeed", canWork: true},
	{text: "where the state of the lock refuses it"},
	{text: "with a node's refusal", isNodeRefusal: true},
	{text: "where it can succeed, but the table is full", canWork: true, isFull: true},
	{text: "where it is refused, and the table is full", isFull: true},
}

// apply applies an operation, and returns the response.
func (s *state) apply(a arrival, without Rule) outcome {
	r := s.groups[a.group].record
	isOwner := s.owners[a.position] == a.group
	isRecorded := r.sequence == a.sequence && r.outcomes[a.position] != none
	if a.sequence > r.sequence && without == GreaterReplaces {
		isRecorded = r.outcomes[a.position] != none
	}
	switch {
	case a.isNodeRefusal && without == RecordsNodeRefusal:
		return refused
	case !isOwner && without == SkipsWrongGroup && !isRecorded && a.sequence >= r.sequence:
		s.record(a, wrongGroup, without)
		return wrongGroup
	case !isOwner && !(isRecorded && without == OwnerReplays):
		return wrongGroup
	case a.sequence < r.sequence && without != DropsSmaller:
		return none
	case isRecorded && a.isNodeRefusal && without == RecordBeatsNode:
		return refused
	case isRecorded && without != Replays:
		return s.replay(a, without)
	case a.isFull:
		return s.applyWithoutRoom(a, without)
	case a.canWork:
		s.takeEffect(a)
		s.record(a, done, without)
		return done
	}
	if a.isNodeRefusal || without != RecordsRefusals {
		s.record(a, refused, without)
	}
	return refused
}

func (s *state) applyWithoutRoom(a arrival, without Rule) outcome {
	if !a.canWork || a.position == acquire && without != FullRefuses {
		return none
	}
	s.takeEffect(a)
	if a.position == release && without != FullRecordsRelease {
		s.record(a, done, without)
	}
	return done
}

func (s *state) replay(a arrival, without Rule) outcome {
	recorded := s.groups[a.group].record.outcomes[a.position]
	s.record(a, recorded, without)
	seesHolder := s.operation(a).isHeld && s.owners[a.position] == a.group
	if recorded == done && a.position == acquire && !seesHolder && without != ChecksGrant {
		return grantEnded
	}
	return recorded
}

func (s *state) operation(a arrival) *operation {
	return &s.batches[a.sequence-1].operations[a.position]
}

func (s *state) takeEffect(a arrival) {
	op := s.operation(a)
	op.effects++
	op.isHeld = a.position == acquire
}

func (s *state) record(a arrival, o outcome, without Rule) {
	g := &s.groups[a.group]
	if g.record.sequence != a.sequence && without != GreaterReplaces {
		g.record = record{}
	}
	g.record.sequence, g.record.outcomes[a.position] = a.sequence, o
	g.noteUse(without)
}

func (g *group) noteUse(without Rule) {
	g.record.age = 0
	if without != ExpiryNamesUse {
		g.isExpiryProposed = false
	}
}

// merge adds the record that a move brings.
func (g *group) merge(moved record, without Rule) {
	own := &g.record
	switch {
	case moved.sequence == 0:
		return
	case moved.sequence == own.sequence && without != EqualUnite:
		for i, o := range moved.outcomes {
			if own.outcomes[i] == none {
				own.outcomes[i] = o
			}
		}
	case moved.sequence >= own.sequence || without == GreaterWins:
		own.sequence, own.outcomes = moved.sequence, moved.outcomes
	default:
		return
	}
	if without != MoveRestartsAge {
		g.noteUse(without)
	}
}
