package clientcmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
)

// renewalInterval is how much of the default TTL a living holder uses up. A lock-delay that exceeds the rest of a lease
// by less is not worth a warning.
const renewalInterval = client.DefaultTTL / 3

// longClosure is the lock-delay above which the command says how to end it. A freeze of a day causes one of a day.
const longClosure = time.Hour

// takeCall is a call of lockd take.
type takeCall struct {
	call
	lock   api.LockName
	reason string
	now    bool
	token  uint64
	pause  *api.Closure // after a restore, or nil
}

// takeCommand is lockd take: it takes a lock away from its holders. Others get the lock
// when these must have stopped.
func takeCommand(f *pflag.FlagSet) cli.RunFunc {
	c := new(takeCall)
	f.StringVar(&c.reason, "reason", "", "`text` for the audit log and the lock's events (required)")
	f.BoolVar(&c.now, "now", false, "free the lock immediately, even though its holder may still be working")
	f.Uint64Var(&c.token, "token", 0, "take the lock only from the holder with this fencing `token`")
	cli.RefuseZero(f, "token", "no holder has that token; leave the flag out to take the lock from all holders")
	cmdline.RecordUses(f, "token")
	c.BindFlags(f)
	return c.Runnable(c.takeLock)
}

func (c *takeCall) takeLock(ctx context.Context) error {
	if c.reason == "" {
		return cli.Usagef(`--reason is required, because this takes the lock away from its holders; ` +
			`to get a lock, use "lockd run" or "lockd acquire"`)
	}
	name, err := client.ParseName(c.Args[0])
	if err != nil {
		return cli.UsageError{Err: err}
	}
	cmdline.WarnRepeated(c.Stderr, c.Flags, "token")
	c.lock, c.pause = name, c.readRestorePause(ctx)
	var l api.LockState
	if _, err := c.Ask(ctx, client.Request{Lock: name}, &l); err != nil {
		return err
	}
	if _, err := c.readRemainingHolders(ctx, &l); err != nil {
		return err
	}
	isClosed := l.ClosedForMillis > 0
	if isClosed && c.now && c.token == 0 {
		return c.openLock(ctx, l.Holders)
	}
	taken := 0
	var lastEnd, lastOpening time.Duration // of the leases if nobody renews them, and of the lock-delays
	isEndUnknown := false
	for _, h := range l.Holders {
		if c.token != 0 && h.Token != c.token {
			continue
		}
		lockDelay, left, err := c.takeFrom(ctx, &h)
		if err != nil {
			return err
		}
		if taken == 0 && !isClosed { // a lock shows only its oldest lock-delay
			if applied := c.appliedLockDelay(ctx, name, lockDelay); applied != lockDelay {
				lockDelay, left = applied, 0 // the lease has been renewed
			}
		}
		taken++
		isEndUnknown = isEndUnknown || left <= 0
		lastEnd, lastOpening = max(lastEnd, left), max(lastOpening, lockDelay)
		if err := c.printTaken(&h, lockDelay); err != nil {
			return err
		}
	}
	if !isEndUnknown && lastOpening-lastEnd > renewalInterval {
		cmdline.Warnf(c.Stderr, `without a renewal, the lease would have ended in %s; `+
			`if the lock's holders have stopped, "lockd take --now" opens it`, longlease.FormatSpan(lastEnd))
	} else if lastOpening > longClosure {
		cmdline.Warnf(c.Stderr, `if the lock's holders have stopped, or were only a freeze, "lockd take --now" opens it`)
	}
	switch {
	case taken > 0:
		return nil
	case c.pause != nil && !l.Held:
		return fmt.Errorf("%s has no known holder, but is %s; nothing ends that earlier",
			fullName(name), describePause(c.pause))
	case isClosed && c.token != 0:
		// Even the lock's last token proves nothing: an earlier holder of a shared lock can have a delay too.
		return fmt.Errorf("%s has no such holder, and its lock-delay may protect another one; "+
			"if all its current and former holders have stopped, use --now without --token", fullName(name))
	case isClosed:
		return fmt.Errorf("%s has no holder, but is closed by a lock-delay; --now ends that", fullName(name))
	case c.token == 0:
		return fmt.Errorf("%s is already free", fullName(name))
	}
	return fmt.Errorf(`%s has no such holder; "lockd status NAME" shows its holders`, fullName(name))
}

