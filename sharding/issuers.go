package sharding

import (
	"fmt"

	"lockd/api"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

var errNoIssuerFormat = &api.RefusedError{
	Code: api.ChangeConflict, Detail: fmt.Sprintf("issuers need format %d: upgrade all nodes", systemgroup.IssuerFormat),
}

var errNoRenewBySecretFormat = &api.RefusedError{
	Code:   api.ChangeConflict,
	Detail: fmt.Sprintf("renewals by secret need format %d: upgrade all nodes", access.RenewBySecretFormat),
}

func changesIssuers(c access.Change) bool { return c.Issuer != nil || c.RemovedIssuer != "" }

// issuerRefusal returns why this node refuses a change of the issuers, or nil.
func issuerRefusal(t *routing.Topology, c access.Change) error {
	switch {
	case c.RemovedIssuer != "" && t.AccessPolicy.FindIssuer(c.RemovedIssuer) == nil:
		return &api.NotFoundError{Reason: "there is no issuer with this name; lockd access issuer list shows them"}
	case c.Issuer != nil && t.ClusterFormat < systemgroup.IssuerFormat:
		return errNoIssuerFormat
	}
	return nil
}

// issuerWithDefaults returns the issuer of a change, or nil. Unless the admin has chosen, a stored issuer keeps its
// RenewBySecret: adding it again for new keys must not change who can renew. A new one gets it if the format allows.
func issuerWithDefaults(t *routing.Topology, c access.Change) *access.Issuer {
	if c.Issuer == nil || !c.UsesDefaultRenewal {
		return c.Issuer
	}
	issuer := *c.Issuer
	issuer.RenewBySecret = t.ClusterFormat >= access.RenewBySecretFormat
	if stored := t.AccessPolicy.FindIssuer(issuer.Name); stored != nil {
		issuer.RenewBySecret = stored.RenewBySecret
	}
	return &issuer
}

// issuerFormat returns the oldest format that has a change of the issuers.
func issuerFormat(c access.Change) uint64 {
	if c.Issuer != nil && c.Issuer.RenewBySecret {
		return access.RenewBySecretFormat
	}
	return systemgroup.IssuerFormat
}
