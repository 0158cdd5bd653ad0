package clientcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/hostleases"
	"lockd/internal/longlease"
	"lockd/internal/printable"
	"lockd/internal/redact"
)

// hostOutput is the JSON of lockd leases end --host.
type hostOutput struct {
	Host      string            `json:"host"`
	Leases    []hostOutputLease `json:"leases"`
	LockDelay string            `json:"lock_delay"` // after which others can have all the locks
	Kept      []api.Lease       `json:"kept_long_leases,omitempty"`
}

// hostOutputLease is a lease as it was shown, and what has become of it.
type hostOutputLease struct {
	api.Lease
	Outcome hostleases.Outcome `json:"outcome,omitzero"` // "" with --dry-run
	Error   string             `json:"error,omitzero"`
}

// endHostLeases is lockd leases end --host.
func (c *leasesCall) endHostLeases(ctx context.Context) error {
	cmdline.WarnRepeated(c.Stderr, c.Flags, "host")
	if err := hostleases.CheckHost(c.host); err != nil {
		return cli.Usagef("--host: %w", err)
	}
	if c.dryRun {
		c.WarnUnused("--dry-run ends nothing", "yes")
	} else if c.reason == "" {
		return cli.Usagef("--reason is required, because this takes the locks away from the host; " +
			"--dry-run only lists them")
	}
	cluster := leaseRoutes{ctx, &c.call}
	selection, err := hostleases.Select(cluster, c.host)
	if err != nil {
		return err
	}
	summary, err := hostleases.Summarize(selection.Leases)
	if err != nil {
		return err
	}
	if c.now {
		summary.LockDelay = 0
	}
	output := hostOutput{Host: c.host, Leases: []hostOutputLease{}, LockDelay: summary.LockDelay.String()}
	output.Kept = selection.Long
	request := &hostleases.Request{Host: c.host, ShownAt: selection.ReadAt, Reason: c.reason, Now: c.now}
	for _, l := range selection.Leases {
		output.Leases = append(output.Leases, hostOutputLease{Lease: l})
		request.LeaseIDs = append(request.LeaseIDs, l.LeaseID)
	}
	if c.dryRun || len(selection.Leases) == 0 {
		return c.Print(output, func(out io.Writer) { writeSelection(out, selection, &summary) })
	}
	if err := c.confirmSelection(ctx, selection, &summary); err != nil {
		return fmt.Errorf("nothing was ended: %w", err)
	}
	report, err := hostleases.End(cluster, request)
	if errors.Is(err, hostleases.ErrAlive) {
		return fmt.Errorf("nothing was ended: %w; without --now, its locks stay closed for a TTL", err)
	} else if err != nil {
		return fmt.Errorf("nothing was ended: %w", err)
	}
	output.LockDelay = report.LockDelay.String()
	for i, result := range report.Results {
		output.Leases[i].Outcome, output.Leases[i].Error = result.Outcome, failureText(&result)
	}
	err = c.Print(output, func(out io.Writer) { writeReport(out, report) })
	if report.Remaining() > 0 {
		err = errors.Join(err, fmt.Errorf("%d of %s may remain; it is safe to repeat this command",
			report.Remaining(), countedLeases(len(report.Results))))
	}
	return err
}

// confirmSelection shows the leases, and returns nil if the user wants them ended.
func (c *leasesCall) confirmSelection(ctx context.Context, s *hostleases.Selection, summary *hostleases.Summary) error {
	prompts := !c.yes && cli.IsTerminal(os.Stdin)
	out := c.Stdout
	if c.Output == "json" || prompts { // the list must be where the question is
		out = c.Stderr
	}
	var list strings.Builder
	writeSelection(&list, s, summary)
	if _, err := io.WriteString(printable.Writer(out), list.String()); err != nil {
		return err
	}
	if c.yes {
		return nil
	}
	if !prompts { // standard input may be the rest of a script
		return errors.New("standard input is not a terminal; add --yes to end the leases without a prompt")
	}
	fmt.Fprintf(c.Stderr, "Type yes to end %s: ", countedLeases(len(s.Leases)))
	return cli.ReadYes(ctx, c.Stderr)
}

