package api

// AccessCaller is the response of GET /v1/whoami: a caller as the cluster sees it.
type AccessCaller struct {
	Name string `json:"name"`
	// Proof is how the name was proven: "token", "jwt", "certificate", "admin_socket" or "none".
	Proof     string   `json:"proof"`
	TokenID   string   `json:"token_id,omitzero"`
	Issuer    string   `json:"issuer,omitzero"`     // of the JWT
	ExpiresAt Time     `json:"expires_at,omitzero"` // of the proof
	Rules     []string `json:"rules"`               // that apply now
	// Secured is false in an open cluster, where every admitted caller has the rule "admin".
	Secured bool `json:"secured"`
	// Nodes is nil if the responding node has been removed, or is cut off from the cluster.
	Nodes *NodeAddresses `json:"nodes,omitzero"`
}

// NodeAddresses lets a client keep its list of addresses current.
type NodeAddresses struct {
	Cluster string `json:"cluster"` // its id
	// Version orders the lists of one cluster: a greater one is newer. It also grows while the addresses stay the same.
	Version   uint64   `json:"version"`
	Addresses []string `json:"addresses"` // that the members advertise to clients, as host:port, oldest member first
}

// ListenHeader is in the response of GET /v1/whoami on a node's admin socket. It has the IP address and the port at
// which that node listens for clients, which may differ from the address that it advertises.
const ListenHeader = "Lockd-Listen"

// AccessVerdict is the part of AccessCheckDetails that concerns one way to prove a name.
type AccessVerdict struct {
	Proof   string `json:"proof"` // as in AccessCaller
	TokenID string `json:"token_id,omitzero"`
	Allowed bool   `json:"allowed"`
	Rule    string `json:"rule,omitzero"` // that allows it
}

// AccessGrantResult is the response of PUT /v1/access/grants/{name}.
type AccessGrantResult struct {
	AccessGrant
	// Proof is that of the callers to which the grant applies: "certificate", "jwt" or "none".
	Proof string `json:"proof"`
	// Warnings tell people why callers with this name may have other rules than these.
	Warnings []string `json:"warnings,omitzero"`
}
