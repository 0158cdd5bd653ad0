package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"lockd/consensus/transport"
	"lockd/internal/pki"
	"lockd/sharding"
	"lockd/sharding/routing"
)

// checkPeersStopped returns an error if another node of --cluster has a cluster, which clients would trust as much as
// the restored one (R51). It is for a directory in which no node waits, because a waiting node checks more than this.
func (c Config) checkPeersStopped(ctx context.Context, logger zerolog.Logger) error {
	if c.TLS.PeerCA == "" || len(c.Cluster.Nodes) <= 1 {
		return nil
	}
	certificates, err := c.loadCertificatesForQueries(logger)
	if err != nil {
		return fmt.Errorf("cannot query the other nodes of --cluster: %w", err)
	}
	peers := slices.DeleteFunc(c.initialMembers(""), func(m routing.Member) bool { return m.Name == c.Name })
	config := sharding.Config{Name: c.Name, Certificates: certificates, ElectionTimeout: c.ElectionTimeout}
	var members []string
	for _, report := range sharding.QueryFounders(ctx, &config, peers) {
		if report.HasCluster() {
			members = append(members, report.Name)
		}
	}
	if len(members) > 0 {
		return fmt.Errorf("a cluster is still running on %s, and a restored one would grant the same locks. If it has "+
			"a majority, let this node rejoin it. Otherwise shut all its nodes down for good, and repeat this command",
			strings.Join(members, ", "))
	}
	return ctx.Err() // the peers had no chance to respond
}

// loadCertificatesForQueries returns the certificates of a node with --peer-ca, for a process that serves nothing.
func (c Config) loadCertificatesForQueries(logger zerolog.Logger) (*transport.Certificates, error) {
	if c.TLS.PeerCAKey == "" {
		return transport.LoadCertificates(c.peerCertificateConfig(logger))
	}
	return transport.LoadSharedCA(transport.SharedCAConfig{
		CertificateFile: c.TLS.PeerCA, KeyFile: c.TLS.PeerCAKey, Names: pki.NodeNames{Node: c.Name}, Logger: logger,
		Admit: func(*pki.SharedCA) error { return nil }, // only a listener for clients has a reason to object
	})
}
