package clientcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
)

const historyHelp = `Show who held a lock and how their work ended, newest first and in local time. NAME is
NAMESPACE/LOCK, or just LOCK for a lock in the namespace "default". The table begins with the
current holders, whereas --output json has only the former ones. The column END can say:

    probably dead      the holder has not renewed for a whole TTL; only its --hold keeps the lock
    succeeded, failed  the holder reported an exit status with its release, as lockd run does
    released           the holder released the lock without reporting an exit status
    expired            the holder did not renew the lock in time
    taken away         somebody used lockd take or lockd leases end; you see who it was if you have
                       the rule "force" for the lock
    no run             the lock was held only to keep others out, as when a job is paused; this
                       does not count as a run of the job, however it ended

A lock keeps up to 32 entries, and the time of its last success. If you miss an entry, the lock may
have been held too briefly: a release within a second of the acquire is not recorded, unless it has
an exit status, a reason or a lock delay.`

const (
	holdHeadings   = "STARTED HELD OWNER TOKEN END"
	unrecordedNote = "a plain release within its first second is not recorded"
	// maxCurrentHolders keeps the holders of a shared lock from burying its history.
	maxCurrentHolders = 10
)

// historyCommand is lockd history: it shows the last holds of a lock.
func historyCommand(f *pflag.FlagSet) cli.RunFunc {
	c := new(call)
	c.BindFlags(f)
	return c.Runnable(func(ctx context.Context) error {
		name, err := client.ParseName(c.Args[0])
		if err != nil {
			return cli.UsageError{Err: err}
		}
		// The holders are read first. Otherwise a hold that ends between the two reads would be in neither.
		var l api.LockState
		if c.Output != "json" {
			if _, err := c.Ask(ctx, client.Request{Lock: name}, &l); err != nil {
				return err
			}
		}
		var history api.LockHistory
		text, err := c.Ask(ctx, client.Request{Lock: name, Path: "/history"}, &history)
		if err != nil {
			return err
		}
		silences := c.readFatalSilences(ctx, shownHolders(&l))
		if err := c.Print(text, func(out io.Writer) { writeHistory(out, &l, silences, &history, time.Now()) }); err != nil {
			return err
		}
		c.warnIfNamespace(ctx, c.Args[0])
		return nil
	})
}

func shownHolders(l *api.LockState) []api.Holder {
	return l.Holders[:min(len(l.Holders), maxCurrentHolders)]
}

// readFatalSilences returns, by lease id, the milliseconds since the last renewal of each holder that has been silent
// for more than its TTL. A minimum hold keeps the lock of such a holder, so a host that has died would look like a job
// that still runs.
func (c *call) readFatalSilences(ctx context.Context, holders []api.Holder) map[string]int64 {
	silences := make(map[string]int64)
	for _, h := range holders {
		if h.IsSilent() {
			silences[h.LeaseID] = *h.HeardMillis
		}
		if h.HasLongLease() || h.TTLMillis > 0 && h.HeardMillis != nil {
			continue
		}
		// The lease has its home in another group, so the holder comes without its TTL or its silence.
		var lease api.LeaseState
		var ttl time.Duration
		err := c.Read(ctx, "/v1/leases/"+url.PathEscape(h.LeaseID), &lease)
		if problem, ok := errors.AsType[*client.Error](err); ok && problem.Status/100 == 4 {
			continue // the lease has just ended, or the caller may read only the lock
		}
		if err == nil {
			ttl, err = time.ParseDuration(lease.TTL)
		}
		if err != nil {
			cmdline.Warnf(c.Stderr, "it is unknown whether the holders are alive: %s", cli.SanitizeText(err.Error()))
			break
		}
		if !api.IsLongTTL(ttl) && lease.HeardMillis != nil && *lease.HeardMillis > ttl.Milliseconds() {
			silences[h.LeaseID] = *lease.HeardMillis
		}
	}
	return silences
}

