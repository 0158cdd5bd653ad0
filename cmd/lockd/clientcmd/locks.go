package clientcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/clustercmd"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
)

// locksCommand is lockd locks: it shows the locks of one namespace, or of all.
func locksCommand(f *pflag.FlagSet) cli.RunFunc {
	c := new(call)
	onlyWaiting := f.Bool("waiting", false, "list only locks that have waiters")
	c.BindFlags(f)
	return c.Runnable(func(ctx context.Context) error {
		namespace, prefix, _ := strings.Cut(c.Flags.Arg(0), "/")
		namespaces := []string{namespace}
		if namespace == "" {
			if len(c.Args) > 0 && prefix == "" {
				cmdline.Warnf(c.Stderr, "the namespace is empty, so all namespaces are listed")
			}
			all, err := c.readPages(ctx, "/v1/namespaces", url.Values{})
			if err != nil {
				return err
			}
			namespaces = all.Namespaces
		}
		locks, err := c.readLocks(ctx, namespaces, prefix)
		if err != nil {
			return err
		}
		if len(locks) == 0 {
			defer c.pointToDefaultNamespace(ctx, "lockd locks", c.hasLock)
		}
		if *onlyWaiting {
			locks = slices.DeleteFunc(locks, func(l api.LockState) bool { return l.QueueLength == 0 })
		}
		for i := range locks {
			if _, err := c.readRemainingHolders(ctx, &locks[i]); err != nil {
				return err
			}
		}
		return c.Print(locks, func(out io.Writer) {
			pause := c.readRestorePause(ctx)
			writeRestorePause(out, pause)
			if len(locks) == 0 {
				fmt.Fprintln(out, noLocksText(namespace, prefix, *onlyWaiting))
				return
			}
			writeLocks(out, locks, pause)
		})
	})
}

// maxOpenLists is how many namespaces are read at the same time. One after another, each would cost a round trip.
const maxOpenLists = 16

// readLocks returns the locks with a prefix, in the order of their namespaces.
func (c *call) readLocks(ctx context.Context, namespaces []string, prefix string) ([]api.LockState, error) {
	found := make([][]api.LockState, len(namespaces))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(maxOpenLists)
	for i, namespace := range namespaces {
		reads.Go(func() error {
			path := "/v1/namespaces/" + url.PathEscape(namespace) + "/locks"
			page, err := c.readPages(ctx, path, url.Values{"prefix": {prefix}})
			found[i] = page.Locks
			return err
		})
	}
	err := reads.Wait()
	return append([]api.LockState{}, slices.Concat(found...)...), err
}

// noLocksText says what was searched. Other commands take a single word for a lock, so "no locks" alone would suggest
// that this lock is free.
func noLocksText(namespace, prefix string, onlyWaiting bool) string {
	text := "no locks"
	if onlyWaiting {
		text += " with waiters"
	}
	if namespace != "" {
		text += fmt.Sprintf(" in the namespace %q", namespace)
	}
	if prefix != "" {
		text += fmt.Sprintf(" begin with %q", prefix)
	} else if namespace != "" {
		text += `; "lockd status NAME" shows a single lock`
	}
	return text
}

// readPages reads all pages of a list, and returns them as one.
func (c *call) readPages(ctx context.Context, path string, query url.Values) (all api.ListPage, err error) {
	query.Set("limit", strconv.Itoa(api.MaxPageItems))
	for {
		var page api.ListPage
		if err := c.Read(ctx, path+"?"+query.Encode(), &page); err != nil {
			return all, err
		}
		all.Namespaces, all.Locks = append(all.Namespaces, page.Namespaces...), append(all.Locks, page.Locks...)
		if page.Next == "" {
			return all, nil
		}
		query.Set("after", page.Next)
	}
}

// readRemainingHolders adds the later pages of a lock's holders to the first one, and returns the JSON of
// these pages.
func (c *call) readRemainingHolders(ctx context.Context, l *api.LockState) (pages []json.RawMessage, err error) {
	for l.HoldersNext != 0 {
		var page api.LockState
		next := client.Request{Lock: l.LockName, Path: "?holders_after=" + strconv.FormatUint(l.HoldersNext, 10)}
		text, err := c.Ask(ctx, next, &page)
		if err != nil {
			return nil, err
		}
		pages = append(pages, text)
		l.Holders, l.HoldersNext = append(l.Holders, page.Holders...), page.HoldersNext
		l.HoldersCount = len(l.Holders) // holders can come and go between two pages
	}
	return pages, nil
}

