package webui

import (
	"fmt"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"lockd/api"
	"lockd/internal/longlease"
)

// visibleText returns a text in which invisible characters are written as their code
// points. Some of them change the direction of the text around them.
func visibleText(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, "[%U]", r)
		}
	}
	return b.String()
}

// shownIDLength is the number of characters of a lease's id that tell it from others at a glance.
const shownIDLength = 20

// ownerName returns the text by which people know a lease. Clients need not name an owner.
func ownerName(owner, leaseID string) string {
	if strings.TrimSpace(owner) == "" {
		return "lease " + leaseID[:min(len(leaseID), shownIDLength)]
	}
	return visibleText(owner)
}

// A text of more than maxShownRunes is shown without its middle in lists.
const (
	maxShownRunes  = 64
	shownEndRunes  = 16
	shownHeadRunes = maxShownRunes - shownEndRunes - 1
)

// shorten cuts a long text for a list. Names that differ often do so at their ends.
func shorten(text string) string {
	runes := []rune(text)
	if len(runes) <= maxShownRunes {
		return text
	}
	return string(runes[:shownHeadRunes]) + "…" + string(runes[len(runes)-shownEndRunes:])
}

// isSafeLink reports whether a text can be a link: an address of the web without a user name, in
// ASCII alone. In others, the host that people read may not be the one that the browser opens.
func isSafeLink(text string) bool {
	isASCII := !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f })
	u, err := url.Parse(text)
	return err == nil && isASCII && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" && u.User == nil
}

// moment is a time in the past, for the template "time".
type moment struct{ time.Time }

func elapsedSince(t api.Time) moment { return moment(t) }

func millisAgo(millis int64) moment {
	return moment{time.Now().Add(-time.Duration(millis) * time.Millisecond)}
}

// Exact returns the time in UTC.
func (m moment) Exact() string { return m.UTC().Format("2006-01-02 15:04:05 UTC") }

// Machine returns the time as HTML wants it.
func (m moment) Machine() string { return m.UTC().Format("2006-01-02T15:04:05Z") }

// Elapsed returns the time since then in words.
func (m moment) Elapsed() string { return durationInWords(time.Since(m.Time)) }

// Roughly returns the time since then as lockd jobs does, such as "3h12m".
func (m moment) Roughly() string { return longlease.FormatSpan(time.Since(m.Time)) }

// lastSign is the last sign of life of a client, for the template "sign".
//
// A holder promises only to renew its lease within the TTL. The libraries and lockd run do so after a third of it, but
// a script that holds with lockd acquire may be silent for nearly all of it, and the cluster cannot tell them apart. So
// the pages point out a long silence, and presume death only once the promise is broken.
//
// A waiter has no sign of life, because the TTL of the lease that its acquire creates begins only with the grant.
type lastSign struct {
	Moment moment
	// IsSilent: more than half of the TTL has passed.
	IsSilent bool
	// IsOverdue: the whole TTL has passed. The lease still exists if it had a longer TTL before, as for a minimum hold.
	IsOverdue bool
	// LongEnd is set, and nothing else, for a freeze. Nobody is expected to renew it, so its silence means nothing.
	LongEnd *leaseEnd
}

// severity is 0 if nothing is known to be wrong, as for a nil sign, and greater the more likely the client is dead.
func (s *lastSign) severity() int {
	if s == nil || !s.IsSilent {
		return 0
	}
	if s.IsOverdue {
		return 2
	}
	return 1
}

// lastSignOfLease returns nil if the last sign of life of an ordinary lease is not known.
func lastSignOfLease(l api.LeaseState) (*lastSign, error) {
	if l.TTL == "" {
		return nil, nil
	}
	ttl, err := time.ParseDuration(l.TTL)
	if err != nil {
		return nil, fmt.Errorf("the TTL of the lease: %w", err)
	}
	return newLastSign(api.Holder{
		Owner: l.Owner, HeardMillis: l.HeardMillis, TTLMillis: ttl.Milliseconds(), ExpiresInMillis: l.ExpiresInMillis,
		Freeze: l.Freeze,
	}), nil
}

// lastSignOf is lastSignOfLease for a holder in the list of waits.
func lastSignOf(h api.WaitHolder) *lastSign {
	return newLastSign(api.Holder{
		Owner: h.Owner, HeardMillis: h.HeardMillis, TTLMillis: h.TTLMillis, ExpiresInMillis: h.ExpiresInMillis,
		Freeze: h.Freeze,
	})
}

func newLastSign(h api.Holder) *lastSign {
	if end := endOfFreeze(h); end != nil {
		return &lastSign{LongEnd: end}
	}
	if h.HeardMillis == nil {
		return nil
	}
	heard := *h.HeardMillis
	return &lastSign{Moment: millisAgo(heard), IsSilent: heard > h.TTLMillis/2, IsOverdue: heard > h.TTLMillis}
}

// containsFold reports whether text contains part, in any case.
func containsFold(text, part string) bool {
	return strings.Contains(strings.ToLower(text), strings.ToLower(part))
}

// countdown is a time that is left, for the template "left".
type countdown struct{ time.Duration }

func remainingTime(millis int64) countdown {
	return countdown{time.Duration(millis) * time.Millisecond}
}

// Seconds returns the rounded number of seconds, which the script counts down.
func (c countdown) Seconds() int64 { return int64((c.Duration + time.Second - 1) / time.Second) }

// Words returns the time in words.
func (c countdown) Words() string { return durationInWords(time.Duration(c.Seconds()) * time.Second) }

// minHoldOf returns a holder's minimum hold as people type it, or "" if it has none.
func minHoldOf(h api.Holder) string {
	if h.HoldMillis == 0 {
		return ""
	}
	return shortTTL((time.Duration(h.HoldMillis) * time.Millisecond).String())
}

// shortTTL returns a TTL of the API, such as 43200s, exactly and as people type it: 12h.
func shortTTL(text string) string {
	ttl, err := time.ParseDuration(text)
	if err != nil {
		return text
	}
	if ttl == api.MaxOrdinaryTTL {
		return "1d"
	}
	text = longlease.FormatTTL(ttl)
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

func durationInWords(d time.Duration) string {
	switch d = max(d, 0); {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d\u00a0s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d\u00a0minutes", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d\u00a0hours", d/time.Hour)
	}
	return fmt.Sprintf("%d\u00a0days", d/(24*time.Hour))
}

// asSentence returns the detail of a problem, which begins with a small letter and has no full stop.
func asSentence(text string) string {
	first, length := utf8.DecodeRuneInString(text)
	return string(unicode.ToUpper(first)) + strings.TrimSuffix(text[length:], ".") + "."
}

func countedNoun(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return groupDigits(int64(n)) + " " + many
}

// cutNote returns the sentence below a list that shows only its first items, and "" for a complete list.
func cutNote(shown, all int) string {
	if shown >= all {
		return ""
	}
	return fmt.Sprintf("These are the first %s of %s.", groupDigits(int64(shown)), groupDigits(int64(all)))
}
