package lease

import (
	"slices"
	"time"

	"lockd/internal/holderkind"
	"lockd/lease/leasepb"
)

// A job finds its lock held, or a page lists a holder. That can be a run of the job, or somebody who only keeps the job
// out, as a freeze does. Package holderkind tells them apart by the owner, the TTL and some keys of the metadata
// (marks).
//
// A view carries the facts for package holderkind, and not its result. The TTL of a remote lease is added later, and
// only a refused job knows its own mode and hold.

// KindOfHolder returns the kind of a holder in a view. job has what the caller knows beyond the view.
func KindOfHolder(h *leasepb.Holder, job holderkind.Job) holderkind.Kind {
	job.IsMonitored = h.JobIsMonitored
	marks := withHold(marksOf(h.Metadata), h.HoldMs)
	return holderkind.Of(holderkind.Holder{Owner: h.Owner, TTL: milliseconds(h.TtlMs), Marks: marks}, job)
}

// withHold marks a holder with a minimum hold as a process. Only a job asks for a hold, so such a holder is no pause,
// whatever its metadata says and unless its lease is long (R52).
func withHold(marks holderkind.Marks, holdMillis int64) holderkind.Marks {
	if holdMillis > 0 {
		marks.Add(holderkind.MarkKey, holderkind.MarkProcess(24*time.Hour))
	}
	return marks
}

// IsFreezeHolder reports whether a holder in a view is a freeze.
func IsFreezeHolder(h *leasepb.Holder) bool {
	job := holderkind.Job{MayAskForADay: marksOf(h.Metadata).HasOverdueAfter()}
	return KindOfHolder(h, job) == holderkind.Freeze
}

// IsFreezeLease reports whether a lease in a view is a freeze.
func IsFreezeLease(v *leasepb.LeaseView) bool {
	return IsFreezeHolder(&leasepb.Holder{
		Owner: v.Owner, TtlMs: v.TtlMs, Metadata: v.Metadata, JobIsMonitored: v.HoldsMonitoredJob, HoldMs: v.HoldMs,
	})
}

func marksOf(metadata []*leasepb.MetadataPair) (marks holderkind.Marks) {
	for _, pair := range metadata {
		marks.Add(pair.Key, pair.Value)
	}
	return marks
}

func (entry *lockEntry) marks() (marks holderkind.Marks) {
	for _, pair := range entry.metadata {
		marks.Add(pair.key, pair.value)
	}
	return marks
}

// isMarkedOnMonitoredJob spares unmarked holders the search of the history, which cannot change their kind.
func (s *State) isMarkedOnMonitoredJob(entry *lockEntry) bool {
	isMarked := slices.ContainsFunc(entry.metadata, func(pair metadataPair) bool {
		return pair.key == holderkind.MarkKey
	})
	return isMarked && s.isMonitored(historyName(entry.lock))
}

// fullHolderMessage describes a holder with its metadata.
func (s *State) fullHolderMessage(entry *lockEntry) *leasepb.Holder {
	h := entry.holderMessage()
	h.Metadata, h.JobIsMonitored = metadataMessages(entry.metadata), s.isMarkedOnMonitoredJob(entry)
	h.HoldMs = s.leaseRecord(entry.lease).holdMillis
	return h
}

// briefHolderMessage describes a holder with only the metadata that decides its kind.
func (s *State) briefHolderMessage(entry *lockEntry) *leasepb.Holder {
	h := entry.holderMessage()
	h.JobIsMonitored, h.HoldMs = s.isMarkedOnMonitoredJob(entry), s.leaseRecord(entry.lease).holdMillis
	for _, pair := range entry.metadata {
		if holderkind.IsMark(pair.key) {
			h.Metadata = append(h.Metadata, &leasepb.MetadataPair{Key: pair.key, Value: pair.value})
		}
	}
	return h
}
