package jobverdict

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/internal/holderkind"
	"lockd/internal/longlease"
	"lockd/lease"
	"lockd/lease/leasepb"
)

var modeNames = map[leasepb.Mode]string{
	leasepb.Mode_MODE_EXCLUSIVE: "exclusively",
	leasepb.Mode_MODE_SHARED:    "in shared mode",
	leasepb.Mode_MODE_PERMIT:    "as a semaphore",
}

func (l *lockCase) judgeHolders(ctx context.Context) api.JobVerdict {
	runs := slices.DeleteFunc(slices.Clone(l.view.Holders), l.isOutsider)
	// A freeze on one device of a pool leaves the others to the job's runs.
	sharesWithRuns := l.query.Mode == leasepb.Mode_MODE_PERMIT && len(runs) > 0
	if len(runs) < len(l.view.Holders) && !sharesWithRuns {
		outsiders := slices.DeleteFunc(slices.Clone(l.view.Holders), l.mayBeRun)
		return l.describeOutsider(slices.MaxFunc(outsiders, byEnd))
	}
	h := l.chooseRun(runs)
	if !l.query.isScheduled() && h.Mode != leasepb.Mode_MODE_EXCLUSIVE {
		return l.busy(h)
	}
	if l.query.isScheduled() && h.HeardMs == nil {
		completed, err := l.withTimes(ctx, h)
		if err != nil {
			l.follow(h)
			return l.withRecheck(l.verdictf(api.VerdictUnknown, "%s is held by %s, whose lease cannot be read: %v",
				l.fullName(), quoteOwner(h.Owner), err))
		}
		if h = completed; l.isOutsider(h) {
			return l.describeOutsider(h)
		}
	}
	return l.judgeRun(h)
}

// chooseRun returns the holder that decides. Among permits or readers, one living run is enough. So it is a silent one
// only if all are silent, and otherwise the one that is already followed, or was heard from last.
func (l *lockCase) chooseRun(runs []*leasepb.Holder) *leasepb.Holder {
	if living := slices.DeleteFunc(slices.Clone(runs), isSilent); len(living) > 0 {
		runs = living
	}
	if i := slices.IndexFunc(runs, func(h *leasepb.Holder) bool { return h.Token == l.query.token }); i >= 0 {
		return runs[i]
	}
	return slices.MinFunc(runs, func(a, b *leasepb.Holder) int { return cmp.Compare(a.GetHeardMs(), b.GetHeardMs()) })
}

func isSilent(h *leasepb.Holder) bool { return h.TtlMs > 0 && h.GetHeardMs() > h.TtlMs }

// withTimes returns a copy of a holder with the times that only the home group of its lease knows.
func (l *lockCase) withTimes(ctx context.Context, h *leasepb.Holder) (*leasepb.Holder, error) {
	home, err := l.cluster.ReadLease(ctx, lease.IDFromBytes(h.Lease))
	if err != nil {
		return nil, err
	}
	h = proto.CloneOf(h)
	h.TtlMs, h.ExpiresInMs, h.HeardMs, h.RenewalMark = home.TtlMs, home.ExpiresInMs, home.HeardMs, home.RenewalMark
	return h, nil
}

// follow makes the next recheck ask about this holder.
func (l *lockCase) follow(h *leasepb.Holder) {
	if l.query.token != h.Token {
		l.query.token, l.query.renewal = h.Token, 0
	}
}

func (l *lockCase) kindOf(h *leasepb.Holder) holderkind.Kind {
	return lease.KindOfHolder(h, holderkind.Job{
		HasOtherMode:  h.Mode != l.query.Mode,
		MayAskForADay: max(l.query.Hold, l.query.TTL) >= api.MaxOrdinaryTTL,
		IsRefused:     l.query.isScheduled(),
		LongestRunTTL: l.query.longestRunTTL(),
	})
}

// mayBeRun reports whether a holder can be another run of the caller's job. A caller that is no scheduled job expects
// other work to have the lock, so only a retirement and a long lease are worth a message.
func (l *lockCase) mayBeRun(h *leasepb.Holder) bool {
	if !l.query.isScheduled() {
		return l.kindOf(h) != holderkind.Retirement && !lease.IsLongTTL(h.TtlMs)
	}
	return l.kindOf(h) == holderkind.Run
}

func (l *lockCase) isOutsider(h *leasepb.Holder) bool { return !l.mayBeRun(h) }

func byEnd(a, b *leasepb.Holder) int {
	return cmp.Or(cmp.Compare(a.ExpiresInMs, b.ExpiresInMs), cmp.Compare(a.TtlMs, b.TtlMs))
}

func (l *lockCase) describeOutsider(h *leasepb.Holder) api.JobVerdict {
	const noRun = ", which does not run the job"
	if l.kindOf(h) == holderkind.Retirement {
		return l.verdictf(api.VerdictNoRun, "%s is held by %s"+noRun, l.fullName(), quoteOwner(h.Owner))
	}
	if lease.IsLongTTL(h.TtlMs) {
		v := l.verdictf(api.VerdictNoRun, "%s is held by %s with %s",
			l.fullName(), quoteOwner(h.Owner), longlease.Describe(now(), h.ExpiresInMs))
		if l.query.isScheduled() {
			v.Detail += noRun
		}
		return v
	}
	end := "the end of its lease is unknown"
	if h.ExpiresInMs > 0 {
		end = "unless it is renewed, its lease lasts until " + longlease.FormatEnd(now(), millis(h.ExpiresInMs))
	}
	return l.verdictf(api.VerdictNoRun, "%s is held %s by %s"+noRun+"; %s",
		l.fullName(), modeNames[h.Mode], quoteOwner(h.Owner), end)
}

// judgeRun finds out whether a holder is alive. Its last sign of life proves nothing, because the caller
// may be its own restart, a second after the crash. Only a renewal that follows the refusal does (R48).
func (l *lockCase) judgeRun(h *leasepb.Holder) api.JobVerdict {
	ttl, silence := millis(h.TtlMs), millis(h.GetHeardMs())
	if isSilent(h) {
		return l.verdictf(api.VerdictSilent, "%s is held by %s, which has been silent for %s, with a TTL of %s: "+
			"it is dead or cut off, and may still be working",
			l.fullName(), quoteOwner(h.Owner), longlease.FormatSpan(silence), longlease.FormatSpan(ttl))
	}
	l.follow(h)
	earlier := l.query.renewal
	l.query.renewal = renewalOf(h.RenewalMark)
	hasRenewed := earlier != 0 && earlier != l.query.renewal && h.RenewalMark != lease.RenewalNotHeard
	canFollow := l.query.isScheduled() && ttl <= holderkind.MaxFollowedTTL && h.RenewalMark != lease.RenewalUnknown
	if !canFollow || hasRenewed {
		return l.busy(h)
	}
	return l.withRecheck(l.verdictf(api.VerdictPending, "%s is held by %s, which has yet to show that it is alive",
		l.fullName(), quoteOwner(h.Owner)))
}

// renewalOf returns a number that is not 0, and differs for each renewal. The mark itself would reveal a node's uptime.
func renewalOf(mark int64) uint64 {
	return 1 + uint64(crc32.ChecksumIEEE(binary.BigEndian.AppendUint64(nil, uint64(mark))))
}

func (l *lockCase) busy(h *leasepb.Holder) api.JobVerdict {
	return l.verdictf(api.VerdictBusy, "%s is held by %s", l.fullName(), quoteOwner(h.Owner))
}

func quoteOwner(owner string) string {
	if owner == "" {
		return "a client without an owner"
	}
	return strconv.Quote(owner)
}