// openLock ends all lock-delays, which only a forced release without a token does. The same request evicts the
// holders: if they went first, it would evict the waiters that have replaced them.
func (c *takeCall) openLock(ctx context.Context, holders []api.Holder) error {
	if err := c.forceRelease(ctx, 0, 0); err != nil {
		return err
	}
	if len(holders) == 0 {
		text := "the lock is free now"
		if c.pause != nil {
			text = "the lock-delay is over, but the lock is " + describePause(c.pause)
		}
		return c.Print(takenLock{LockDelay: "0s"}, func(out io.Writer) { fmt.Fprintln(out, text) })
	}
	for _, h := range holders {
		if err := c.printTaken(&h, 0); err != nil {
			return err
		}
	}
	return nil
}

func (c *takeCall) printTaken(h *api.Holder, lockDelay time.Duration) error {
	taken := takenLock{LeaseID: h.LeaseID, Owner: h.Owner, Token: h.Token, LockDelay: lockDelay.String()}
	return c.Print(taken, func(out io.Writer) {
		fmt.Fprintf(out, "taken from %s; %s\n", describeHolder(h), c.describeOpening(lockDelay))
	})
}

func describeHolder(h *api.Holder) string {
	owner := cli.SanitizeText(h.Owner)
	if strings.TrimSpace(owner) == "" {
		return "the holder with token " + cli.FormatNumber(h.Token)
	}
	return strconv.Quote(owner)
}

// takenLock is the output for each holder that has lost the lock. It names no holder if the
// lock was closed, and is open now.
type takenLock struct {
	LeaseID   string `json:"lease_id,omitzero"`
	Owner     string `json:"owner,omitzero"`
	Token     uint64 `json:"token,omitzero"`
	LockDelay string `json:"lock_delay"` // after which others can have the lock
}

// describeOpening says when others can have the lock.
func (c *takeCall) describeOpening(lockDelay time.Duration) string {
	if c.pause != nil && c.pause.ClosedForMillis > lockDelay.Milliseconds() {
		return "the lock stays " + describePause(c.pause)
	}
	return describeLockDelay(lockDelay)
}

func describeLockDelay(lockDelay time.Duration) string {
	if lockDelay == 0 {
		return "others can have the lock now"
	}
	return fmt.Sprintf("others can have the lock in %s", longlease.FormatSpan(lockDelay))
}

// takeFrom takes the lock from one holder. It returns the lock-delay that it has requested, and the time that the
// holder's lease had left, or 0 if that is unknown.
func (c *takeCall) takeFrom(ctx context.Context, h *api.Holder) (lockDelay, left time.Duration, err error) {
	if !c.now {
		var lease api.LeaseState
		if err := c.Read(ctx, "/v1/leases/"+url.PathEscape(h.LeaseID), &lease); err != nil {
			return 0, 0, err
		}
		if lockDelay, err = lease.SafeLockDelay(); err != nil {
			return 0, 0, err
		}
		left = time.Duration(lease.ExpiresInMillis) * time.Millisecond
	}
	return lockDelay, left, c.forceRelease(ctx, h.Token, lockDelay)
}

// appliedLockDelay returns for how long a forced release has closed a lock. That is longer than expected if the holder
// has raised its TTL since its lease was read (R14).
func (c *call) appliedLockDelay(ctx context.Context, name api.LockName, expected time.Duration) time.Duration {
	if expected == 0 {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	var l api.LockState
	if _, err := c.Ask(ctx, client.Request{Lock: name}, &l); err != nil {
		cmdline.Warnf(c.Stderr, "%s may stay closed for longer, but cannot be read: %v", fullName(name), err)
		return expected
	}
	if closedFor := time.Duration(l.ClosedForMillis) * time.Millisecond; closedFor > expected+time.Second {
		return closedFor.Round(time.Second)
	}
	return expected
}

func (c *takeCall) forceRelease(ctx context.Context, token uint64, lockDelay time.Duration) error {
	body := &api.ForceReleaseRequest{Reason: c.reason, Token: token, LockDelay: lockDelay.String()}
	_, err := c.Ask(ctx, client.Request{
		Method: http.MethodPost, Lock: c.lock, Path: "/force-release", IdempotencyKey: rand.Text(), Body: body,
	}, nil)
	return err
}
