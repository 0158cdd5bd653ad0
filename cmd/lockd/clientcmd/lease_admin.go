package clientcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
)

const leasesHelp = `List leases with the locks that they hold. Every lock is held under a lease, which expires unless
its client keeps renewing it.

To see all that one lease holds and waits for, give its ID. You find the ID in the column LEASE of
this list, or of lockd status NAME.`

const endLeaseHelp = `End a lease, for example because its client hangs or has died. The lease loses all its locks, and
its waiting requests are refused. The former holder needs time to notice that and stop, so other
clients get the locks only after its TTL, or after an hour for a long lease (a TTL above 24h). If
you know that the holder has stopped, add --now to free the locks immediately.

If a whole host has died, give --host instead of an ID. The command lists the host's leases, asks
for confirmation, and ends exactly those. Without a terminal, it ends nothing unless you pass --yes.
Write the host's whole name, as the column OWNER has it: host-3 selects neither host-38 nor
host-3.example.com.

--host does not end long leases, because they are meant to outlast their host. It names them, so
that you can end them by ID.

With --host, the exit status is 0 if none of the listed leases remains. It is safe to repeat the
command. With --output json, each lease has an "outcome": ended, gone (it had already ended),
refused, unknown or not_tried.`

// leasesCall is a call of lockd leases.
type leasesCall struct {
	call
	owner  string
	reason string
	now    bool
	host   string
	yes    bool
	dryRun bool
}

// leasesCommand is lockd leases: it shows and ends the leases of other clients.
func leasesCommand() *cobra.Command {
	c := new(leasesCall)
	cmd := c.Verb("leases [flags] [ID]", "list leases and what they hold, or show one",
		cli.OptionalArgOrHelp, c.showLeases)
	cmd.Long = leasesHelp
	cmd.Flags().StringVar(&c.owner, "owner", "", "list only leases whose owner contains this `text`")
	cmdline.RecordUses(cmd.Flags(), "owner")
	c.BindFlags(cmd.PersistentFlags())
	end := c.Verb("end {ID | --host NAME} --reason TEXT [--now]",
		"end a lease, or all leases of a host, and take their locks away", checkEndArgs, c.endLeases)
	end.Long = endLeaseHelp
	end.Flags().StringVar(&c.reason, "reason", "", "`text` for the audit log and the locks' events (required)")
	end.Flags().BoolVar(&c.now, "now", false,
		"free the locks immediately, even though their holder may still be working")
	end.Flags().StringVar(&c.host, "host", "", "list the leases of the host with this `name`, then end them")
	end.Flags().BoolVar(&c.yes, "yes", false, "with --host: skip the confirmation prompt")
	end.Flags().BoolVar(&c.dryRun, "dry-run", false, "with --host: only list the leases")
	cmdline.RecordUses(end.Flags(), "host")
	cmd.AddCommand(end)
	return cmd
}

func checkEndArgs(cmd *cobra.Command, args []string) error {
	switch hasHost := cmd.Flags().Changed("host"); {
	case hasHost && len(args) > 0:
		return errors.New("ID and --host exclude each other")
	case hasHost:
		return nil
	case len(args) == 0:
		return errors.New("give the ID of a lease, or --host NAME")
	}
	return cobra.ExactArgs(1)(cmd, args)
}

var leaseIDPattern = regexp.MustCompile(`^[0-9a-z]{32}$`)

// leasePath returns the path of the lease in the argument. If that is a secret, only its id is sent.
func (c *leasesCall) leasePath() (string, error) {
	id, _, _ := strings.Cut(strings.TrimSpace(c.Args[0]), ".")
	if !leaseIDPattern.MatchString(id) { // the argument is not repeated, because it may be a damaged secret
		return "", cli.Usagef(`ID is not the 32 characters of a lease id; "lockd leases --owner TEXT" finds it by its owner`)
	}
	return "/v1/leases/" + id, nil
}

func (c *leasesCall) showLeases(ctx context.Context) error {
	if len(c.Args) == 0 {
		return c.listLeases(ctx)
	}
	path, err := c.leasePath()
	if err != nil {
		return err
	}
	c.WarnUnused("ID already selects the lease", "owner")
	return c.Show(ctx, client.Request{Path: path}, writeLease)
}

// listLeases prints all pages. The JSON also has the fields that api.Lease lacks.
func (c *leasesCall) listLeases(ctx context.Context) error {
	cmdline.WarnRepeated(c.Stderr, c.Flags, "owner")
	query := url.Values{"limit": {strconv.Itoa(api.MaxPageItems)}}
	if c.owner != "" {
		query.Set("owner", c.owner)
	}
	texts, rows := []json.RawMessage{}, [][]string(nil)
	for {
		var page struct {
			Leases []json.RawMessage
			Next   string
		}
		if err := c.Read(ctx, "/v1/leases?"+query.Encode(), &page); err != nil {
			return err
		}
		for _, text := range page.Leases {
			var l api.Lease
			if err := json.Unmarshal(text, &l); err != nil {
				return err
			}
			texts, rows = append(texts, text), append(rows, leaseRow(&l))
		}
		if page.Next == "" {
			break
		}
		query.Set("after", page.Next)
	}
	return c.Print(texts, func(out io.Writer) {
		if len(rows) == 0 {
			fmt.Fprintln(out, "no leases")
			return
		}
		cli.WriteTable(out, leaseHeadings, rows)
	})
}

const leaseHeadings = "LEASE OWNER LAST-HEARD EXPIRES-IN HOLDS WAITS-FOR"

