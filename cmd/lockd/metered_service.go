package main

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/httpapi"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
)

// meteredService counts the acquires and keepalives that pass through it, by outcome, and the
// commands that exceed a quota. It notes the time of each complete backup.
type meteredService struct {
	httpapi.Service
	metrics    *metrics.Metrics
	lastBackup backupTime
	logger     zerolog.Logger
}

// ExecuteCommand implements httpapi.Service.
func (m meteredService) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	locks := cmd.GetAcquire().GetLocks() // ExecuteCommand takes ownership of cmd
	namespace := ""
	if len(locks) > 0 {
		namespace = locks[0].Namespace
	}
	isWithdrawal := cmd.GetAcquire().GetWithdrawal() != nil
	result, err := m.Service.ExecuteCommand(ctx, cmd)
	if isWithdrawal && errors.Is(err, lease.ErrWithdrawn) {
		m.metrics.CountWithdrawal()
	}
	if len(locks) > 0 && !isWithdrawal {
		m.metrics.CountAcquire(namespace, acquireOutcome(ctx, err))
		if err == nil && lease.IsNewGrant(result) {
			m.metrics.ObserveGrant(namespace, time.Duration(result.GetQueuedMs())*time.Millisecond)
		}
	}
	if errors.Is(err, lease.ErrQuotaExceeded) {
		m.metrics.CountQuotaRefusal(string(guard.QuotaOf(err)))
	}
	return result, err
}

// ExecuteBatch implements httpapi.Service. It counts each operation as the same command would count.
func (m meteredService) ExecuteBatch(ctx context.Context, cmd *leasepb.Command) ([]lease.BatchResult, error) {
	ops := cmd.GetBatch().GetOperations()
	// ExecuteBatch takes ownership of cmd. Releases stay "": their group's leader counts them.
	acquiredIn := make([]string, len(ops))
	for i, op := range ops {
		if !op.IsRelease {
			acquiredIn[i] = op.Namespace
		}
	}
	results, err := m.Service.ExecuteBatch(ctx, cmd)
	if errors.Is(err, lease.ErrNotBatchable) {
		return nil, err
	}
	m.metrics.ObserveBatch(len(acquiredIn))
	for i, namespace := range acquiredIn {
		result := lease.BatchResult{Err: err}
		if err == nil {
			result = results[i]
		}
		// On the other routes, a node's refusal never reaches the Service. What is not batchable counts there.
		isRefusedByNode := result.Outcome.GetNodeRefusal() != leasepb.NodeRefusal_NODE_REFUSAL_NONE
		if isRefusedByNode || errors.Is(result.Err, lease.ErrNotBatchable) {
			continue
		}
		if namespace != "" {
			m.metrics.CountAcquire(namespace, acquireOutcome(ctx, result.Err))
			if result.Err == nil && !result.Outcome.GetRepeated() {
				m.metrics.ObserveGrant(namespace, 0) // a batch never waits
			}
		}
		if errors.Is(result.Err, lease.ErrQuotaExceeded) {
			m.metrics.CountQuotaRefusal(string(guard.QuotaOf(result.Err)))
		}
	}
	return results, err
}

func acquireOutcome(ctx context.Context, err error) metrics.AcquireOutcome {
	switch {
	case err == nil:
		return metrics.AcquireGranted
	case ctx.Err() != nil, errors.Is(err, lease.ErrWithdrawn), errors.As(err, new(*lease.SupersededError)):
		return metrics.AcquireCancelled
	case errors.As(err, new(*lease.LockHeldError)):
		return metrics.AcquireHeld
	case errors.As(err, new(*api.UnavailableError)), errors.Is(err, lease.ErrUnavailable), errors.Is(err, lease.ErrReserved):
		return metrics.AcquireUnavailable
	case errors.Is(err, api.ErrOutcomeUnknown):
		return metrics.AcquireUnknown
	default:
		return metrics.AcquireRefused
	}
}

// Keepalive implements httpapi.Service.
func (m meteredService) Keepalive(ctx context.Context, ids []lease.ID) []lease.KeepaliveResult {
	renewals := m.Service.Keepalive(ctx, ids)
	for i := range renewals {
		m.metrics.CountKeepalive(keepaliveOutcome(renewals[i].Err))
	}
	return renewals
}

// KeepaliveLocks implements httpapi.Service.
func (m meteredService) KeepaliveLocks(
	ctx context.Context, id lease.ID, checks []*lease.LockCheck,
) lease.KeepaliveResult {
	renewed := m.Service.KeepaliveLocks(ctx, id, checks)
	m.metrics.CountKeepalive(keepaliveOutcome(renewed.Err))
	return renewed
}

// KeepaliveInBackground implements httpapi.Service.
func (m meteredService) KeepaliveInBackground(ctx context.Context, id lease.ID) lease.KeepaliveResult {
	renewed := m.Service.KeepaliveInBackground(ctx, id)
	m.metrics.CountKeepalive(keepaliveOutcome(renewed.Err))
	return renewed
}

func keepaliveOutcome(err error) metrics.KeepaliveOutcome {
	switch {
	case err == nil:
		return metrics.KeepaliveRenewed
	case errors.Is(err, lease.ErrLeaseNotFound):
		return metrics.KeepaliveNotFound
	case errors.Is(err, api.ErrOutcomeUnknown):
		return metrics.KeepaliveUnknown
	default:
		return metrics.KeepaliveUnavailable
	}
}

// StartBackup implements httpapi.Service.
func (m meteredService) StartBackup(ctx context.Context) (func(io.Writer) error, error) {
	write, err := m.Service.StartBackup(ctx)
	if err != nil {
		return nil, err
	}
	return func(to io.Writer) error {
		if err := write(to); err != nil {
			return err
		}
		if err := m.lastBackup.setToNow(); err != nil {
			m.logger.Warn().Err(err).Msg("the backup is complete, but the metric with its time does not show it")
		}
		return nil
	}, nil
}

// observeHoldEnd returns the function that counts the locks which lose a holder.
func observeHoldEnd(m *metrics.Metrics) func(namespace string, how leasepb.EventType, held time.Duration) {
	return func(namespace string, how leasepb.EventType, held time.Duration) {
		reason := metrics.ReleasedByClient
		switch how {
		case leasepb.EventType_EVENT_EXPIRED:
			reason = metrics.ReleasedByExpiry
		case leasepb.EventType_EVENT_FORCED:
			reason = metrics.ReleasedByForce
		}
		m.ObserveRelease(namespace, reason, held)
	}
}

// backupTime is the time of the last complete backup that a node has served. It is the
// modification time of an empty file in the data directory, so that it outlives the process.
type backupTime struct{ file string }

func (c Config) lastBackup() backupTime { return backupTime{filepath.Join(c.DataDir, "last-backup")} }

func (b backupTime) setToNow() error { return os.WriteFile(b.file, nil, 0o600) }

// read returns the zero time if there was no backup.
func (b backupTime) read() (time.Time, error) {
	info, err := os.Stat(b.file)
	if errors.Is(err, fs.ErrNotExist) {
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}