func writeLocks(out io.Writer, locks []api.LockState, pause *api.Closure) {
	var rows [][]string
	for _, l := range locks {
		row := []string{l.Namespace + "/" + l.Lock, lockSummaryDuring(pause, &l), "", "", cli.FormatNumber(uint64(l.QueueLength))}
		if l.Rank != 0 {
			row[1] += ", rank " + strconv.FormatUint(l.Rank, 10)
		}
		if h, found := longlease.LastToEnd(l.Holders); found {
			row[1] += ", " + longlease.Describe(time.Now(), h.ExpiresInMillis)
			row[2], row[3] = h.Owner, elapsedSince(h.AcquiredAt)
		} else if len(l.Holders) > 0 {
			row[2], row[3] = l.Holders[0].Owner, elapsedSince(l.Holders[0].AcquiredAt)
			if hold := l.Holders[0].HoldMillis; hold > 0 {
				row[1] += ", minimum hold " + cli.FormatMillis(hold)
			}
		}
		rows = append(rows, row)
	}
	cli.WriteTable(out, "LOCK STATE OWNER SINCE WAITING", rows)
}

// lockSummary returns a text such as "exclusive", "shared by 3", "2 of 5 permits" or
// "free".
func lockSummary(l *api.LockState) string {
	unit := "permits"
	if len(l.Pool) > 0 {
		unit = "resources"
	}
	switch {
	case l.ClosedForMillis > 0 && l.Held: // only the share of a former holder is closed
		rest := *l
		rest.ClosedForMillis = 0
		return lockSummary(&rest) + ", a lock-delay for " + cli.FormatMillis(l.ClosedForMillis)
	case l.ClosedForMillis > 0:
		return "closed by a lock-delay for " + cli.FormatMillis(l.ClosedForMillis)
	case l.Reserved && !l.Held:
		return "reserved"
	case !l.Held:
		return "free"
	case l.Mode == api.Shared:
		return fmt.Sprintf("shared by %d", l.HoldersCount)
	case l.Mode == api.Permit && len(l.Holders) == l.HoldersCount:
		permits := 0
		for _, h := range l.Holders {
			permits += h.Permits
		}
		return fmt.Sprintf("%d of %d %s", permits, l.Limit, unit)
	case l.Mode == api.Permit:
		return fmt.Sprintf("%d holders of %d %s", l.HoldersCount, l.Limit, unit)
	}
	return "exclusive"
}

// elapsedSince returns the time since t, by this machine's clock.
func elapsedSince(t api.Time) string {
	if t.IsZero() {
		return ""
	}
	return longlease.FormatSpan(time.Since(t.Time))
}

func writeLock(out io.Writer, l *api.LockState, pause *api.Closure) {
	name := cli.SanitizeText(l.Namespace + "/" + l.Lock)
	fmt.Fprintf(out, "%s: %s, last token %d\n", name, lockSummaryDuring(pause, l), l.LastToken)
	if slices.ContainsFunc(l.Holders, api.Holder.HasLongLease) {
		fmt.Fprintln(out, cli.SanitizeText(longlease.HeldBy(time.Now(), l.Holders)))
	}
	if l.Rank != 0 {
		fmt.Fprintf(out, "rank: %d\n", l.Rank)
	}
	if len(l.Pool) > 0 {
		fmt.Fprintf(out, "pool: %s\n", cli.SanitizeText(strings.Join(l.Pool, ",")))
	}
	hasSlots := slices.ContainsFunc(l.Holders, func(h api.Holder) bool { return len(h.Slots) > 0 })
	hasMinHold := slices.ContainsFunc(l.Holders, func(h api.Holder) bool { return h.HoldMillis > 0 })
	var rows [][]string
	for _, h := range l.Holders {
		expires := ""
		if h.ExpiresInMillis > 0 {
			expires = cli.FormatMillis(h.ExpiresInMillis)
		}
		row := []string{
			h.Owner, elapsedSince(h.AcquiredAt), expires, cli.FormatNumber(h.Token), h.LeaseID,
			metadataText(h.Metadata),
		}
		if hasSlots {
			row = append(row, slotsText(h.Slots, h.Resources))
		}
		if hasMinHold {
			row = append(row, cli.FormatMillis(h.HoldMillis))
		}
		rows = append(rows, row)
	}
	headings := "HOLDER SINCE EXPIRES-IN TOKEN LEASE METADATA"
	if hasSlots {
		headings += " SLOTS"
	}
	if hasMinHold {
		headings += " MIN-HOLD"
	}
	cli.WriteSection(out, headings, rows)
	cli.WriteMore(out, l.HoldersCount-len(l.Holders))
	rows = nil
	for _, w := range l.Queue {
		mode := string(w.Mode)
		if w.Rank != 0 {
			mode += ",rank=" + strconv.FormatUint(w.Rank, 10)
		} else if w.Supersede {
			mode += ",latest"
		}
		if w.Any {
			mode += ",any"
		}
		position := cli.FormatNumber(uint64(w.Position))
		rows = append(rows, []string{w.Owner, position, mode, w.LeaseID, metadataText(w.Metadata)})
	}
	cli.WriteSection(out, "WAITING POSITION MODE LEASE METADATA", rows)
	cli.WriteMore(out, l.QueueLength-len(l.Queue))
}

