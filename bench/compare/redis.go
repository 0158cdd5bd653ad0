package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"lockd/internal/testing/proc"
)

const (
	redisTTL = 30 * time.Second
	// redisFlushDelay lets concurrent commands share a TLS record; a lone command is not delayed. Without it, the
	// pipeline degrades to about one command for each fsync over TLS, and Redis is 40 times slower. The delay must be
	// longer than an fsync.
	redisFlushDelay = 400 * time.Microsecond
)

var (
	// multilockScript sets all keys to a secret if none of them exists. Like SET NX, it responds with nil otherwise.
	multilockScript = rueidis.NewLuaScript(`
		if redis.call("exists", unpack(KEYS)) > 0 then return false end
		for _, key in ipairs(KEYS) do redis.call("set", key, ARGV[1], "px", ARGV[2]) end
		return 1`)
	// unlockScript deletes the keys if all still have the secret, and returns how many it has deleted.
	unlockScript = rueidis.NewLuaScript(`
		for _, key in ipairs(KEYS) do
			if redis.call("get", key) ~= ARGV[1] then return 0 end
		end
		return redis.call("del", unpack(KEYS))`)
)

// startRedis starts one node without replicas, which syncs each write before it responds.
func startRedis(h *harness, o options) measuredServer {
	addr, dir := proc.FreeAddress(h), h.TempDir()
	s := measuredServer{name: redisName, addrs: []string{addr}, ca: o.ca}
	host, port, err := net.SplitHostPort(addr)
	h.check(err)
	cmd := exec.Command(o.redis, "--bind", host, "--dir", dir, "--appendonly", "yes", "--appendfsync", "always",
		"--save", "", "--auto-aof-rewrite-percentage", "0") // a rewrite could run into another server's round
	if s.ca == nil {
		cmd.Args = append(cmd.Args, "--port", port)
	} else {
		files := s.ca.issue(h, dir, "redis")
		s.secret = rand.Text()
		cmd.Args = append(cmd.Args, "--port", "0", "--tls-port", port, "--tls-cert-file", files.certificate,
			"--tls-key-file", files.key, "--tls-auth-clients", "no", "--requirepass", s.secret)
	}
	s.processIDs = []int{h.start(cmd)}
	proc.Eventually(h, proc.Patience, "Redis listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return s
}

// redisClient has one connection. It pipelines concurrent commands, and runs a lone one on the caller's goroutine.
type redisClient struct{ client rueidis.Client }

func newRedisClient(s measuredServer) (redisClient, error) {
	c, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: s.addrs, TLSConfig: s.ca.clientConfig(), Password: s.secret,
		ForceSingleClient: true, DisableCache: true, PipelineMultiplex: -1, MaxFlushDelay: redisFlushDelay,
	})
	return redisClient{c}, err
}

// newLocker returns a locker that retries until the keys are free, because Redis has no queue for waiters.
func (c redisClient) newLocker(context.Context) (locker, error) {
	owner, count := rand.Text(), 0
	return func(ctx context.Context, names []string) (grant, error) {
		count++
		secret := owner + strconv.Itoa(count)
		for ctx.Err() == nil {
			if err := c.setKeys(names, secret); !rueidis.IsRedisNil(err) {
				return grant{release: func() error { return c.deleteKeys(names, secret) }}, err
			}
		}
		return grant{}, ctx.Err()
	}, nil
}

// setKeys and deleteKeys take no context, because rueidis is faster without one. It has its own timeout.
func (c redisClient) setKeys(names []string, secret string) error {
	ctx := context.Background()
	if len(names) == 1 {
		return c.client.Do(ctx, c.client.B().Set().Key(names[0]).Value(secret).Nx().Px(redisTTL).Build()).Error()
	}
	return multilockScript.Exec(ctx, c.client, names, []string{secret, fmt.Sprint(redisTTL.Milliseconds())}).Error()
}

func (c redisClient) deleteKeys(names []string, secret string) error {
	deleted, err := unlockScript.Exec(context.Background(), c.client, names, []string{secret}).AsInt64()
	if err == nil && int(deleted) != len(names) {
		return fmt.Errorf("the keys %v were lost", names)
	}
	return err
}

func (c redisClient) Close() error {
	c.client.Close()
	return nil
}