// writeSelection has its summary last, where it stays on the screen after thousands of rows.
func writeSelection(out io.Writer, s *hostleases.Selection, summary *hostleases.Summary) {
	host := cli.SanitizeText(s.Host)
	if len(s.Leases) == 0 && len(s.Long) > 0 {
		fmt.Fprintf(out, "%q has only long leases\n", host)
	} else if len(s.Leases) == 0 {
		fmt.Fprintf(out, "%q has no leases\n", host)
	} else {
		var rows [][]string
		for i := range s.Leases {
			rows = append(rows, leaseRow(&s.Leases[i]))
		}
		cli.WriteTable(out, leaseHeadings, rows)
		fmt.Fprintf(out, "\n%q has %s with %s and %s", host, countedLeases(len(s.Leases)),
			cli.CountedNoun(uint64(summary.Locks), "lock", "locks"),
			cli.CountedNoun(uint64(summary.Waits), "wait", "waits"))
		if summary.HeardMillis != nil {
			fmt.Fprintf(out, ", and was last heard from %s ago", cli.FormatMillis(*summary.HeardMillis))
		}
		fmt.Fprintln(out)
	}
	for _, l := range s.Long {
		fmt.Fprintf(out, "not selected: %q holds %s with %s; its ID is %s\n", cli.SanitizeText(l.Owner),
			cli.SanitizeText(summarizeLocks(l.Locks)), longlease.Describe(time.Now(), l.ExpiresInMillis), l.LeaseID)
	}
	if s.Others > 0 {
		var owners []string
		for _, owner := range s.OtherOwners {
			owners = append(owners, strconv.Quote(cli.SanitizeText(owner)))
		}
		fmt.Fprintf(out, "not selected: %s of similar owners, such as %s\n",
			countedLeases(s.Others), strings.Join(owners, ", "))
	}
	switch {
	case summary.Locks == 0:
	case summary.LockDelay == 0:
		fmt.Fprintln(out, "--now frees the locks immediately: a job that still runs overlaps with the next holder")
	default:
		fmt.Fprintf(out, "the locks will stay closed for up to %s; --now cannot be added later\n",
			longlease.FormatSpan(summary.LockDelay))
	}
}

func writeReport(out io.Writer, report *hostleases.Report) {
	var failed [][]string
	for _, result := range report.Results {
		if result.Err != nil {
			row := []string{result.LeaseID, result.Owner, string(result.Outcome), failureText(&result)}
			failed = append(failed, row)
		}
	}
	cli.WriteSection(out, "LEASE OWNER OUTCOME ERROR", failed)
	fmt.Fprintf(out, "ended %s", countedLeases(report.Counts[hostleases.Ended]))
	switch locks := cli.CountedNoun(uint64(report.Locks), "lock", "locks"); {
	case report.Locks == 0:
		fmt.Fprintln(out)
	case report.LockDelay == 0:
		fmt.Fprintf(out, "; others can have %s now\n", locks)
	default:
		fmt.Fprintf(out, "; others can have %s within %s\n", locks, longlease.FormatSpan(report.LockDelay))
	}
	if n := report.Counts[hostleases.Gone]; n > 0 {
		fmt.Fprintf(out, "%s had already ended\n", countedLeases(n))
	}
	if n := report.Counts[hostleases.NotTried]; n > 0 {
		fmt.Fprintf(out, "did not try %s after that failure\n", countedLeases(n))
	}
	if report.Unshown > 0 {
		fmt.Fprintf(out, "kept %s that appeared after the list was shown\n", countedLeases(report.Unshown))
	}
}

// failureText returns the cause of a failure without the advice that Command.Ask adds in further lines, or "".
func failureText(result *hostleases.Result) string {
	if result.Err == nil {
		return ""
	}
	cause, _, _ := strings.Cut(result.Err.Error(), "\n")
	return redact.Secrets(strings.TrimPrefix(cause, "lockd: "))
}

func countedLeases(n int) string { return cli.CountedNoun(uint64(n), "lease", "leases") }

// leaseRoutes is the hostleases.Cluster of one run of a command.
type leaseRoutes struct {
	ctx  context.Context
	call *call
}

// ListLeases implements hostleases.Cluster.
func (r leaseRoutes) ListLeases(query url.Values) (page api.LeasePage, err error) {
	err = r.call.Read(r.ctx, "/v1/leases?"+query.Encode(), &page)
	return page, err
}

// EndLease implements hostleases.Cluster.
func (r leaseRoutes) EndLease(id string, body *api.ForceReleaseRequest) (api.Revocation, *api.Problem, error) {
	var taken api.Revocation
	path := "/v1/leases/" + url.PathEscape(id) + "/force-release"
	request := client.Request{Method: http.MethodPost, Path: path, IdempotencyKey: rand.Text(), Body: body}
	_, err := r.call.Ask(r.ctx, request, &taken)
	if refusal, isRefused := errors.AsType[*client.Error](err); isRefused {
		return taken, &refusal.Problem, err
	}
	return taken, nil, err
}
