package clientcmd

import "time"

// lossCause tells why a lock ends from the course of its remaining time. The cluster cannot say: it knows an expired
// lease no more than one that an operator has ended. But no lease expires before its holder's deadline (S3),
// unless the holder's clocks stand still, as those of a paused virtual machine do.
//
// It compares wall clock times, which continue while the machine sleeps. They only choose a message.
type lossCause struct {
	deadline time.Time // as of the last observation with time left
	lostAt   time.Time // the first observation without
}

func (c *lossCause) observe(now time.Time, remaining time.Duration) {
	switch now = now.Round(0); {
	case remaining > 0:
		c.deadline = now.Add(remaining)
	case c.lostAt.IsZero():
		c.lostAt = now
	}
}

func (c *lossCause) String() string {
	switch {
	case c.lostAt.IsZero():
		return "the lock could not be renewed"
	case c.lostAt.Before(c.deadline):
		return "the lock expired while this machine was paused, was taken away, or released by another process"
	}
	return "the lock has expired, probably because this process or its machine was paused"
}
