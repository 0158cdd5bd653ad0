package systemgroup

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// IssuerFormat is the first format in which a cluster can have issuers of JWTs.
const IssuerFormat = 6

// MaxIssuers bounds the issuers of a cluster. Every node fetches and caches the keys of each.
const MaxIssuers = 100

func encodeIssuer(i *access.Issuer) *shardpb.AccessIssuer {
	if i == nil {
		return nil
	}
	return &shardpb.AccessIssuer{
		Name: i.Name, Url: i.URL, Audience: i.Audience, NameClaim: i.NameClaim, Jwks: i.JWKS, Ca: i.CA,
		RenewBySecret: i.RenewBySecret,
	}
}

func decodeIssuers(encoded []*shardpb.AccessIssuer) (issuers []access.Issuer) {
	for _, m := range encoded {
		issuers = append(issuers, access.Issuer{
			Name: m.Name, URL: m.Url, Audience: m.Audience, NameClaim: m.NameClaim, JWKS: m.Jwks, CA: m.Ca,
			RenewBySecret: m.RenewBySecret,
		})
	}
	return issuers
}

// validateIssuerChange checks the parts of a command that concern issuers. The node that accepts the request checks
// the URL and the keys, because the verdict of a parser may differ between releases, and a replica's must not.
func validateIssuerChange(cmd *shardpb.SystemCommand) error {
	c := cmd.GetChangeAccess()
	switch {
	case c.GetIssuer() == nil && c.GetRemovedIssuer() == "":
		return nil
	case cmd.Format < IssuerFormat:
		return errors.New("the format of the command has no issuers")
	case c.Issuer == nil:
		return nil
	case c.Issuer.RenewBySecret && cmd.Format < access.RenewBySecretFormat:
		return errors.New("the format of the command has no renewals by secret")
	}
	return ValidateIssuer(c.Issuer)
}

// ValidateIssuer returns an error for an issuer that no correct node stores.
func ValidateIssuer(i *shardpb.AccessIssuer) error {
	if i.Name == "" || strings.ContainsAny(i.Name, ":*") || i.Url == "" || i.Audience == "" || i.NameClaim == "" {
		return errors.New("an issuer has no valid name, no URL, no audience or no name claim")
	}
	return nil
}

// changeIssuers applies the parts of a change that concern issuers to a, which owns its slices. It returns a refusal
// or nil.
//
// A grant belongs to an issuer by its name alone. So that a grant never passes from one kind of caller to another, an
// issuer takes its grants with it, and cannot be added or get another identity while there are grants with its name.
func (s *StateMachine) changeIssuers(a *shardpb.Access, c *shardpb.ChangeAccess) *shardpb.SystemApplied {
	if i, found := findIssuer(a.Issuers, c.RemovedIssuer); found {
		a.Issuers = slices.Delete(a.Issuers, i, i+1)
		a.Grants = slices.DeleteFunc(a.Grants, isGrantOf(c.RemovedIssuer))
	}
	next := c.Issuer
	if next == nil {
		return nil
	}
	i, found := findIssuer(a.Issuers, next.Name)
	grant := find(a.Grants, isGrantOf(next.Name))
	mayShareURL := !s.followsOldRule(oldOneIssuerPerURL)
	twin := find(a.Issuers, func(o *shardpb.AccessIssuer) bool {
		return o.Url == next.Url && o.Name != next.Name && (o.Audience == next.Audience || !mayShareURL)
	})
	switch {
	case twin != nil && mayShareURL:
		return refusedResult(api.ChangeConflict, "the issuer %s already has this URL and audience, and a JWT must "+
			"belong to one issuer: choose another audience", twin.Name)
	case twin != nil:
		return refusedResult(api.ChangeConflict,
			"the issuer %s already has this URL, and a JWT must belong to one issuer", twin.Name)
	case !found && grant != nil:
		return refusedResult(api.ChangeConflict, "the grant %q is for client certificates, and would pass to the "+
			"issuer's JWTs: choose another name, or remove the grant and allow it again after adding the issuer", grant.Name)
	case grant != nil && (a.Issuers[i].Url != next.Url || a.Issuers[i].NameClaim != next.NameClaim):
		return refusedResult(api.ChangeConflict, "the issuer %s has the URL %s and the name claim %q; with others, its "+
			"grants would match other callers: keep both, or remove the issuer first",
			next.Name, a.Issuers[i].Url, a.Issuers[i].NameClaim)
	case found:
		a.Issuers[i] = next
	case len(a.Issuers) >= MaxIssuers:
		return refusedResult(routing.RefusalQuotaExceeded, "there are %d issuers: remove some", len(a.Issuers))
	default:
		a.Issuers = slices.Insert(a.Issuers, i, next)
	}
	return nil
}

// CheckNewIssuer returns why a cluster of the current format with the issuers would refuse one with a new name.
func CheckNewIssuer(issuers []access.Issuer, next *access.Issuer) error {
	s, a := &StateMachine{State: &shardpb.SystemState{Format: lease.Format}}, new(shardpb.Access)
	for i := range issuers {
		a.Issuers = append(a.Issuers, encodeIssuer(&issuers[i]))
	}
	if refused := s.changeIssuers(a, &shardpb.ChangeAccess{Issuer: encodeIssuer(next)}); refused != nil {
		return errors.New(refused.Refused)
	}
	return nil
}

func isGrantOf(issuer string) func(*shardpb.AccessGrant) bool {
	return func(g *shardpb.AccessGrant) bool { return access.BelongsToIssuer(g.Name, issuer) }
}

func findIssuer(issuers []*shardpb.AccessIssuer, name string) (i int, found bool) {
	return slices.BinarySearchFunc(issuers, name, func(i *shardpb.AccessIssuer, name string) int {
		return cmp.Compare(i.Name, name)
	})
}
