package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/printable"
)

const jobsHelp = `List jobs and how their last runs ended. Monitored jobs that are in trouble come first.

A lock is listed as a job if a holder has reported an exit status, as lockd run does, or if it is
monitored. To monitor a job, give lockd run --every or --overdue-after. Monitoring begins when that
run has ended, has become overdue, or has probably died.

A job has the first of these states that applies:

    running    the job has never reported an exit status, and its first run is not overdue yet
    failed     the last run has failed, its lease has expired, or its lock was taken away
    overdue    the job is monitored, and has not succeeded within its limit (overdue_after);
               a limit that is not a time, such as one without a unit, also shows as overdue
    succeeded  the last run has succeeded

While a later run is in progress, the job keeps the state of the run before it. A failed or overdue
job changes this command's exit status only with --check.

--check is for cron, or for a monitoring system that runs commands. It prints only the monitored
jobs that have failed, are overdue or have a holder that is probably dead, and then exits with 1. If
there is none, it exits with 0 and prints nothing, or an empty list with --output json. It also
exits with 1 if it cannot tell: if a part of the cluster does not respond, if it finds no monitored
job, or if the history has forgotten monitored jobs within the last day. It sees only the jobs that
your access token may read.

Without a NAMESPACE, --check also reports each node that has not worked for a minute, and may wait
that long to find out. It leaves the nodes out if your access token may not read the cluster.

The table shows only 20 of the jobs that are not monitored: failed ones first, and then the most
recent. To see all, use --output json. To list a namespace that is called retire or help, add a
slash, as in retire/.`

// jobsCall is a call of lockd jobs.
type jobsCall struct {
	call
	isCheck bool
	wait    timeValue // of a retirement
}

// jobsCommand is lockd jobs: it shows how all jobs have fared, and retires them.
func jobsCommand() *cobra.Command {
	c := new(jobsCall)
	cmd := c.Verb("jobs [flags] [NAMESPACE[/PREFIX]]", "list jobs, and show which have failed or are overdue",
		cli.OptionalArgOrHelp, c.showJobs)
	cmd.Long = jobsHelp
	c.Nodes.BindFlags(cmd.PersistentFlags())
	connect.BindOutputFlag(cmd.Flags(), &c.Output)
	cmd.Flags().BoolVar(&c.isCheck, "check", false,
		"print only the monitored jobs that are in trouble; exit with 1 if there are any, or if that is unknown")
	retire := c.Verb("retire [flags] NAME", "stop monitoring a job", cobra.ExactArgs(1), c.retire)
	retire.Long = retireHelp
	retire.Flags().VarP(&c.wait, "wait", "w",
		"maximum `time` to wait until the lock is free, such as 2h, or in seconds; 0: do not wait, which is the default")
	cmd.AddCommand(retire)
	return cmd
}

func (c *jobsCall) showJobs(ctx context.Context) error {
	namespace, prefix, _ := strings.Cut(c.Flags.Arg(0), "/")
	if len(c.Args) > 0 && namespace == "" && prefix == "" {
		cmdline.Warnf(c.Stderr, "the namespace is empty, so all namespaces are listed")
	}
	list := func(query url.Values) (api.JobPage, error) {
		if namespace != "" {
			query.Set("namespace", namespace)
		}
		found, err := c.readJobs(ctx, query)
		found.Jobs = slices.DeleteFunc(found.Jobs, func(j api.Job) bool { return !strings.HasPrefix(j.Lock, prefix) })
		slices.SortFunc(found.Jobs, compareJobs)
		return found, err
	}
	if c.isCheck {
		defer c.FollowNodes()()
		monitored, err := list(url.Values{"monitored": {"true"}})
		if err != nil {
			return fmt.Errorf("cannot tell whether a job is in trouble: %w", err)
		}
		if len(monitored.Jobs) == 0 {
			c.pointToDefaultNamespace(ctx, "lockd jobs --check", c.hasJob)
		}
		err = c.checkJobs(monitored, namespace, prefix)
		if namespace == "" { // otherwise a team checks its own jobs
			err = errors.Join(err, c.checkNodes(ctx))
		}
		return err
	}
	if c.Output == "json" {
		jobs, err := list(url.Values{})
		if err != nil {
			return err
		}
		if len(jobs.Jobs) == 0 {
			c.pointToDefaultNamespace(ctx, "lockd jobs", c.hasJob)
		}
		return c.Print(jobs, nil)
	}
	// The monitored jobs are printed before the others are read, of which there can be many pages.
	monitored, err := list(url.Values{"monitored": {"true"}})
	if err != nil {
		return err
	}
	out := printable.Writer(c.Stdout)
	writeRestorePause(out, c.readRestorePause(ctx))
	if len(monitored.Jobs) > 0 {
		writeJobs(out, monitored.Jobs, time.Now())
	} else {
		fmt.Fprintln(out, noMonitoredJobsText(namespace, prefix))
	}
	if monitored.HasRecentEviction(time.Now()) {
		cmdline.Warnf(c.Stderr, "%s", evictionText(&monitored, time.Now()))
	}
	all, err := list(url.Values{})
	if err != nil {
		return fmt.Errorf("list the jobs that are not monitored: %w", err)
	}
	if len(all.Jobs) == 0 {
		c.pointToDefaultNamespace(ctx, "lockd jobs", c.hasJob)
	}
	writeUnmonitoredJobs(out, slices.DeleteFunc(all.Jobs, func(j api.Job) bool { return j.Monitored }), time.Now())
	return nil
}

// readJobs reads all pages of a list of jobs, and returns them as one.
func (c *call) readJobs(ctx context.Context, query url.Values) (api.JobPage, error) {
	query.Set("limit", strconv.Itoa(api.MaxPageItems))
	all := api.JobPage{Jobs: []api.Job{}}
	for {
		var page api.JobPage
		err := c.Read(ctx, "/v1/jobs?"+query.Encode(), &page)
		if err != nil {
			return api.JobPage{}, err
		}
		all.Jobs = append(all.Jobs, page.Jobs...)
		if page.LastEvictedAt.After(all.LastEvictedAt.Time) {
			all.LastEvictedAt = page.LastEvictedAt
		}
		if page.Next == "" {
			return all, nil
		}
		query.Set("after", page.Next)
	}
}
