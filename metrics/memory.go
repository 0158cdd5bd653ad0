package metrics

// MemorySample is a node's memory budget and its use by all replicas, in bytes.
type MemorySample struct {
	Budget, Records, Events int64
	Logs                    int64 // the most that the replicas keep of their logs
	IsFull                  bool  // the records have used up their part
}

// AddMemoryMetrics adds the node's memory budget and its use, which are read at scrape time. Call it once.
func (m *Metrics) AddMemoryMetrics(sample func() MemorySample) {
	m.addGauge("lockd_node_budget_bytes", "The node's memory budget, --max-node-bytes.", nil,
		func() float64 { return float64(sample().Budget) })
	m.addGauge("lockd_node_budget_used_bytes",
		"Memory of the records and events of all replicas on the node, and the memory reserved for their logs.", nil,
		func() float64 {
			s := sample()
			return float64(s.Records + s.Events + s.Logs)
		})
	m.addGauge("lockd_node_budget_full",
		"1 while the node's larger groups refuse new leases and locks because of --max-node-bytes, else 0.", nil,
		func() float64 { return boolToFloat(sample().IsFull) })
}