func metadataText(metadata map[string]string) string {
	if len(metadata) == 0 {
		return ""
	}
	text, _ := json.Marshal(metadata) // sorted by key; strings always have a JSON form
	return string(text)
}

// statusCommand is lockd status: it shows the longest waits and the deadlocks, or one lock with
// its holders, its queue and its last hold.
func statusCommand(f *pflag.FlagSet) cli.RunFunc {
	c := new(call)
	limit := f.Int("limit", 20, "maximum `number` of waiters to show")
	c.BindFlags(f)
	return c.Runnable(func(ctx context.Context) error {
		if len(c.Args) == 0 {
			waits := client.Request{Path: "/v1/waits?limit=" + strconv.Itoa(*limit)}
			return c.Show(ctx, waits, func(out io.Writer, v *api.Waits) {
				c.writeClusterTroubles(ctx, out)
				writeWaits(out, v)
			})
		}
		name, err := client.ParseName(c.Args[0])
		if err != nil {
			return cli.UsageError{Err: err}
		}
		c.WarnUnused("it limits the list of all waits, and not the queue of one lock", "limit")
		if err := c.showLock(ctx, name); err != nil {
			return err
		}
		c.warnIfNamespace(ctx, c.Args[0])
		return nil
	})
}

// adviceTimeout bounds a request that only improves a message.
const adviceTimeout = 2 * time.Second

