package metrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// sampledMetric is a metric that is read from a sample of type S.
type sampledMetric[S any] struct {
	desc      *prometheus.Desc
	kind      prometheus.ValueType
	appliesTo func(*S) bool // nil: all samples have the metric
	value     func(*S) float64
}

// sampledCollector gets its samples from source at each scrape.
type sampledCollector[S any] struct {
	source     func() []S
	labelValue func(*S) string // value of the only label, which distinguishes the samples
	metrics    []sampledMetric[S]
}

// Describe implements prometheus.Collector.
func (c *sampledCollector[S]) Describe(descs chan<- *prometheus.Desc) {
	for _, m := range c.metrics {
		descs <- m.desc
	}
}

// Collect implements prometheus.Collector.
func (c *sampledCollector[S]) Collect(out chan<- prometheus.Metric) {
	for _, sample := range c.source() {
		label := c.labelValue(&sample)
		for _, m := range c.metrics {
			if m.appliesTo == nil || m.appliesTo(&sample) {
				out <- prometheus.MustNewConstMetric(m.desc, m.kind, m.value(&sample), label)
			}
		}
	}
}

func boolToFloat(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

func groupLabel(id uint64) string { return strconv.FormatUint(id, 10) }

// GroupSample describes a group of this node at scrape time.
type GroupSample struct {
	Group     uint64
	HasLeader bool // this node knows the leader
	IsLeading bool // this node is the leader

	Term, AppliedIndex, CommitIndex uint64
	LogBytes                        uint64 // size of the stored entries
	SnapshotBytes                   uint64 // size of the last snapshot
	Proposals                       uint64 // by this node, since the process started
	RefusedMessages                 uint64 // from other nodes, since the process started

	// State describes a data group. Its gauges are published only if this node leads the
	// group, so that a sum over all nodes counts each group once.
	State DataGroupSample
}

// DataGroupSample describes a data group. The counters count only while this node leads
// the group.
type DataGroupSample struct {
	HeldLocks, Leases, Waiters, IdempotencyKeys int
	Bytes                                       int64         // memory of the records
	GrantCount                                  uint64        // since the process started
	OldestWait                                  time.Duration // age of the oldest request in a queue; 0 if there is none
	LastToken                                   uint64        // counter from which tokens are assigned

	// Transactions and ended leases count in their home group, until all other groups
	// have acknowledged their end. Intents count in the group of the lock.
	Transactions, EndedLeases, Intents int
	OldestIntent                       time.Duration // age of the oldest intent of another home group; 0 if there is none
	// Since the process started:
	CommitCount, AbortCount, RestartCount uint64
	StatusQueries                         uint64
}

// GroupSource returns a sample of each group of this node. It is called at each scrape
// and must not block. The caller may keep the slice.
type GroupSource func() []GroupSample

// AddGroupMetrics adds the metrics of groups. Call it once.
func (m *Metrics) AddGroupMetrics(source GroupSource) {
	m.registerer.MustRegister(&sampledCollector[GroupSample]{
		source:     source,
		labelValue: func(s *GroupSample) string { return groupLabel(s.Group) },
		metrics:    groupMetrics(),
	})
}

func groupMetrics() []sampledMetric[GroupSample] {
	leads := func(s *GroupSample) bool { return s.IsLeading }
	metric := func(kind prometheus.ValueType, has func(*GroupSample) bool, name, help string, value func(*GroupSample) float64) sampledMetric[GroupSample] {
		return sampledMetric[GroupSample]{prometheus.NewDesc(name, help, []string{"group"}, nil), kind, has, value}
	}
	decided := func(outcome string, value func(*DataGroupSample) uint64) sampledMetric[GroupSample] {
		return sampledMetric[GroupSample]{
			desc: prometheus.NewDesc("lockd_transactions_total", "Rounds of transactions decided while this node led their home group. A restarted transaction continues in another round.",
				[]string{"group"}, prometheus.Labels{"outcome": outcome}),
			kind:  prometheus.CounterValue,
			value: func(s *GroupSample) float64 { return float64(value(&s.State)) },
		}
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	return []sampledMetric[GroupSample]{
		metric(gauge, nil, "lockd_group_has_leader", "1 if this node knows a leader of the group.", func(s *GroupSample) float64 { return boolToFloat(s.HasLeader) }),
		metric(gauge, nil, "lockd_group_leading", "1 if this node leads the group.", func(s *GroupSample) float64 { return boolToFloat(s.IsLeading) }),
		metric(gauge, nil, "lockd_group_term", "Raft term of the group as this node knows it.", func(s *GroupSample) float64 { return float64(s.Term) }),
		metric(gauge, nil, "lockd_group_commit_index", "Last index of the group's log that this node knows to be committed.", func(s *GroupSample) float64 { return float64(s.CommitIndex) }),
		metric(gauge, nil, "lockd_group_applied_index", "Last index of the group's log that this node has applied.", func(s *GroupSample) float64 { return float64(s.AppliedIndex) }),
		metric(gauge, nil, "lockd_group_log_bytes", "Size of the group's log behind its last snapshot.", func(s *GroupSample) float64 { return float64(s.LogBytes) }),
		metric(gauge, nil, "lockd_group_snapshot_bytes", "Size of the group's last snapshot.", func(s *GroupSample) float64 { return float64(s.SnapshotBytes) }),
		metric(counter, nil, "lockd_group_proposals_total", "Entries proposed by this node.", func(s *GroupSample) float64 { return float64(s.Proposals) }),
		metric(counter, nil, "lockd_group_refused_messages_total", "Raft messages from other nodes that this node refused because no correct replica sends them.", func(s *GroupSample) float64 { return float64(s.RefusedMessages) }),
		metric(gauge, leads, "lockd_held_locks", "Locks held in the group; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.HeldLocks) }),
		metric(gauge, leads, "lockd_leases", "Live leases of the group; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.Leases) }),
		metric(gauge, leads, "lockd_waiters", "Requests in queues of the group's locks; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.Waiters) }),
		metric(gauge, leads, "lockd_oldest_wait_seconds", "Age of the oldest request in the queues of the group's locks, 0 if there is none; reported by the node of its leader only.", func(s *GroupSample) float64 { return s.State.OldestWait.Seconds() }),
		metric(gauge, leads, "lockd_idempotency_keys", "Requests whose outcome the group remembers, under an Idempotency-Key or a number; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.IdempotencyKeys) }),
		metric(gauge, leads, "lockd_group_state_bytes", "Memory of the group's leases, locks and waiting requests, which --max-group-bytes limits; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.Bytes) }),
		metric(gauge, leads, "lockd_fencing_token", "The group's last fencing token; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.LastToken) }),
		metric(counter, nil, "lockd_grants_total", "Locks granted, each with a new fencing token, while this node led.", func(s *GroupSample) float64 { return float64(s.State.GrantCount) }),
		metric(gauge, leads, "lockd_transactions_in_flight", "Transactions of the home group that are pending, or committed and not yet finished in all groups; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.Transactions) }),
		metric(gauge, leads, "lockd_ending_leases", "Ended leases whose end other groups have not acknowledged yet; reported by the node that leads their home group only.", func(s *GroupSample) float64 { return float64(s.State.EndedLeases) }),
		metric(gauge, leads, "lockd_intents", "Locks of the group that are reserved for transactions; reported by the node of its leader only.", func(s *GroupSample) float64 { return float64(s.State.Intents) }),
		metric(gauge, leads, "lockd_oldest_intent_seconds", "Time since the leader learned of the oldest intent of a transaction of another group, 0 if there is none; reported by its node only.", func(s *GroupSample) float64 { return s.State.OldestIntent.Seconds() }),
		metric(counter, nil, "lockd_transaction_status_queries_total", "Queries to other groups for the status of a transaction, while this node led.", func(s *GroupSample) float64 { return float64(s.State.StatusQueries) }),
		decided("committed", func(s *DataGroupSample) uint64 { return s.CommitCount }),
		decided("aborted", func(s *DataGroupSample) uint64 { return s.AbortCount }),
		decided("restarted", func(s *DataGroupSample) uint64 { return s.RestartCount }),
	}
}

// PeerSample describes the link to another node at scrape time.
type PeerSample struct {
	Node      string // name of the node, or its raft id while the name is unknown
	Connected bool
	// SentMessages and DroppedMessages count raft messages since the process started.
	SentMessages, DroppedMessages uint64
}

// PeerSource returns a sample of each other node. It is called at each scrape and must
// not block. The caller may keep the slice.
type PeerSource func() []PeerSample

// AddPeerMetrics adds the metrics of peers. Call it once.
func (m *Metrics) AddPeerMetrics(source PeerSource) {
	metric := func(kind prometheus.ValueType, name, help string, value func(*PeerSample) float64) sampledMetric[PeerSample] {
		return sampledMetric[PeerSample]{desc: prometheus.NewDesc(name, help, []string{"peer"}, nil), kind: kind, value: value}
	}
	m.registerer.MustRegister(&sampledCollector[PeerSample]{
		source:     source,
		labelValue: func(s *PeerSample) string { return s.Node },
		metrics: []sampledMetric[PeerSample]{
			metric(prometheus.GaugeValue, "lockd_peer_connected", "1 while there is a link to the node.", func(s *PeerSample) float64 { return boolToFloat(s.Connected) }),
			metric(prometheus.CounterValue, "lockd_peer_sent_messages_total", "Raft messages given to the link to the node.", func(s *PeerSample) float64 { return float64(s.SentMessages) }),
			metric(prometheus.CounterValue, "lockd_peer_dropped_messages_total", "Raft messages dropped because the node could not be reached or did not keep up.", func(s *PeerSample) float64 { return float64(s.DroppedMessages) }),
		},
	})
}
