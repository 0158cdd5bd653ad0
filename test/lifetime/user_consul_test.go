package lifetime

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	consul "github.com/hashicorp/consul/api"
)

const (
	consulKey  = "leader"
	consulLock = "consul/" + consulKey // the same lock for the other clients

	consulTTL       = 10 * time.Second // the shortest that Consul allows
	consulLockDelay = time.Second
)

// consulUser takes consulLock with api.Lock, at the addresses of the route in turn.
func (w *world) consulUser(r route) user {
	var clients []*consul.Client
	for _, addr := range r.addrs {
		c, err := consul.NewClient(&consul.Config{Address: addr})
		if err != nil {
			w.t.Fatal(err)
		}
		clients = append(clients, c)
	}
	var attempts atomic.Int64
	return user{consulKind, r.name, func(ctx context.Context, _ []string) (grant, error) {
		options := consul.LockOptions{Key: consulKey, SessionName: "consul/" + r.name}
		return takeConsulLock(ctx, clients[int(attempts.Add(1))%len(clients)], options)
	}}
}

func takeConsulLock(ctx context.Context, c *consul.Client, options consul.LockOptions) (grant, error) {
	value := rand.Text()
	options.Value, options.SessionTTL, options.LockDelay = []byte(value), consulTTL.String(), consulLockDelay
	l, err := c.LockOpts(&options)
	if err != nil {
		return grant{}, err
	}
	waiting, cancel := context.WithTimeout(ctx, lockWait)
	defer cancel()
	lost, err := l.Lock(waiting.Done())
	if err != nil {
		return grant{}, err
	}
	if lost == nil {
		return grant{}, waiting.Err()
	}
	// api.Lock does not return the token, so its users read it from the key.
	pair, _, err := c.KV().Get(options.Key, (&consul.QueryOptions{RequireConsistent: true}).WithContext(ctx))
	if err != nil {
		return grant{}, errors.Join(fmt.Errorf("read the token: %w", err), l.Unlock())
	}
	if pair == nil || string(pair.Value) != value {
		return grant{}, errors.Join(errors.New("lost before the token was read"), l.Unlock())
	}
	isHeld := func() bool {
		select {
		case <-lost:
			return false
		default:
			return true
		}
	}
	return grant{[]uint64{pair.LockIndex}, isHeld, l.Unlock}, nil
}
