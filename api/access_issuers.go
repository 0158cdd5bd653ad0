package api

import "encoding/json"

// IssuerRequest is the body of PUT /v1/access/issuers/{issuer}.
type IssuerRequest struct {
	URL       string `json:"url"`                 // must equal the claim "iss" of a JWT
	Audience  string `json:"audience"`            // must be in the claim "aud"
	NameClaim string `json:"name_claim,omitzero"` // the claim that names the caller; default "sub"
	// JWKS has the issuer's public keys. Without it, the nodes fetch them by OIDC discovery.
	JWKS json.RawMessage `json:"jwks,omitzero"`
	// CA has the PEM certificates that discovery trusts in place of the system's.
	CA string `json:"ca,omitzero"`
	// RenewBySecret lets the leases of the issuer's callers be renewed and released without a valid JWT. If it is nil,
	// a stored issuer keeps its setting, and a new one gets true.
	RenewBySecret *bool `json:"renew_by_secret,omitzero"`
}

// AccessIssuer signs JWTs that the cluster accepts. Their callers are named NAME:CLAIM.
type AccessIssuer struct {
	Name string `json:"name"`
	IssuerRequest
	// Kubernetes marks the issuer of the cluster in which the nodes run. It has no URL, and only an access file has it.
	Kubernetes bool `json:"kubernetes,omitzero"`
	// KeyFetch is the result of the responding node's last fetch: "ok", "failed" or, before the first, "pending". It is
	// empty for an issuer with JWKS.
	KeyFetch      string `json:"key_fetch,omitzero"`
	KeyFetchError string `json:"key_fetch_error,omitzero"` // why it has failed
	KeyCount      int    `json:"key_count,omitzero"`       // the keys that the responding node accepts
	KeysFetchedAt Time   `json:"keys_fetched_at,omitzero"` // when the issuer last delivered them
	// Warnings tell people of risky settings. Only the response to a PUT has them.
	Warnings []string `json:"warnings,omitzero"`
}

// IssuerList is the response to GET /v1/access/issuers.
type IssuerList struct {
	Issuers []AccessIssuer `json:"issuers"` // in order of name
}

// IssuerRemoval is the response to DELETE /v1/access/issuers/{issuer}.
type IssuerRemoval struct {
	Name string `json:"name"`
	// Nodes refuse the issuer's JWTs from now on. One that is missing could not be reached, and follows when it is back.
	Nodes []string `json:"nodes"`
}
