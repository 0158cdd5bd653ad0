package sharding

import (
	"lockd/api"
	"lockd/internal/access"
	"lockd/sharding/routing"
)

// issuerRefusal returns why this node refuses a change of the issuers, or nil.
func issuerRefusal(t *routing.Topology, c access.Change) error {
	if c.RemovedIssuer != "" && t.AccessPolicy.FindIssuer(c.RemovedIssuer) == nil {
		return &api.NotFoundError{Reason: "there is no issuer with this name; lockd access issuer list shows them"}
	}
	return nil
}

// issuerWithDefaults returns the issuer of a change, or nil. Unless the admin has chosen, a stored issuer keeps its
// RenewBySecret: adding it again for new keys must not change who can renew. A new one gets it.
func issuerWithDefaults(t *routing.Topology, c access.Change) *access.Issuer {
	if c.Issuer == nil || !c.UsesDefaultRenewal {
		return c.Issuer
	}
	issuer := *c.Issuer
	issuer.RenewBySecret = true
	if stored := t.AccessPolicy.FindIssuer(issuer.Name); stored != nil {
		issuer.RenewBySecret = stored.RenewBySecret
	}
	return &issuer
}
