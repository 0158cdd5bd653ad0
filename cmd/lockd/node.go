package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/rs/zerolog"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/listener"
	"lockd/internal/platform"
	"lockd/lease"
	"lockd/metrics"
	"lockd/sharding"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

// nodeSecurity is what a node begins with if it is protected.
type nodeSecurity struct {
	// certificates are for the connections between nodes. If nil, these are not encrypted.
	certificates *transport.Certificates
	// firstToken is that of a new cluster, which is open if it is nil.
	firstToken *access.Token
	// auditLog records the processes that the node admits or refuses.
	auditLog *audit.Log
}

// openClusterNode opens the data directory and starts the node on it. The node closes
// peers. ctx bounds the time for joining a cluster.
func openClusterNode(ctx context.Context, c Config, rest net.Addr, peers net.Listener, by nodeSecurity, logger zerolog.Logger, m *metrics.Metrics, retired func(), fatal func(error)) (*sharding.Node, error) {
	store, err := openStoreWithLimits(
		c.DataDir, c.DiskTimeout, c.storeMemory(memorySize()), logger, exitOnStall(fatal, logger))
	if err != nil {
		return nil, markWrongSetting(explainStall(err))
	}
	if err := c.prepareFounder(store); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	listen, peerListen := c.advertisedAddrs(rest.String(), peers.Addr().String())
	namedLocks, _ := c.MetricsLocks.parse() // Validate has reported the problems
	config := sharding.Config{
		Name: c.Name, Zone: c.Zone, Listener: peers, Store: store,
		Hello: transport.Hello{Listen: listen, PeerListen: peerListen, Version: version},
		Cluster: systemgroup.Config{
			InitialMembers: c.initialMembers(peerListen), GroupCount: c.Cluster.GroupCount, ReplicationFactor: c.Cluster.ReplicationFactor, ReplaceAfter: c.ReplaceAfter, FirstToken: by.firstToken,
			AwaitAllMembers: c.Cluster.AwaitAllNodes, RemoveAfter: c.RemoveAfter,
		},
		Join: sharding.JoinConfig{
			Addrs: c.Cluster.JoinAddrs, Invitation: c.Cluster.Invitation, RejoinIfEmpty: c.Cluster.RejoinIfEmpty,
			Callers: c.callers,
		},
		Certificates: by.certificates, RequireTLS: c.Secure, IsInsecure: c.Insecure, AuditLog: by.auditLog,
		Certificate: sharding.CertificateConfig{Hosts: c.certificateHosts(rest.String()), OnChange: observeCertificate(c, logger, m)},
		Quotas:      c.groupQuotas(), Heartbeat: c.HeartbeatInterval, ElectionTimeout: c.ElectionTimeout, SnapshotBytes: uint64(c.SnapshotBytes),
		MemoryBytes: c.memoryBudget(memorySize()), MetricsNamespaces: c.MetricsNamespaces,
		DataGroups: datagroup.Config{
			TransactionPhase: m.ObservePhase, HoldEnded: observeHoldEnd(m), HoldExpired: logExpiries(logger),
			NamedLocks: datagroup.NewNamedLocks(namedLocks),
		},
		Observer: consensus.Observer{
			Fsync:   m.ObserveFsync,
			Applied: func(id consensus.GroupID) func(time.Duration) { return m.ApplyObserver(uint64(id)) },
			OnRefusal: func(from string, reason error) {
				by.auditLog.CountRefusal(audit.Entry{Address: from, Action: "connect", Outcome: "refused", Reason: reason.Error()})
			},
		},
		OnRetired: retired, Fatal: fatal, Logger: logger,
	}
	if config.Join.Addrs, err = queryPeers(ctx, config, store); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	node, err := sharding.Open(ctx, config)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return node, nil
}

func openStore(dir string, logger zerolog.Logger, fatal func(error)) (*storage.PebbleStore, error) {
	return openStoreWithLimits(dir, 0, Config{}.storeMemory(memorySize()), logger, fatal)
}

