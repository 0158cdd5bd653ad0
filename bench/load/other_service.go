package load

import (
	"context"
	"time"
)

// MeasurePairs measures another service than lockd as Run measures the workload "pair". Each
// client repeats its own function, which acquires a lock and releases it.
func MeasurePairs(ctx context.Context, c Config, clients []func(context.Context) error) (*Report, error) {
	c.Workload, c.ClientCount = "pair", len(clients)
	r := &benchRun{workloadKind: workloadKind{operationNames: pairOperations[:1]}}
	for i, usePair := range clients {
		client := newBenchClient(r, i, c.Addrs)
		client.usePair = usePair
		r.clients = append(r.clients, client)
	}
	report, err := r.measure(ctx, c, "leader")
	if err != nil {
		return nil, err
	}
	report.Client = ""
	return report, nil
}

func (c *benchClient) measurePair(ctx context.Context) error {
	start := time.Now()
	err := c.usePair(ctx)
	if err == nil {
		c.recordOperation(0, start)
	}
	return err
}
