package consulapi

import (
	"net/http"
	"strings"
)

// Consul's default names for the one set of keys that lockd has.
const (
	DefaultDatacenter = "dc1"
	defaultName       = "default" // of the namespace and of the partition
)

// A selector is a dimension in which Consul keeps separate sets of keys and sessions. Ignoring one would make
// programs with different locks share one, and would grant a lock here that another datacenter grants too.
//
// The parameters peer and sameness-group are no selectors: Consul ignores them for keys and sessions.
type selector struct {
	noun   string
	only   string   // the one value that lockd serves
	params []string // the query parameter and its alias
	header string   // "" if there is none
}

func (s *Server) datacenterSelector() selector {
	return selector{noun: "datacenter", only: s.cfg.Datacenter, params: []string{"dc", "datacenter"}}
}

var (
	namespaceSelector = selector{
		noun: "Consul Enterprise namespace", only: defaultName,
		params: []string{"ns", "namespace"}, header: "X-Consul-Namespace",
	}
	partitionSelector = selector{
		noun: "Consul Enterprise partition", only: defaultName,
		params: []string{"partition", "ap"}, header: "X-Consul-Partition",
	}
)

// check refuses values that select another set of keys. source tells the user where they came from.
func (s selector) check(source string, values ...string) error {
	for _, value := range values {
		if value != "" && !strings.EqualFold(value, s.only) {
			return refuseRequest("lockd has one set of keys, and no %s but %q: remove the %s, "+
				"and use a key prefix to keep locks separate", s.noun, s.only, source)
		}
	}
	return nil
}

// checkSelectors refuses a request whose parameters or headers select another set of keys.
func (s *Server) checkSelectors(r *http.Request) error {
	query := r.URL.Query()
	for _, sel := range []selector{s.datacenterSelector(), namespaceSelector, partitionSelector} {
		for _, param := range sel.params {
			if err := sel.check("parameter "+param, query[param]...); err != nil {
				return err
			}
		}
		if err := sel.check("header "+sel.header, r.Header.Values(sel.header)...); err != nil {
			return err
		}
	}
	return nil
}

// selectorFields are the selectors that the JSON body of a request may have.
type selectorFields struct{ Namespace, Partition string }

func (f selectorFields) check() error {
	if err := namespaceSelector.check("field Namespace", f.Namespace); err != nil {
		return err
	}
	return partitionSelector.check("field Partition", f.Partition)
}
