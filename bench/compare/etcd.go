package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

const (
	// clientsPerConnection is where etcd answered most requests, of 4, 16, 64 and 256.
	clientsPerConnection = 64
	keysPerClient        = 1000
)

// startEtcd starts three nodes of etcd. Nothing is compacted while it is measured, so its
// database may grow beyond the default quota.
func startEtcd(h *harness, binary string, nodes int) measuredServer {
	s := measuredServer{name: etcdName}
	var peers, members []string
	for i := range nodes {
		s.addrs, peers = append(s.addrs, proc.FreeAddress(h)), append(peers, proc.FreeAddress(h))
		members = append(members, fmt.Sprintf("e%d=http://%s", i, peers[i]))
	}
	for i := range nodes {
		cmd := exec.Command(binary, "--name", fmt.Sprint("e", i), "--data-dir", h.TempDir(), "--log-level", "error",
			"--listen-client-urls", "http://"+s.addrs[i], "--advertise-client-urls", "http://"+s.addrs[i],
			"--listen-peer-urls", "http://"+peers[i], "--initial-advertise-peer-urls", "http://"+peers[i],
			"--initial-cluster", strings.Join(members, ","), "--quota-backend-bytes", strconv.Itoa(8<<30))
		h.check(cmd.Start())
		h.Cleanup(func() {
			cmd.Process.Kill()
			cmd.Wait()
		})
		s.processIDs = append(s.processIDs, cmd.Process.Pid)
	}
	awaitEtcdLeader(h, s.addrs)
	return s
}

func dialEtcd(h *harness, addr string) *grpc.ClientConn {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	h.check(err)
	return conn
}

// awaitEtcdLeader returns the address of the leader, which answers fastest.
func awaitEtcdLeader(h *harness, addrs []string) (leader string) {
	isLeader := func(addr string) bool {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		conn := dialEtcd(h, addr)
		defer conn.Close()
		status, err := etcdserverpb.NewMaintenanceClient(conn).Status(ctx, &etcdserverpb.StatusRequest{})
		leader = addr
		return err == nil && status.Leader == status.Header.MemberId
	}
	proc.Eventually(h, 20*time.Second, "etcd has a leader", func() bool { return slices.ContainsFunc(addrs, isLeader) })
	return leader
}

// measureEtcd measures pairs of two requests: a transaction that creates a key under a living
// lease if there is none, and the deletion of the key.
func measureEtcd(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []*load.Report {
	leader := awaitEtcdLeader(h, s.addrs)
	var conn *grpc.ClientConn
	var clients []func(context.Context) error
	for i := range m.clients {
		if i%clientsPerConnection == 0 {
			conn = dialEtcd(h, leader)
			defer conn.Close()
		}
		ttl := o.warmup + o.duration + time.Minute
		lease, err := etcdserverpb.NewLeaseClient(conn).LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{TTL: int64(ttl.Seconds())})
		h.check(err)
		clients = append(clients, etcdPairs(etcdserverpb.NewKVClient(conn), i, lease.ID))
	}
	report, err := load.MeasurePairs(ctx, load.Config{Addrs: []string{leader}, Warmup: o.warmup, Duration: o.duration, ServerPIDs: s.processIDs}, clients)
	h.check(err)
	return []*load.Report{report}
}

// etcdPairs returns the function that a client repeats. It uses one key after the other.
func etcdPairs(kv etcdserverpb.KVClient, client int, lease int64) func(context.Context) error {
	next := 0
	return func(ctx context.Context) error {
		next = (next + 1) % keysPerClient
		key := fmt.Appendf(nil, "bench-%d/n%d", client, next)
		taken, err := kv.Txn(ctx, &etcdserverpb.TxnRequest{
			Compare: []*etcdserverpb.Compare{{Key: key, Target: etcdserverpb.Compare_CREATE, TargetUnion: &etcdserverpb.Compare_CreateRevision{}}},
			Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: &etcdserverpb.PutRequest{Key: key, Lease: lease}}}},
		})
		if err != nil {
			return err
		}
		if !taken.Succeeded {
			return fmt.Errorf("the key %s exists", key)
		}
		_, err = kv.DeleteRange(ctx, &etcdserverpb.DeleteRangeRequest{Key: key})
		return err
	}
}
