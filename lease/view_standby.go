package lease

import "slices"

// standbyMetadata marks the candidates of a leader election, as api.MetadataElection does. It only affects Stats.
var standbyMetadata = metadataPair{key: "election", value: "true"}

// jobWait is the index entry of a queued request that is no standby. Standbys wait for as long as their leader is
// healthy, so a search of all requests for the oldest other one would have to pass them every time.
type jobWait struct {
	arrivalNumber  uint64
	queuedAtMillis int64
}

func lessJobWait(a, b jobWait) bool { return a.arrivalNumber < b.arrivalNumber }

func (s *State) indexJobWait(r *queuedRequest, change int) {
	if !slices.Contains(r.metadata, standbyMetadata) {
		changeIndex(s.derived.jobWaits, jobWait{r.arrivalNumber, r.queuedAtMillis}, change)
	}
}
