package metrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// scrapeCollector reads its metrics at each scrape.
type scrapeCollector func(out chan<- prometheus.Metric)

// Describe implements prometheus.Collector. It describes no metric, because the samples decide
// which metrics exist. The registry checks them at each scrape.
func (scrapeCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (collect scrapeCollector) Collect(out chan<- prometheus.Metric) { collect(out) }

// sampleWriter sends the metrics of one sample, all with the same labels.
type sampleWriter struct {
	out    chan<- prometheus.Metric
	labels prometheus.Labels
}

func (w sampleWriter) gauge(name, help string, value float64) {
	w.out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, w.labels), prometheus.GaugeValue, value)
}

func (w sampleWriter) counter(name, help string, value uint64) {
	w.out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, w.labels), prometheus.CounterValue, float64(value))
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
	OldestJobWait                               time.Duration // likewise, without the standbys of elections
	LastToken                                   uint64        // counter from which tokens are assigned

	// Transactions and ended leases count in their home group, until all other groups
	// have acknowledged their end. Intents count in the group of the lock.
	Transactions, EndedLeases, Intents int
	OldestIntent                       time.Duration // age of the oldest intent of another home group; 0 if there is none
	// Since the process started:
	CommitCount, AbortCount, RestartCount uint64
	StatusQueries                         uint64
}

// AddGroupMetrics adds the metrics of groups. source returns a sample of each group of this node. It
// is called at each scrape and must not block. Call AddGroupMetrics once.
func (m *Metrics) AddGroupMetrics(source func() []GroupSample) {
	m.registerer.MustRegister(scrapeCollector(func(out chan<- prometheus.Metric) {
		for _, s := range source() {
			s.collect(out)
		}
	}))
}

func (s *GroupSample) collect(out chan<- prometheus.Metric) {
	w := sampleWriter{out, prometheus.Labels{"group": groupLabel(s.Group)}}
	w.gauge("lockd_group_has_leader", "1 if this node knows a leader of the group.", boolToFloat(s.HasLeader))
	w.gauge("lockd_group_leading", "1 if this node leads the group.", boolToFloat(s.IsLeading))
	w.gauge("lockd_group_term", "Current raft term of the group on this node.", float64(s.Term))
	w.gauge("lockd_group_commit_index",
		"Highest log index that this node knows to be committed.", float64(s.CommitIndex))
	w.gauge("lockd_group_applied_index", "Highest log index that this node has applied.", float64(s.AppliedIndex))
	w.gauge("lockd_group_log_bytes", "Size of the group's log since its last snapshot.", float64(s.LogBytes))
	w.gauge("lockd_group_snapshot_bytes", "Size of the group's last snapshot.", float64(s.SnapshotBytes))
	w.counter("lockd_group_proposals_total", "Entries proposed by this node.", s.Proposals)
	w.counter("lockd_group_refused_messages_total",
		"Raft messages rejected as invalid. A correct peer never sends one.", s.RefusedMessages)
	w.counter("lockd_grants_total",
		"Locks granted with a new fencing token while this node led the group.", s.State.GrantCount)
	w.counter("lockd_transaction_status_queries_total",
		"Queries to other groups for a transaction's status while this node led the group.", s.State.StatusQueries)
	for outcome, count := range map[string]uint64{"committed": s.State.CommitCount, "aborted": s.State.AbortCount, "restarted": s.State.RestartCount} {
		decided := sampleWriter{out, prometheus.Labels{"group": groupLabel(s.Group), "outcome": outcome}}
		decided.counter("lockd_transactions_total",
			"Transaction rounds decided while this node led their home group, by outcome: committed, aborted or "+
				"restarted. A restart begins a new round.", count)
	}
	if s.IsLeading {
		s.State.writeGauges(w)
	}
}

func (s *DataGroupSample) writeGauges(w sampleWriter) {
	w.gauge("lockd_held_locks", "Locks held in the group. Leader only.", float64(s.HeldLocks))
	w.gauge("lockd_leases", "Live leases in the group. Leader only.", float64(s.Leases))
	w.gauge("lockd_waiters", "Requests queued for the group's locks. Leader only.", float64(s.Waiters))
	w.gauge("lockd_oldest_wait_seconds",
		"Age of the oldest queued request, or 0. Leader only.", s.OldestWait.Seconds())
	w.gauge("lockd_oldest_job_wait_seconds",
		"Age of the oldest queued request without the metadata election=true, or 0. Leader only.",
		s.OldestJobWait.Seconds())
	w.gauge("lockd_idempotency_keys",
		"Request outcomes that the group remembers for retries. Leader only.", float64(s.IdempotencyKeys))
	w.gauge("lockd_group_state_bytes",
		"Memory used by the group's leases, locks and waiters, limited by --max-group-bytes. Leader only.",
		float64(s.Bytes))
	w.gauge("lockd_fencing_token", "The group's latest fencing token. Leader only.", float64(s.LastToken))
	w.gauge("lockd_transactions_in_flight",
		"Transactions of this home group that are pending, or committed but unfinished. Leader only.",
		float64(s.Transactions))
	w.gauge("lockd_ending_leases",
		"Expired or revoked leases that other groups have yet to acknowledge. Leader only.", float64(s.EndedLeases))
	w.gauge("lockd_intents", "Locks reserved for transactions. Leader only.", float64(s.Intents))
	w.gauge("lockd_oldest_intent_seconds",
		"Time since the leader first saw the oldest reservation for another group's transaction, or 0. Leader only.",
		s.OldestIntent.Seconds())
}

// PeerSample describes the link to another node at scrape time.
type PeerSample struct {
	Node      string // name of the node, or its raft id while the name is unknown
	Connected bool
	// SentMessages and DroppedMessages count raft messages since the process started.
	SentMessages, DroppedMessages uint64
}

// AddPeerMetrics adds the metrics of peers. source returns a sample of each other node. It is called
// at each scrape and must not block. Call AddPeerMetrics once.
func (m *Metrics) AddPeerMetrics(source func() []PeerSample) {
	m.registerer.MustRegister(scrapeCollector(func(out chan<- prometheus.Metric) {
		for _, s := range source() {
			w := sampleWriter{out, prometheus.Labels{"peer": s.Node}}
			w.gauge("lockd_peer_connected", "1 if this node is connected to the peer.", boolToFloat(s.Connected))
			w.counter("lockd_peer_sent_messages_total",
				"Raft messages queued for sending to the peer.", s.SentMessages)
			w.counter("lockd_peer_dropped_messages_total",
				"Raft messages dropped because the peer was unreachable or too slow.", s.DroppedMessages)
		}
	}))
}