func leaseRow(l *api.Lease) []string {
	heard, expires := leaseTimes(l)
	return []string{l.LeaseID, l.Owner, heard, expires, summarizeLocks(l.Locks), summarizeLocks(l.Waiting)}
}

// leaseTimes returns "" for a time that the leader does not know. Nobody has to renew a long lease, so its silence
// means nothing.
func leaseTimes(l *api.Lease) (heard, expires string) {
	if longlease.IsLong(&l.LeaseState) {
		heard = "(long lease)"
	} else if l.HeardMillis != nil {
		heard = cli.FormatMillis(*l.HeardMillis) + " ago"
	}
	if l.ExpiresInMillis > 0 {
		expires = cli.FormatMillis(l.ExpiresInMillis)
	}
	return heard, expires
}

// summarizeLocks returns a text such as "jobs/a and 2 more".
func summarizeLocks(locks []api.LeaseLock) string {
	if len(locks) == 0 {
		return ""
	}
	text := locks[0].Namespace + "/" + locks[0].Lock
	if len(locks) > 1 {
		text += fmt.Sprintf(" and %d more", len(locks)-1)
	}
	return text
}

func writeLease(out io.Writer, l *api.Lease) {
	heard, expires := leaseTimes(l)
	cli.WriteTable(out, "OWNER CALLER TTL LAST-HEARD EXPIRES-IN METADATA",
		[][]string{{l.Owner, l.By, l.TTL, heard, expires, metadataText(l.Metadata)}})
	if longlease.IsLong(&l.LeaseState) && len(l.Locks) > 0 {
		fmt.Fprintf(out, "\nthis is %s\n", longlease.Describe(time.Now(), l.ExpiresInMillis))
	}
	var held, awaited [][]string
	for _, g := range l.Locks {
		held = append(held, []string{
			g.Namespace + "/" + g.Lock, string(g.Mode), elapsedSince(g.AcquiredAt), cli.FormatNumber(g.Token),
			cmp.Or(g.Owner, l.Owner), slotsText(g.Slots, g.Resources),
		})
	}
	for _, g := range l.Waiting {
		awaited = append(awaited, []string{
			g.Namespace + "/" + g.Lock, string(g.Mode), elapsedSince(g.QueuedAt), cmp.Or(g.Owner, l.Owner),
		})
	}
	cli.WriteSection(out, "HOLDS MODE SINCE TOKEN OWNER SLOTS", held)
	cli.WriteSection(out, "WAITS-FOR MODE SINCE OWNER", awaited)
}

// endedLease is the output of lockd leases end.
type endedLease struct {
	LeaseID string `json:"lease_id"`
	Owner   string `json:"owner"`
	api.Revocation
	LockDelay string `json:"lock_delay"` // after which others can have the locks
}

func (c *leasesCall) endLeases(ctx context.Context) error {
	if len(c.Args) == 0 {
		return c.endHostLeases(ctx)
	}
	if c.dryRun {
		return cli.Usagef(`--dry-run needs --host; "lockd leases ID" shows what one lease holds`)
	}
	c.WarnUnused("only --host prompts", "yes")
	return c.endLease(ctx)
}

func (c *leasesCall) endLease(ctx context.Context) error {
	if c.reason == "" {
		return cli.Usagef(`--reason is required, because this takes the locks away from their holder and stops its ` +
			`work; to end your own lease, use "lockd release"`)
	}
	path, err := c.leasePath()
	if err != nil {
		return err
	}
	var l api.Lease
	if err := c.Read(ctx, path, &l); err != nil {
		return err
	}
	// Without a lock-delay, the lease's group computes it as it ends the lease. The delay that we have read is only
	// for the output.
	body := &api.ForceReleaseRequest{Reason: c.reason}
	var lockDelay time.Duration
	if c.now {
		body.LockDelay = "0s"
	} else if lockDelay, err = l.SafeLockDelay(); err != nil {
		return err
	}
	ended := endedLease{LeaseID: l.LeaseID, Owner: l.Owner}
	request := client.Request{
		Method: http.MethodPost, Path: path + "/force-release", IdempotencyKey: rand.Text(), Body: body,
	}
	if _, err := c.Ask(ctx, request, &ended.Revocation); errors.Is(err, connect.ErrOutcomeUnknown) {
		return errors.Join(err, errors.New("it is safe to repeat this command"))
	} else if err != nil {
		return err
	}
	// A lock that is not exclusive may show the lock-delay of another holder.
	isOwn := func(g api.LeaseLock) bool { return g.Mode == api.Exclusive && g.Lock != "" }
	if i := slices.IndexFunc(l.Locks, isOwn); i >= 0 {
		lockDelay = c.appliedLockDelay(ctx, l.Locks[i].LockName, lockDelay)
	}
	ended.LockDelay = lockDelay.String()
	return c.Print(ended, func(out io.Writer) {
		effect := describeTaken(ended.Count(), lockDelay)
		if len(l.Waiting) > 0 {
			effect += "; its wait for " + cli.CountedNoun(uint64(len(l.Waiting)), "lock", "locks") + " is refused"
		}
		fmt.Fprintf(out, "ended the lease of %q; %s\n", cli.SanitizeText(l.Owner), effect)
	})
}

func describeTaken(locks int, lockDelay time.Duration) string {
	if locks == 0 {
		return "it held no lock"
	}
	text := "others can have its " + cli.CountedNoun(uint64(locks), "lock", "locks")
	if lockDelay == 0 {
		return text + " now"
	}
	return fmt.Sprintf("%s in %s", text, longlease.FormatSpan(lockDelay))
}