// openStoreWithLimits opens a store that fails if a disk operation takes as long as timeout, unless that is 0.
func openStoreWithLimits(
	dir string, timeout time.Duration, memoryBytes int64, logger zerolog.Logger, fatal func(error),
) (*storage.PebbleStore, error) {
	// The store could not tell this from a directory that another process has locked.
	if err := platform.CheckDirAccess(dir); err != nil {
		return nil, fmt.Errorf("data-dir: %s must be a directory to which this user can write: %w", dir, err)
	}
	if err := storage.MakePrivate(dir); err != nil {
		// A mounted volume may belong to another user and still be writable.
		logger.Warn().Err(err).Msg("other users of this machine may have access to the data directory")
	}
	files, err := readFileLimits()
	if err != nil {
		return nil, err
	}
	return storage.OpenPebble(storage.PebbleConfig{
		FS: vfs.Default, Dir: dir, MaxOpenFiles: files.storeTables, NewestFormat: lease.Format, Logger: logger, OnFatal: fatal,
		StallLimit: timeout, MemoryBytes: memoryBytes,
	})
}

// initialMembers returns the first nodes of a new cluster: those of InitialCluster, or
// this node alone.
func (c Config) initialMembers(peerListen string) []routing.Member {
	if len(c.Cluster.Nodes) == 0 {
		return []routing.Member{{Name: c.Name, PeerAddr: peerListen}}
	}
	var members []routing.Member
	for _, name := range c.Cluster.Nodes.NodeNames() {
		members = append(members, routing.Member{Name: name, PeerAddr: c.Cluster.Nodes[name]})
	}
	return members
}

// registerMetrics registers the metrics that are read from the node and the process at
// each scrape.
func registerMetrics(registry *prometheus.Registry, m *metrics.Metrics, c Config, node *sharding.Node, e exposure) {
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	process := metrics.ProcessInfo{Name: c.Name, Version: version, Revision: buildRevision()}
	m.AddNodeMetricsFunc(process, e.insecurityOf(node), node.RingEpoch, node.GroupCount)
	m.AddAccessTokens(func() time.Time {
		if t := node.Topology(); t != nil {
			return t.AccessPolicy.FirstExpiry(time.Now())
		}
		return time.Time{}
	})
	m.AddDiskStall(node.DiskStallTime)
	m.AddStoreMetrics(unlessStalled(node.DiskStallTime, func() (uint64, error) {
		disk, err := vfs.Default.GetDiskUsage(c.DataDir)
		return disk.AvailBytes, err
	}), unlessStalled(node.DiskStallTime, c.lastBackup().read))
	m.AddGroupMetrics(node.GroupSamples)
	m.AddMemoryMetrics(node.MemorySample)
	m.AddOldestHolds(node.HoldSamples)
	m.AddLocksAndJobs(node.LockSamples, node.JobsSamples)
	m.AddDeadlocks(node.DeadlockCount)
	m.AddShedCounts(node.ShedCounts)
	m.AddPeerMetrics(node.PeerSamples)
	m.AddReplicaLag(node.ReplicaLagSamples)
	m.AddZones(node.ZoneSamples)
	m.AddTolerance(node.ToleratedFailures, node.VoterSamples)
	m.AddDataLoss(node.HasLostData)
	m.AddClockOffset(node.ClockOffset)
}

func (c Config) groupQuotas() routing.Quotas {
	most := int64(c.Quotas.GroupBytes)
	if most == 0 {
		most = defaultMaxGroupBytes(memorySize())
	}
	return routing.Quotas{GroupBytes: most, LeasesPerCaller: int64(c.Quotas.CallerLeases)}
}

func (c Config) callerQuotas(maxConns int) guard.Quotas {
	return guard.Quotas{
		RequestsPerSecond: c.Quotas.CallerRate, Waits: c.Quotas.CallerWaits, AllWaits: listener.MaxWaits(maxConns),
	}
}
