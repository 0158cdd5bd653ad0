package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/rs/zerolog"

	"lockd/cmd/lockd/listener"
	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/platform"
	"lockd/lease"
	"lockd/metrics"
	"lockd/sharding"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

// nodeSecurity has the credentials and the audit log with which a node starts.
type nodeSecurity struct {
	// certificates are for the connections between nodes. If nil, these are not encrypted.
	certificates *transport.Certificates
	// firstToken is the admin token of the cluster that this node may found. If nil, that cluster is open.
	firstToken *access.Token
	// auditLog records the processes that the node admits or refuses.
	auditLog *audit.Log
}

// openNode opens the data directory and starts the node on it. ctx bounds the time for joining a cluster. If it
// succeeds, the node owns the store, and closes it together with the listener for peers.
func (r *nodeRun) openNode(ctx context.Context) error {
	c := r.config
	store, err := openStoreWithLimits(
		c.DataDir, c.DiskTimeout, c.storeMemory(memorySize()), r.logger, exitOnStall(r.fatal, r.logger))
	if err != nil {
		return markWrongSetting(explainStall(err))
	}
	r.followSharedCA(ctx)
	if err := c.prepareStore(ctx, store); err != nil {
		return errors.Join(err, store.Close())
	}
	if err := c.prepareFounder(store); err != nil {
		return errors.Join(err, store.Close())
	}
	if err := r.prepareFirstToken(); err != nil {
		return errors.Join(err, store.Close())
	}
	config := r.shardingConfig(store)
	if config.Permission, err = r.followPermission(ctx); err != nil {
		return errors.Join(err, store.Close())
	}
	if config.Join.Addrs, err = queryPeers(ctx, config, store); err != nil {
		return errors.Join(err, store.Close())
	}
	if r.node, err = r.openOrJoin(ctx, config); err != nil {
		return errors.Join(err, store.Close())
	}
	r.background.Go(func() { r.followInitPermission(ctx) })
	return nil
}

// shardingConfig translates the settings into the configuration of a sharding.Node.
func (r *nodeRun) shardingConfig(store *storage.PebbleStore) sharding.Config {
	c, m := r.config, r.metrics
	restAddr := r.restAddr().String()
	peers := r.exposure.peerListener(r.peers)
	listen, peerListen := c.advertisedAddrs(restAddr, peers.Addr().String())
	namedLocks, _ := c.MetricsLocks.parse() // Validate has reported the problems
	return sharding.Config{
		Name:     c.Name,
		Zone:     c.Zone,
		Listener: peers,
		Store:    store,
		Hello:    transport.Hello{Listen: listen, PeerListen: peerListen, Version: version},
		Cluster: systemgroup.Config{
			InitialMembers:    c.initialMembers(peerListen),
			GroupCount:        c.Cluster.GroupCount,
			ReplicationFactor: c.Cluster.ReplicationFactor,
			AwaitAllMembers:   c.Cluster.awaitsPeers(),
			ReplaceAfter:      c.ReplaceAfter,
			RemoveAfter:       c.RemoveAfter,
			FirstToken:        r.security.firstToken,
		},
		Join: sharding.JoinConfig{
			Addrs:         c.Cluster.JoinAddrs,
			Invitation:    c.Cluster.Invitation,
			RejoinIfEmpty: c.Cluster.RejoinIfEmpty,
			Callers:       c.callers,
		},

		Certificates: r.security.certificates,
		RequireTLS:   c.Secure,
		IsInsecure:   c.Insecure,
		AuditLog:     r.security.auditLog,
		Certificate: sharding.CertificateConfig{
			Hosts:    c.certificateHosts(restAddr),
			OnChange: observeCertificate(c, r.logger, m),
		},

		Quotas:          c.groupQuotas(),
		Heartbeat:       c.HeartbeatInterval,
		ElectionTimeout: c.ElectionTimeout,
		SnapshotBytes:   uint64(c.SnapshotBytes),
		MemoryBytes:     c.memoryBudget(memorySize()),

		MetricsNamespaces: c.MetricsNamespaces,
		DataGroups: datagroup.Config{
			TransactionPhase: m.ObservePhase,
			HoldEnded:        observeHoldEnd(m),
			HoldExpired:      logExpiries(r.logger),
			NamedLocks:       datagroup.NewNamedLocks(namedLocks),
		},
		Observer: consensus.Observer{
			Fsync:     m.ObserveFsync,
			Applied:   func(id consensus.GroupID) func(time.Duration) { return m.ApplyObserver(uint64(id)) },
			OnRefusal: r.auditRefusedPeer,
		},
		OnRetired: func() { close(r.retired) },
		Fatal:     r.fatal,
		Logger:    r.logger,
	}
}

func (r *nodeRun) auditRefusedPeer(from string, reason error) {
	entry := audit.Entry{Address: from, Action: "connect", Outcome: "refused", Reason: reason.Error()}
	r.security.auditLog.CountRefusal(entry)
}

// openStore opens a store with the default memory, and without a time limit for the disk.
func openStore(dir string, logger zerolog.Logger, fatal func(error)) (*storage.PebbleStore, error) {
	return openStoreWithLimits(dir, 0, Config{}.storeMemory(memorySize()), logger, fatal)
}

// openStoreWithLimits opens a store that fails if a disk operation takes as long as timeout, unless that is 0.
func openStoreWithLimits(
	dir string, timeout time.Duration, memoryBytes int64, logger zerolog.Logger, fatal func(error),
) (*storage.PebbleStore, error) {
	// The store would report a directory without access like one that another process has locked.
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
		FS: vfs.Default, Dir: dir, NewestFormat: lease.Format,
		MaxOpenFiles: files.storeTables, MemoryBytes: memoryBytes, StallLimit: timeout,
		Logger: logger, OnFatal: fatal,
	})
}

// initialMembers returns the founders of a new cluster: the configured nodes, or else this node alone.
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
	registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	process := metrics.ProcessInfo{Name: c.Name, Version: version, Revision: buildRevision()}
	m.AddNodeMetrics(process, e.insecurityOf(node), node.RingEpoch, node.GroupCount)
	m.AddAccessTokens(node.FirstTokenExpiry)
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
	groupBytes := int64(c.Quotas.GroupBytes)
	if groupBytes == 0 {
		groupBytes = defaultMaxGroupBytes(memorySize())
	}
	return routing.Quotas{
		GroupBytes: groupBytes, NamespaceBytes: int64(c.Quotas.NamespaceBytes),
		LeasesPerCaller: int64(c.Quotas.CallerLeases),
	}
}

func (c Config) callerQuotas(maxConns int) guard.Quotas {
	return guard.Quotas{
		RequestsPerSecond: c.Quotas.CallerRate, Waits: c.Quotas.CallerWaits, AllWaits: listener.MaxWaits(maxConns),
	}
}
