package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os/exec"
	"strconv"

	"github.com/redis/go-redis/v9"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

// unlockScript deletes a key only for the client that set it.
var unlockScript = redis.NewScript(
	`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) end return 0`)

// startRedis starts one node without replicas, which syncs each write before it responds.
func startRedis(h *harness, binary string) measuredServer {
	addr := proc.FreeAddress(h)
	host, port, err := net.SplitHostPort(addr)
	h.check(err)
	id := h.start(exec.Command(binary, "--bind", host, "--port", port, "--dir", h.TempDir(),
		"--appendonly", "yes", "--appendfsync", "always", "--save", ""))
	proc.Eventually(h, proc.Patience, "Redis listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return measuredServer{name: redisName, addrs: []string{addr}, processIDs: []int{id}}
}

// measureRedis measures pairs of SET NX PX and unlockScript. Each goroutine has a connection.
func measureRedis(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []*load.Report {
	client := redis.NewClient(&redis.Options{Addr: s.addrs[0], PoolSize: m.clients})
	defer client.Close()
	var clients []func(context.Context) error
	for i := range m.clients {
		clients = append(clients, redisPairs(client, i))
	}
	return measureOtherService(ctx, h, o, s, clients)
}

// redisPairs returns the function that a goroutine repeats. It uses one key after the other.
func redisPairs(client *redis.Client, index int) func(context.Context) error {
	owner, count := rand.Text(), 0
	return func(ctx context.Context) error {
		count++
		key, secret := pairKey(index, count), owner+strconv.Itoa(count)
		if err := client.Do(ctx, "set", key, secret, "nx", "px", 30_000).Err(); err != nil {
			return err // redis.Nil if the key exists
		}
		deleted, err := unlockScript.Run(ctx, client, []string{key}, secret).Int()
		if err == nil && deleted != 1 {
			return fmt.Errorf("the key %s was lost", key)
		}
		return err
	}
}