// readLastHold returns the newest hold of a lock's history with its JSON, or nil if the cluster has recorded none.
func (c *call) readLastHold(ctx context.Context, name api.LockName) (*api.Hold, json.RawMessage, error) {
	var history api.LockHistory
	text, err := c.Ask(ctx, client.Request{Lock: name, Path: "/history"}, &history)
	if err != nil || len(history.Holds) == 0 {
		return nil, nil, err
	}
	var raw struct{ Holds []json.RawMessage }
	if err := json.Unmarshal(text, &raw); err != nil {
		return nil, nil, err
	}
	return &history.Holds[0], raw.Holds[0], nil
}

// writeHistory writes the current holders of a lock and its past holds as one table, and then what the table lacks.
func writeHistory(out io.Writer, l *api.LockState, silences map[string]int64, history *api.LockHistory, now time.Time) {
	var rows [][]string
	for _, holder := range slices.Backward(shownHolders(l)) {
		hasEnded := slices.ContainsFunc(history.Holds, func(h api.Hold) bool { return h.Token == holder.Token })
		if hasEnded {
			continue
		}
		soFar := api.Hold{
			Token: holder.Token, Owner: holder.Owner, AcquiredAt: holder.AcquiredAt, EndedAt: api.Time{Time: now},
		}
		end := "still held"
		if holder.HasLongLease() {
			end += ", with " + longlease.Describe(now, holder.ExpiresInMillis)
		}
		if silence, isFatal := silences[holder.LeaseID]; isFatal {
			end += ", but probably dead: silent for " + cli.FormatMillis(silence)
		}
		rows = append(rows, holdRow(&soFar, end))
	}
	for _, h := range history.Holds {
		rows = append(rows, holdRow(&h, describePastHold(&h)))
	}
	notes := historyNotes(l, history)
	if len(rows) == 0 {
		fmt.Fprintf(out, "%s has no recorded history\n", cli.SanitizeText(l.Namespace+"/"+l.Lock))
	} else {
		cli.WriteTable(out, holdHeadings, rows)
		if len(notes) > 0 {
			fmt.Fprintln(out)
		}
	}
	for _, note := range notes {
		fmt.Fprintln(out, note)
	}
}

func historyNotes(l *api.LockState, history *api.LockHistory) (notes []string) {
	if more := l.HoldersCount - len(shownHolders(l)); more > 0 {
		holders := cli.CountedNoun(uint64(more), "more current holder", "more current holders")
		notes = append(notes, `"lockd status NAME" shows `+holders)
	}
	listsSuccess := slices.ContainsFunc(history.Holds, func(h api.Hold) bool { return h.Succeeded() })
	if !history.LastSuccessAt.IsZero() && !listsSuccess {
		notes = append(notes, "last success: "+formatLocalTime(history.LastSuccessAt))
	}
	// A job reports every run, so the note would only make its reader doubt the table.
	if !slices.ContainsFunc(history.Holds, func(h api.Hold) bool { return h.ExitStatus != nil }) {
		notes = append(notes, unrecordedNote)
	}
	return notes
}

func writeLastHold(out io.Writer, h *api.Hold) {
	heading := "last holder"
	if h.ExitStatus == nil {
		heading += " (" + unrecordedNote + ")"
	}
	fmt.Fprintf(out, "\n%s:\n", heading)
	cli.WriteTable(out, holdHeadings, [][]string{holdRow(h, describePastHold(h))})
}

func describePastHold(h *api.Hold) string {
	if h.NoRun {
		return "no run; " + h.DescribeEnd()
	}
	return h.DescribeEnd()
}

func holdRow(h *api.Hold, end string) []string {
	held := longlease.FormatSpan(h.Duration())
	return []string{formatLocalTime(h.AcquiredAt), held, h.Owner, cli.FormatNumber(h.Token), end}
}

func formatLocalTime(t api.Time) string { return t.Local().Format(time.DateTime) }
