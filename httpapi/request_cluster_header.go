package httpapi

import (
	"fmt"
	"net/http"

	"lockd/api"
	"lockd/httpapi/guard"
)

// clusterHeader names the cluster of a response, and the cluster that a request is meant for.
const clusterHeader = "Lockd-Cluster"

// wrongClusterError is returned for a request that is meant for another cluster.
type wrongClusterError struct{ wanted, actual string }

func (e *wrongClusterError) Error() string {
	return fmt.Sprintf("the request is for cluster %q, but this node belongs to cluster %q: check the address",
		guard.ShortenForError(e.wanted), e.actual)
}

// clusterHeaderValue returns the value of clusterHeader for all responses, or nil until the node
// knows its cluster. The id never changes after that.
func (s *Server) clusterHeaderValue() []string {
	if value := s.cachedClusterID.Load(); value != nil {
		return *value
	}
	if s.cfg.ClusterID == nil {
		return nil
	}
	id := s.cfg.ClusterID()
	if id == "" {
		return nil
	}
	value := []string{id}
	s.cachedClusterID.Store(&value)
	return value
}

// checkCluster refuses a request that names another cluster. It comes before authentication: the
// credentials of such a request are those of the other cluster, and a 401 would hide the cause.
func (s *Server) checkCluster(r *http.Request) error {
	wanted := r.Header[clusterHeader]
	if len(wanted) == 0 {
		return nil
	}
	if len(wanted) > 1 || wanted[0] == "" {
		return &api.InvalidError{Field: clusterHeader, Reason: "must be the id of one cluster"}
	}
	switch actual := s.clusterHeaderValue(); {
	case actual == nil:
		return &api.UnavailableError{RetryAfter: notReadyRetryDelay, Reason: "this node does not know its cluster yet"}
	case actual[0] != wanted[0]:
		return &wrongClusterError{wanted: wanted[0], actual: actual[0]}
	}
	return nil
}
