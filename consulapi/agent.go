package consulapi

import (
	"net"
	"net/http"
)

// getAgent describes this node as the Consul agent that the program expects. The command
// consul lock and tooz request it first.
func (s *Server) getAgent(w http.ResponseWriter, r *http.Request, _ string) error {
	return replyJSON(w, map[string]any{
		"Config": map[string]any{
			"Datacenter": s.cfg.Datacenter, "NodeName": s.cfg.NodeName, "Server": true, "Version": s.cfg.Version,
		},
		"Member": map[string]any{"Name": s.cfg.NodeName, "Addr": localIP(r)},
	})
}

// localIP returns the IP address at which a request arrived, or "" if it did not arrive over TCP.
// The address of the listener would not do, because it may be 0.0.0.0.
func localIP(r *http.Request) string {
	addr, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if !ok {
		return ""
	}
	return addr.IP.String()
}

// registration is the body of a request to register something in the catalog.
type registration struct {
	selectorFields
	Datacenter     string
	Service, Check map[string]any
	Checks         []any
}

var errNoCatalog = refuseRequest("lockd has no services and no health checks: only a node can be registered")

// registerNode accepts a node and stores nothing. In Consul, a session needs a registered node, so
// tooz registers one at its start; here, a session may name any node. Services and checks are
// refused, because their owner would rely on others finding them.
func (s *Server) registerNode(w http.ResponseWriter, r *http.Request, _ string) error {
	var req registration
	if err := decodeBody(w, r, &req); err != nil {
		return err
	}
	if err := s.datacenterSelector().check("field Datacenter", req.Datacenter); err != nil {
		return err
	}
	if err := req.selectorFields.check(); err != nil {
		return err
	}
	if len(req.Service) > 0 || len(req.Check) > 0 || len(req.Checks) > 0 {
		return errNoCatalog
	}
	return replyJSON(w, true)
}

// getLeader names the node that leads the group of the keys, or "" if there is none. Consul
// gives an address here, but its clients only check whether the text is empty.
func (s *Server) getLeader(w http.ResponseWriter, r *http.Request, _ string) error {
	location, err := s.service.LocateNamespace(r.Context(), s.cfg.Namespace)
	if err != nil {
		return err
	}
	return replyJSON(w, location.Leader)
}
