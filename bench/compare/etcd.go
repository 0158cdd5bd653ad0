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
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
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
		s.processIDs = append(s.processIDs, h.start(cmd))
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

// measureEtcd measures pairs of two requests: a transaction that creates a key under a live lease if there is none, and
// the deletion of the key. All goroutines share one connection to the leader, which is where etcd is fastest.
func measureEtcd(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []*load.Report {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{awaitEtcdLeader(h, s.addrs)}})
	h.check(err)
	defer client.Close()
	// One lease that needs no renewal costs etcd the least.
	lease, err := client.Grant(ctx, int64((o.warmup + o.duration + time.Minute).Seconds()))
	h.check(err)
	var clients []func(context.Context) error
	for i := range m.clients {
		clients = append(clients, etcdPairs(client, i, lease.ID))
	}
	return measureOtherService(ctx, h, o, s, clients)
}

// etcdPairs returns the function that a goroutine repeats. It uses one key after the other.
func etcdPairs(kv clientv3.KV, index int, lease clientv3.LeaseID) func(context.Context) error {
	count := 0
	return func(ctx context.Context) error {
		count++
		key := pairKey(index, count)
		isAbsent := clientv3.Compare(clientv3.CreateRevision(key), "=", 0)
		taken, err := kv.Txn(ctx).If(isAbsent).Then(clientv3.OpPut(key, "", clientv3.WithLease(lease))).Commit()
		if err != nil {
			return err
		}
		if !taken.Succeeded {
			return fmt.Errorf("the key %s exists", key)
		}
		_, err = kv.Delete(ctx, key)
		return err
	}
}