// warnIfNamespace warns if the name of a lock is also a namespace with locks. "lockd locks jobs" reads that word as a
// namespace, so "free" would seem to be about all its locks.
func (c *call) warnIfNamespace(ctx context.Context, name string) {
	if strings.Contains(name, "/") {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	var page api.ListPage
	// This fails if the word is no valid namespace, or the caller may not read it. The advice would fail too.
	err := c.Read(ctx, "/v1/namespaces/"+url.PathEscape(name)+"/locks?limit=1", &page)
	if err == nil && len(page.Locks) > 0 {
		cmdline.Warnf(c.Stderr, `that is the lock default/%[1]s; "lockd locks %[1]s" lists the namespace %[1]s`, name)
	}
}

// showLock prints a lock with all its holders and its last hold. The JSON also has the fields that api.LockState lacks.
func (c *call) showLock(ctx context.Context, name api.LockName) error {
	var l api.LockState
	text, err := c.Ask(ctx, client.Request{Lock: name}, &l)
	if err != nil {
		return err
	}
	later, err := c.readRemainingHolders(ctx, &l)
	if err != nil {
		return err
	}
	lastHold, lastHoldText, err := c.readLastHold(ctx, name)
	if err != nil {
		cmdline.Warnf(c.Stderr, "the history cannot be read: %v", err)
	}
	table := func(out io.Writer) {
		pause := c.readRestorePause(ctx)
		writeRestorePause(out, pause)
		writeLock(out, &l, pause)
		if lastHold != nil {
			writeLastHold(out, lastHold)
		}
	}
	if len(later) == 0 && lastHold == nil {
		return c.Print(text, table)
	}
	whole, err := joinHolderPages(append([]json.RawMessage{text}, later...))
	if err != nil {
		return err
	}
	if lastHold != nil {
		whole["last_hold"] = lastHoldText
	}
	return c.Print(whole, table)
}

// joinHolderPages returns the fields of the first page of a lock, with the holders of all pages.
func joinHolderPages(pages []json.RawMessage) (map[string]any, error) {
	var first map[string]json.RawMessage
	if err := json.Unmarshal(pages[0], &first); err != nil {
		return nil, err
	}
	whole := map[string]any{}
	for name, value := range first {
		whole[name] = value
	}
	if len(pages) == 1 {
		return whole, nil
	}
	var holders []json.RawMessage
	for _, text := range pages {
		var page struct{ Holders []json.RawMessage }
		if err := json.Unmarshal(text, &page); err != nil {
			return nil, err
		}
		holders = append(holders, page.Holders...)
	}
	whole["holders"], whole["holders_count"] = holders, len(holders)
	delete(whole, "holders_next")
	return whole, nil
}

func writeWaits(out io.Writer, v *api.Waits) {
	for _, id := range v.MissingGroups {
		fmt.Fprintf(out, "GROUP %d DOES NOT ANSWER: \"lockd cluster status\" shows why\n", id)
	}
	for _, circle := range v.Deadlocks {
		fmt.Fprintln(out, "DEADLOCK: "+deadlockText(circle))
		for _, l := range circle {
			if l.WaitingLeaseID != "" {
				lock := cli.SanitizeText(l.WaitsFor.Namespace + "/" + l.WaitsFor.Lock)
				fmt.Fprintf(out, "  the wait for %s has the lease %s\n", lock, l.WaitingLeaseID)
			}
		}
	}
	if len(v.Waits) == 0 {
		fmt.Fprintln(out, "nobody waits for a lock")
		return
	}
	var rows [][]string
	for _, w := range v.Waits {
		row := []string{w.Namespace + "/" + w.Lock, cli.FormatMillis(w.WaitedMillis), w.Owner, "", "", ""}
		if w.Any {
			row[0] += " (or another)"
		}
		switch {
		case len(w.Behind) > 0:
			h := w.Behind[max(slices.IndexFunc(w.Behind, hasLongLease), 0)]
			row[3], row[4] = h.Owner, cli.FormatMillis(h.HeldMillis)
			if w.BehindCount > 1 {
				row[3] += fmt.Sprintf(" and %d more", w.BehindCount-1)
			}
			if hasLongLease(h) {
				row[4] += ", " + longlease.Describe(time.Now(), h.ExpiresInMillis)
			} else if h.HeardMillis != nil {
				row[5] = cli.FormatMillis(*h.HeardMillis) + " ago"
			}
		case w.ClosedForMillis > 0:
			row[3] = "a lock-delay of " + cli.FormatMillis(w.ClosedForMillis)
		case w.Reserved && w.Multilock == nil:
			row[3] = "a multi-lock"
		}
		if m := w.Multilock; m != nil {
			if row[3] != "" {
				row[3] += ", then "
			}
			row[3] += "a multi-lock of " + cmp.Or(m.Owner, "lease "+m.LeaseID)
		}
		rows = append(rows, row)
	}
	cli.WriteTable(out, "LOCK WAITED WAITER HOLDER HELD LAST-HEARD", rows)
	if v.WaitsCount != nil {
		cli.WriteMore(out, int(*v.WaitsCount)-len(v.Waits))
	}
}

func hasLongLease(h api.WaitHolder) bool {
	return api.IsLongTTL(time.Duration(h.TTLMillis) * time.Millisecond)
}

// deadlockText names the leases of a deadlock with the locks for which they wait, such as
// "a waits for jobs/x, which b holds; b waits for jobs/y, which a holds".
func deadlockText(circle []api.DeadlockedLease) string {
	name := func(l api.DeadlockedLease) string {
		if l.Owner != "" {
			return fmt.Sprintf("%q", l.Owner)
		}
		return "lease " + l.LeaseID
	}
	var parts []string
	for i, l := range circle {
		next := name(circle[(i+1)%len(circle)])
		blocker := "which " + next + " holds"
		if l.BehindMultilock {
			blocker = "behind a multi-lock of " + next
		}
		lock := l.WaitsFor.Namespace + "/" + l.WaitsFor.Lock
		parts = append(parts, fmt.Sprintf("%s waits for %s, %s", name(l), lock, blocker))
	}
	return cli.SanitizeText(strings.Join(parts, "; "))
}

// writeClusterTroubles reads the cluster, and writes its troubles. A full group refuses waits, so without them
// "nobody waits for a lock" would look like good news.
func (c *call) writeClusterTroubles(ctx context.Context, out io.Writer) {
	var cluster api.Cluster
	if err := c.Read(ctx, "/v1/cluster", &cluster); err != nil {
		cmdline.Warnf(c.Stderr, "cannot tell whether the cluster is full: %v", err)
		return
	}
	clustercmd.WriteClosures(out, cluster.Closures)
	clustercmd.WriteTroubles(out, cluster.Tables)
}
