package lifetime

import (
	"context"

	"lockd/client"
)

// goUser takes locks with the Go client.
func (w *world) goUser(r route) user {
	c := client.New(r.addrs...)
	c.Owner, c.TTL, c.MaxWait = "go/"+r.name, ttl, lockWait
	w.closeAtEnd(c.Close)
	return user{goKind, r.name, func(ctx context.Context, locks []string) (grant, error) {
		var wants []client.Want
		for _, lock := range locks {
			wants = append(wants, client.Exclusive(lock))
		}
		l, err := c.Lock(ctx, wants...)
		if err != nil {
			return grant{}, err
		}
		// A timer cancels the context, and can be late on a loaded machine. Remaining reads the clock.
		isHeld := func() bool { return l.Context().Err() == nil && l.Remaining() > 0 }
		return grant{l.Tokens(), isHeld, l.Unlock}, nil
	}}
}
