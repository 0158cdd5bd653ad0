package checkpoints

const (
	ttl         = 2 // ticks
	termCount   = 3
	openEntries = 2 // that the log has beyond the committed ones, at most
)

// State is one state of the system. Times are in ticks from now.
type State struct {
	term uint8 // of the latest leader, from 0
	// remaining is the checkpoint in the record of the lease, 0 for none.
	remaining   uint8
	hasEnded    bool
	isEarly     bool  // it has ended within the time that the client was told
	promisedFor uint8 // the longest time that the client was told
	uncommitted [openEntries]entry
	leaders     [termCount]leader
	keepalive   keepalive
}

// leader is what the leader of one term knows.
type leader struct {
	isLeading bool // as it believes
	expiresIn uint8
	// refuses is set while the log may have a checkpoint of the lease.
	refuses      bool
	isExpiring   bool      // the end of the lease is proposed or applied
	openProposal entryKind // its checkpoint or renewal of which it does not know the outcome
	isApplied    bool      // that entry is applied
	// noticed is the remaining time when the leader noticed the silence. It is used without
	// MeasuresAtProposal.
	noticed uint8
}

type entryKind uint8

const (
	noEntry entryKind = iota
	checkpointEntry
	renewalEntry
	expiryEntry
)

type entry struct {
	kind      entryKind
	term      uint8
	remaining uint8
}

// keepalive is the one that is under way.
type keepalive struct {
	isOpen      bool
	isConfirmed bool // a quorum has confirmed the leader after the arrival
	term        uint8
	renewsFor   uint8 // the TTL from its arrival
}

func (k entryKind) String() string {
	return [...]string{"nothing", "a checkpoint", "a renewal", "the end"}[k]
}
