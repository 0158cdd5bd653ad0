package api

// AccessPolicy is the answer of GET /v1/access.
type AccessPolicy struct {
	// Secured: callers need rules. Otherwise everybody may do everything.
	Secured bool          `json:"secured"`
	Tokens  []AccessToken `json:"tokens"` // in order of id, also those that have ended lately
	Grants  []AccessGrant `json:"grants"` // in order of name
	// Invitations are those that can still be used, in order of creation.
	Invitations []PendingInvitation `json:"invitations"`
	// Issuers are those whose JWTs are accepted, in order of name.
	Issuers []AccessIssuer `json:"issuers,omitempty"`
	// Authorities are the certificates of the cluster's own authorities, or those of --peer-ca with --peer-ca-key, as
	// PEM. Clients trust the nodes by them.
	Authorities string `json:"authorities,omitzero"`
	// Nodes forget the uses of tokens when they restart. The LastUsedAt of Tokens covers all uses after LastUsedSince,
	// except those at LastUsedMissingNodes, which have not reported.
	LastUsedSince        Time     `json:"last_used_since,omitzero"`
	LastUsedMissingNodes []string `json:"last_used_missing_nodes,omitzero"`
	// AccessFile is set if Issuers and Grants come from the access file of the responding node.
	AccessFile *AccessFile `json:"access_file,omitzero"`
	// AccessFileDiffersAt has the nodes that follow another access file than the responding one. Having none differs
	// from having any.
	AccessFileDiffersAt []string `json:"access_file_differs_at,omitzero"`
}

// AccessFile describes the access file of a node.
type AccessFile struct {
	Path string `json:"path"`
	// Error is why the node cannot use the file as it is now. It then follows the last valid version.
	Error    string   `json:"error,omitzero"`
	Warnings []string `json:"warnings,omitzero"` // for people
	// MissingNodes have not reported which file they follow.
	MissingNodes []string `json:"missing_nodes,omitzero"`
	// StoredIssuers and StoredGrants are those that the file replaces. A node without a file follows them.
	StoredIssuers []AccessIssuer `json:"stored_issuers,omitzero"`
	StoredGrants  []AccessGrant  `json:"stored_grants"`
}

// Invitation is the answer of POST /v1/access/invitations. It is the only one with the text.
type Invitation struct {
	Invitation string `json:"invitation"`
	Node       string `json:"node"` // the name that the new node must have; "*" at its end stands for any rest
	Uses       int    `json:"uses"`
	ExpiresAt  Time   `json:"expires_at"`
	// Join has peer addresses of nodes that accept it.
	Join []string `json:"join"`
	// ID names it in lists and logs, and is no secret.
	ID string `json:"id"`
}

// PendingInvitation is an invitation without its text.
type PendingInvitation struct {
	ID        string `json:"id"`
	Node      string `json:"node"`
	Uses      int    `json:"uses"` // that are left
	ExpiresAt Time   `json:"expires_at"`
	// MadeBy is the name of its maker. It is empty if the invitation was made before format 6.
	MadeBy string `json:"made_by,omitzero"`
	// MadeByToken is the id of the maker's token, if it used one.
	MadeByToken string `json:"made_by_token,omitzero"`
}

// InvitationRequest is the body of POST /v1/access/invitations.
type InvitationRequest struct {
	Node string `json:"node"`
	Uses int    `json:"uses,omitzero"` // default 1
	TTL  string `json:"ttl,omitzero"`  // default "1h"
}

// AccessToken is a token without its secret.
type AccessToken struct {
	ID        string   `json:"id"`
	Name      string   `json:"name"` // of the caller that has it
	Rules     []string `json:"rules"`
	ExpiresAt Time     `json:"expires_at"` // 2200-01-01 if the token lasts until it is revoked
	MadeBy    string   `json:"made_by"`
	// LastUsedAt is when a node last accepted the token, to the second. It is zero if no node remembers a use: see
	// AccessPolicy.LastUsedSince.
	LastUsedAt Time `json:"last_used_at,omitzero"`
	// Declared marks a token of the responding node's access file. It has no MadeBy.
	Declared bool `json:"declared,omitzero"`
}

// NewAccessToken is the answer of POST /v1/access/tokens. It is the only one with the secret.
type NewAccessToken struct {
	Token string `json:"token"`
	AccessToken
}

// AccessGrant gives rules to a name that callers prove without a token.
type AccessGrant struct {
	Name  string   `json:"name"`
	Rules []string `json:"rules"`
}

// AccessRevocation is the answer of DELETE /v1/access/tokens/{token}, and of
// DELETE /v1/access/invitations/{invitation}.
type AccessRevocation struct {
	ID string `json:"id"`
	// Nodes refuse the token from now on. One that is missing could not be reached, and
	// follows when it is back.
	Nodes []string `json:"nodes"`
}

// LeaseKeyRotation is the answer of POST /v1/access/rotate-lease-key.
type LeaseKeyRotation struct {
	// Nodes know the new key. One that is missing could not be reached, and follows when it is
	// back.
	Nodes []string `json:"nodes"`
}

// AccessCheck is the answer of GET /v1/access/check.
type AccessCheck struct {
	Allowed bool   `json:"allowed"`       // to at least one caller with the name
	Rule    string `json:"rule,omitzero"` // that allows it
}

// AccessCheckDetails is the complete response of GET /v1/access/check. Its lists are not in AccessCheck, so that
// programs can compare those with ==.
type AccessCheckDetails struct {
	AccessCheck
	// Callers has one item for each way in which the name can be proven at this node.
	Callers []AccessVerdict `json:"callers,omitzero"`
	// Warnings tell people why rules do not apply.
	Warnings []string `json:"warnings,omitzero"`
}

// NewTokenRequest is the body of POST /v1/access/tokens.
type NewTokenRequest struct {
	Name  string   `json:"name"`
	Rules []string `json:"rules"`
	// TTL is a duration such as "30d". Without it, a token with the rule "admin" lasts 90 days, and any other until it
	// is revoked.
	TTL string `json:"ttl,omitzero"`
}
