package systemgroup

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// EncodeAccessChange converts a change of tokens and rules for the log.
func EncodeAccessChange(c access.Change) *shardpb.ChangeAccess {
	m := &shardpb.ChangeAccess{EndedToken: string(c.EndedToken), Secure: c.Secure}
	m.Issuer, m.RemovedIssuer = encodeIssuer(c.Issuer), c.RemovedIssuer
	if !c.EndsAt.IsZero() {
		m.EndsAtUnixMs = c.EndsAt.UnixMilli()
	}
	if c.NewToken != nil {
		m.Token = encodeToken(c.NewToken)
	}
	if c.Grant != nil {
		m.Grant = &shardpb.AccessGrant{Name: c.Grant.Name, Rules: c.Grant.Rules.Strings()}
	}
	if c.Invitation != nil {
		m.Invitation = encodeInvitation(c.Invitation, c.InvitationMaker)
	}
	m.RevokedInvitation = string(c.RevokedInvitation)
	return m
}

const maxTokens = 10_000 // also the maximum of grants

// MaxDeclaredNames bounds the grants of an access file, and its tokens, like the stored ones.
const MaxDeclaredNames = maxTokens

func encodeToken(t *access.Token) *shardpb.AccessToken {
	return &shardpb.AccessToken{
		Id: string(t.ID), Name: t.Name, Rules: t.Rules.Strings(), Hash: t.Hash[:], MadeBy: t.MadeBy,
		ExpiresAtUnixMs: t.ExpiresAt.UnixMilli(), TtlMs: t.TTL.Milliseconds(),
	}
}

// validateAccess checks the rules in a change, so that every node can read them.
func validateAccess(c *shardpb.ChangeAccess) error {
	_, err := access.ParseRules(slices.Concat(c.GetToken().GetRules(), c.GetGrant().GetRules()))
	switch {
	case c == nil:
		return errors.New("the change is empty")
	case err != nil:
		return err
	case c.Token != nil && (c.Token.Id == "" || c.Token.Name == "" || len(c.Token.Hash) != len(access.SecretHash{})):
		return errors.New("a new token has no id, no name or no hash")
	case c.Grant != nil && c.Grant.Name == "":
		return errors.New("a grant has no name")
	case c.Authority != nil && c.Invitation != nil:
		return errors.New("an invitation names the authority before the new one")
	}
	return errors.Join(validateInvitation(c.Invitation), validateAuthority(c.Authority))
}

// changeAccess applies a change of tokens and rules. The wall clock of the node that has made
// it decides whether an expired token or invitation gives way to a new one, and nothing else.
func (s *StateMachine) changeAccess(index uint64, c *shardpb.ChangeAccess, atUnixMs int64) *shardpb.SystemApplied {
	old := s.State.Access
	a := &shardpb.Access{Secured: old.GetSecured() || c.Secure, Tokens: slices.Clone(old.GetTokens()), Grants: slices.Clone(old.GetGrants())}
	a.Issuers = slices.Clone(old.GetIssuers())
	if refused := s.changeIssuers(a, c); refused != nil {
		return refused
	}
	if i, found := findAccessToken(a.Tokens, c.EndedToken); found {
		if c.EndsAtUnixMs == 0 {
			a.Tokens = slices.Delete(a.Tokens, i, i+1)
		} else {
			a.Tokens[i] = proto.CloneOf(a.Tokens[i])
			a.Tokens[i].ExpiresAtUnixMs = min(a.Tokens[i].ExpiresAtUnixMs, c.EndsAtUnixMs)
		}
	}
	if t := storableToken(c.Token, s.State.Format); t != nil {
		a.Tokens = s.makeRoomForToken(a.Tokens, t.Id, atUnixMs)
		i, found := findAccessToken(a.Tokens, t.Id)
		switch {
		case found && string(a.Tokens[i].Hash) != string(t.Hash):
			return refusedResult(api.ChangeConflict, "there is another token with the id %s", t.Id)
		case !found && len(a.Tokens) >= maxTokens:
			return refusedResult(routing.RefusalQuotaExceeded, "there are %d tokens: revoke some", len(a.Tokens))
		case !found:
			a.Tokens = slices.Insert(a.Tokens, i, t)
		}
	}
	if g := c.Grant; g != nil {
		i, found := slices.BinarySearchFunc(a.Grants, g.Name, func(g *shardpb.AccessGrant, name string) int { return cmp.Compare(g.Name, name) })
		if found {
			a.Grants = slices.Delete(a.Grants, i, i+1)
		}
		switch {
		case len(g.Rules) == 0:
		case len(a.Grants) >= maxTokens:
			return refusedResult(routing.RefusalQuotaExceeded, "%d names have rules: remove some", len(a.Grants))
		default:
			a.Grants = slices.Insert(a.Grants, i, g)
		}
	}
	// A change has at most one of these two, so a refused one changes nothing.
	if refused := cmp.Or(s.replaceAuthority(c.Authority), s.addInvitation(c.Invitation, atUnixMs)); refused != nil {
		return refused
	}
	s.State.Access = a
	s.endInvitations(c, old.GetIssuers())
	return &shardpb.SystemApplied{Index: index}
}

func findAccessToken(tokens []*shardpb.AccessToken, id string) (i int, found bool) {
	return slices.BinarySearchFunc(tokens, id, func(t *shardpb.AccessToken, id string) int { return cmp.Compare(t.Id, id) })
}

// AccessPolicy decodes the tokens and rules. Rules were checked when they were made; one that
// this version does not know allows nothing.
func AccessPolicy(a *shardpb.Access) *access.Policy {
	known := func(texts []string) (rules access.Rules) {
		for _, text := range texts {
			if r, err := access.ParseRule(text); err == nil {
				rules = append(rules, r)
			}
		}
		return rules
	}
	p := &access.Policy{Open: !a.GetSecured(), Issuers: decodeIssuers(a.GetIssuers())}
	for _, t := range a.GetTokens() {
		p.Tokens = append(p.Tokens, access.Token{
			ID: access.TokenID(t.Id), Name: t.Name, Rules: known(t.Rules), Hash: access.SecretHash(t.Hash), MadeBy: t.MadeBy,
			ExpiresAt: time.UnixMilli(t.ExpiresAtUnixMs), TTL: time.Duration(t.TtlMs) * time.Millisecond,
		})
	}
	for _, g := range a.GetGrants() {
		p.Grants = append(p.Grants, access.Grant{Name: g.Name, Rules: known(g.Rules)})
	}
	return p
}
