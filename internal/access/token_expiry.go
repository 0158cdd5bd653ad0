package access

import "time"

// AdminTokenTTL is the default TTL of tokens with the rule Admin. Root on a node needs no token to manage the cluster,
// so their expiry locks nobody out. By default, other tokens last until they are revoked.
const AdminTokenTTL = 90 * 24 * time.Hour

// Never is the expiry of a token that lasts until it is revoked. It is a date, so that whatever compares or parses an
// expiry needs no special case. A time.Duration can reach it, and so can Unix nanoseconds in 64 bits.
var Never = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)

// NodeAdmin is the name of the admin tokens that lockd writes into data directories.
const NodeAdmin = "admin"

// IsAdmin reports whether the token allows everything.
func (t *Token) IsAdmin() bool {
	_, isAdmin := t.Rules.Allow(Need{Verb: Admin})
	return isAdmin
}

// SetExpiry sets the ExpiresAt of a token that is created now, from its TTL and its rules.
func (t *Token) SetExpiry(now time.Time) {
	switch {
	case t.TTL > 0:
		t.ExpiresAt = now.Add(t.TTL)
	case t.IsAdmin():
		t.ExpiresAt = now.Add(AdminTokenTTL)
	default:
		t.ExpiresAt = Never
	}
}

// nodeAdminUseWindow is the time before the expiry of NodeAdmin in which a use shows that somebody depends on it. It
// leaves out the commands that set the cluster up, and includes a run of a monthly job before the last two weeks.
const nodeAdminUseWindow = AdminTokenTTL / 2

// FirstExpiry returns when the first caller is left without a token, or the zero time if no token counts. lastUse
// returns when a token was last accepted, or the zero time.
//
// Only the last token of each name counts, since others were replaced. Expired tokens do not count: one of them would
// keep an alert firing, and so hide the next expiry. NodeAdmin counts only if it is in use, because every cluster gets
// such a token without asking for it.
func (p *Policy) FirstExpiry(now time.Time, lastUse func(TokenID) time.Time) (first time.Time) {
	last := make(map[string]*Token)
	var nodeAdminUsedAt time.Time
	for i := range p.Tokens {
		t := &p.Tokens[i]
		if !t.ExpiresAt.After(now) {
			continue
		}
		if other := last[t.Name]; other == nil || t.ExpiresAt.After(other.ExpiresAt) {
			last[t.Name] = t
		}
		if t.Name == NodeAdmin && lastUse(t.ID).After(nodeAdminUsedAt) {
			nodeAdminUsedAt = lastUse(t.ID)
		}
	}
	if t := last[NodeAdmin]; t != nil && t.IsAdmin() && nodeAdminUsedAt.Before(t.ExpiresAt.Add(-nodeAdminUseWindow)) {
		delete(last, NodeAdmin)
	}
	for _, t := range last {
		if first.IsZero() || t.ExpiresAt.Before(first) {
			first = t.ExpiresAt
		}
	}
	return first
}
