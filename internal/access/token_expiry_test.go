package access

import (
	"testing"
	"time"
)

const day = 24 * time.Hour

func TestOnlyAdminTokensAndChosenTTLsExpire(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		token Token
		want  time.Time
	}{
		{Token{Rules: Rules{{Verb: Lock}, {Verb: Force}, {Verb: Operate}, {Verb: Backup}}}, Never},
		{Token{Rules: Rules{{Verb: Read}, {Verb: Admin}}}, now.Add(90 * day)},
		{Token{Rules: Rules{{Verb: Lock}}, TTL: 8 * time.Hour}, now.Add(8 * time.Hour)},
		{Token{Rules: Rules{{Verb: Admin}}, TTL: 3650 * day}, now.Add(3650 * day)},
	} {
		if c.token.SetExpiry(now); !c.token.ExpiresAt.Equal(c.want) {
			t.Errorf("%v with the TTL %v expires at %v, want %v", c.token.Rules, c.token.TTL, c.token.ExpiresAt, c.want)
		}
	}
}

func TestFirstExpiry(t *testing.T) {
	onDay := func(n time.Duration) time.Time { return time.Unix(0, 0).Add(n * day) }
	token := func(id TokenID, name string, verb Verb, expiry time.Time) Token {
		return Token{ID: id, Name: name, Rules: Rules{{Verb: verb}}, ExpiresAt: expiry}
	}
	admin, job := token("a", NodeAdmin, Admin, onDay(90)), token("j", "job", Lock, Never)
	ci, ops := token("c", "ci", Lock, onDay(80)), token("o", "ops", Lock, onDay(85))
	var none time.Time
	for name, c := range map[string]struct {
		tokens      []Token
		adminUsedAt time.Time
		want        time.Time
	}{
		"no tokens":        {nil, none, none},
		"the earliest":     {[]Token{job, ops, ci}, none, onDay(80)},
		"a rotated token":  {[]Token{ci, token("d", "ci", Lock, onDay(99)), ops}, none, onDay(85)},
		"an expired token": {[]Token{token("c", "ci", Lock, onDay(76)), ops}, none, onDay(85)},

		"an unused admin.token":        {[]Token{admin}, none, none},
		"one that set the cluster up":  {[]Token{admin, job}, onDay(1), Never},
		"one that a monthly job uses":  {[]Token{admin, job}, onDay(46), onDay(90)},
		"one that has just been saved": {[]Token{admin, token("b", NodeAdmin, Admin, onDay(166))}, onDay(76), none},
		"one beside another node's":    {[]Token{admin, token("b", NodeAdmin, Admin, onDay(91))}, onDay(76), onDay(91)},
		"a person's admin token":       {[]Token{token("p", "ann", Admin, onDay(90))}, none, onDay(90)},
		"another token with its name":  {[]Token{token("p", NodeAdmin, Read, onDay(90))}, none, onDay(90)},
	} {
		uses := map[TokenID]time.Time{admin.ID: c.adminUsedAt}
		p := &Policy{Tokens: c.tokens}
		if got := p.FirstExpiry(onDay(76), func(id TokenID) time.Time { return uses[id] }); !got.Equal(c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
