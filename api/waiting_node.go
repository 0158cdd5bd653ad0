package api

// WaitingNodeReason begins the reason of an UnavailableError if an empty node may not create a cluster. As a rule, that
// lasts until an operator acts.
const WaitingNodeReason = "this node has no cluster yet, and creates none, because "
