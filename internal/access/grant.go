package access

import "slices"

// Matches reports whether the grant's name is name, or a pattern for it. Anyone is not a proven name, so a pattern
// such as "a*" never matches it.
func (g Grant) Matches(name string) bool {
	return g.Name == name || name != Anyone && matchesName(g.Name, name)
}

// GrantsOf returns the grants that match a name, and belong to the same issuer or like it to none.
func (p *Policy) GrantsOf(name string) (grants []Grant) {
	issuer := p.IssuerOf(name)
	for _, g := range p.Grants {
		if g.Matches(name) && p.IssuerOf(g.Name) == issuer {
			grants = append(grants, g)
		}
	}
	return grants
}

// UnlimitedAnonymousLocks returns the rules of the grant that let a caller without credentials take every lock, such
// as "lock", "lock:*" and "admin".
func (g Grant) UnlimitedAnonymousLocks() Rules {
	if g.Name != Anyone {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(g.Rules), func(r Rule) bool { return !r.locksAll() })
}

// WithoutUnlimitedAnonymousLocks returns a copy of the policy that lacks the rules of Grant.UnlimitedAnonymousLocks.
func (p *Policy) WithoutUnlimitedAnonymousLocks() *Policy {
	limited := *p
	limited.Grants = slices.Clone(p.Grants)
	for i, g := range limited.Grants {
		if g.Name == Anyone {
			limited.Grants[i].Rules = slices.DeleteFunc(slices.Clone(g.Rules), Rule.locksAll)
		}
	}
	return &limited
}

func (r Rule) locksAll() bool { return r.covers(Need{Verb: Lock}) }
