package metrics

import (
	"math"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// addGauge adds a value that is read at scrape time.
func (m *Metrics) addGauge(name, help string, labels prometheus.Labels, value func() float64) {
	m.registerer.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, value))
}

// ProcessInfo identifies this process and its build.
type ProcessInfo struct {
	Name, Version, Revision string
}

// AddNodeMetrics adds the constant metrics of this process, and the epoch of the ring and the
// number of groups, which are read at scrape time. Call it once.
func (m *Metrics) AddNodeMetrics(n ProcessInfo, isInsecure func() bool, epoch func() uint64, groups func() int) {
	one := func() float64 { return 1 }
	m.addGauge("lockd_build_info", "Version, revision and Go version of the node's binary; always 1.", prometheus.Labels{
		"version": n.Version, "revision": n.Revision, "goversion": runtime.Version(),
	}, one)
	m.addGauge("lockd_node_info", "The node's name; always 1.", prometheus.Labels{"node": n.Name}, one)
	m.addGauge("lockd_insecure",
		"1 if the node accepts other machines without encryption or access control (see --secure), "+
			"or if anyone may acquire every lock of a secured cluster (run: lockd access allow anyone), else 0.",
		nil, func() float64 { return boolToFloat(isInsecure()) })
	m.addGauge("lockd_ring_epoch",
		"Version of the hash ring that this node uses for routing.", nil, func() float64 { return float64(epoch()) })
	m.addGauge("lockd_groups",
		"Raft groups known to this node, including the system group.",
		nil, func() float64 { return float64(groups()) })
}

// AddDeadlocks adds the number of known deadlocks, which is read at scrape time. Call it once.
func (m *Metrics) AddDeadlocks(count func() int) {
	m.addGauge("lockd_deadlocks",
		"Cycles of leases that wait for each other. 0 except on the leader of the system group.",
		nil, func() float64 { return float64(count()) })
}

// AddStoreMetrics adds the free space for the node's data, and the time of the last backup, both
// read at scrape time. Their value is NaN if a function returns an error. The zero time means
// that there was no backup. Call it once.
func (m *Metrics) AddStoreMetrics(freeBytes func() (uint64, error), lastBackup func() (time.Time, error)) {
	m.addGauge("lockd_store_free_bytes", "Free space on the file system of the data directory.", nil, func() float64 {
		free, err := freeBytes()
		if err != nil {
			return math.NaN()
		}
		return float64(free)
	})
	m.addGauge("lockd_last_backup_timestamp_seconds", "Unix time of the last complete backup that this node has served, 0 if there was none.", nil, func() float64 {
		at, err := lastBackup()
		switch {
		case err != nil:
			return math.NaN()
		case at.IsZero():
			return 0
		}
		return unixSeconds(at)
	})
}

// AddDiskStall adds the age of the oldest unfinished disk operation, which is read at scrape time. Call it once.
func (m *Metrics) AddDiskStall(stallTime func() time.Duration) {
	m.addGauge("lockd_disk_stall_seconds", "Age of the oldest unfinished disk operation, in steps of 0.5 s.",
		nil, func() float64 { return stallTime().Seconds() })
}

// AddDataLoss adds whether the node has lost its files, which is read at scrape time. Call it once.
func (m *Metrics) AddDataLoss(hasLostData func() bool) {
	m.addGauge("lockd_data_lost", "1 if files of the running node's data directory were deleted or replaced, else 0.",
		nil, func() float64 { return boolToFloat(hasLostData()) })
}

// AddClockOffset adds how far the node's clock is ahead of the majority's, which is read at scrape time. There is no
// series while ok is false. Call it once.
func (m *Metrics) AddClockOffset(read func() (offset time.Duration, ok bool)) {
	m.registerer.MustRegister(scrapeCollector(func(out chan<- prometheus.Metric) {
		if offset, ok := read(); ok {
			sampleWriter{out, nil}.gauge("lockd_clock_offset_seconds",
				"How far the node's time of day is ahead of the majority's. "+
					"Absent without a majority of the nodes whose clocks agree within 30 s.", offset.Seconds())
		}
	}))
}

// AddCertificate adds the time at which a certificate expires, which is read at scrape time.
// use says for which connections the certificate is. Call it once for each use.
func (m *Metrics) AddCertificate(use string, expiresAt func() time.Time) {
	m.addGauge("lockd_tls_certificate_expires_seconds",
		"Unix time at which a certificate expires, by use: rest (for clients), peer (for other nodes) or ca.",
		prometheus.Labels{"use": use}, func() float64 { return unixSeconds(expiresAt()) })
}

// AddAccessTokens adds the time from which the first caller has no valid token any more, which
// is read at scrape time. The zero time means that no token counts. Call it once.
func (m *Metrics) AddAccessTokens(firstExpiry func() time.Time) {
	m.addGauge("lockd_access_token_expires_seconds",
		"Earliest Unix time at which a caller's last access token expires; +Inf without valid tokens, "+
			"or if there is only an unused admin.token.", nil, func() float64 {
			if first := firstExpiry(); !first.IsZero() {
				return unixSeconds(first)
			}
			return math.Inf(1)
		})
}

// AddAccessFile adds the state of the node's access file, which is read at scrape time. Call it once.
func (m *Metrics) AddAccessFile(read func() (digest uint64, isInvalid bool)) {
	m.addGauge("lockd_access_file_invalid",
		"1 if the node cannot use its access file, and follows an earlier version, else 0.", nil, func() float64 {
			_, isInvalid := read()
			return boolToFloat(isInvalid)
		})
	m.addGauge("lockd_access_file_digest",
		"A number that is the same on nodes that follow the same access file and secrets; 0 without a file.", nil,
		func() float64 {
			digest, _ := read()
			return float64(digest)
		})
}

func unixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }
