package main

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"lockd/api"
	"lockd/httpapi"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
)

// answering is a Service with a fixed result of ExecuteCommand.
type answering struct {
	httpapi.Service
	err error
}

func (a answering) ExecuteCommand(context.Context, *leasepb.Command) (*leasepb.Result, error) {
	return &leasepb.Result{WaitedMs: 1500}, a.err
}

func TestAcquiresAreCountedByOutcome(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	m := metrics.New(reg)
	gone, leave := context.WithCancel(t.Context())
	leave()
	acquire := func() *leasepb.Command {
		return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{Locks: []*leasepb.LockRequest{{Namespace: "jobs"}}}}}
	}
	withdrawal := acquire()
	lease.MakeWithdrawal(withdrawal.GetAcquire())
	for _, tt := range []struct {
		ctx context.Context
		cmd *leasepb.Command
		err error
	}{
		{t.Context(), acquire(), nil},
		{t.Context(), acquire(), &lease.LockHeldError{}},
		{gone, acquire(), context.Canceled},
		{t.Context(), acquire(), lease.ErrWithdrawn},
		{t.Context(), acquire(), &lease.SupersededError{}},
		{t.Context(), withdrawal, lease.ErrWithdrawn},
		{t.Context(), withdrawal, api.ErrOutcomeUnknown},
		{t.Context(), acquire(), lease.ErrModeConflict},
		{t.Context(), acquire(), &api.UnavailableError{}},
		{t.Context(), acquire(), lease.ErrUnavailable},
		{t.Context(), acquire(), api.ErrOutcomeUnknown},
		{t.Context(), &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{}}}, nil},
		{t.Context(), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{}}}, lease.ErrGroupFull},
		{t.Context(), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{}}}, lease.ErrTooManyLeases},
	} {
		service := meteredService{Service: answering{err: tt.err}, metrics: m}
		if _, err := service.ExecuteCommand(tt.ctx, tt.cmd); !errors.Is(err, tt.err) {
			t.Errorf("err = %v, want %v", err, tt.err)
		}
	}
	want := `
# HELP lockd_acquires_total Acquire requests served by this node, by outcome: granted, held (by others), cancelled, refused (for any other reason), unavailable (not done) or unknown. A multi-lock counts once, in the namespace of its first lock.
# TYPE lockd_acquires_total counter
lockd_acquires_total{namespace="",outcome="cancelled"} 3
lockd_acquires_total{namespace="",outcome="granted"} 1
lockd_acquires_total{namespace="",outcome="held"} 1
lockd_acquires_total{namespace="",outcome="refused"} 1
lockd_acquires_total{namespace="",outcome="unavailable"} 2
lockd_acquires_total{namespace="",outcome="unknown"} 1
# HELP lockd_quota_refusals_total Requests that this node refused because they exceeded a quota.
# TYPE lockd_quota_refusals_total counter
lockd_quota_refusals_total{quota="caller_leases"} 1
lockd_quota_refusals_total{quota="caller_rate"} 0
lockd_quota_refusals_total{quota="caller_waits"} 0
lockd_quota_refusals_total{quota="fixed"} 0
lockd_quota_refusals_total{quota="group_bytes"} 1
# HELP lockd_withdrawals_total Withdrawals of acquires that this node has confirmed. They do not count as acquires.
# TYPE lockd_withdrawals_total counter
lockd_withdrawals_total 1
`
	names := []string{"lockd_acquires_total", "lockd_quota_refusals_total", "lockd_withdrawals_total"}
	if err := testutil.GatherAndCompare(reg, strings.NewReader(want), names...); err != nil {
		t.Error(err)
	}
}
