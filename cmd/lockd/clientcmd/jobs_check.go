package clientcmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"lockd/api"
)

// checkJobs is lockd jobs --check, given the whole list of monitored jobs. Its silence tells cron that all is well, so
// a list that may lack a job in trouble is an error too.
func (c *jobsCall) checkJobs(monitored api.JobPage, namespace, prefix string) error {
	now := time.Now()
	total := len(monitored.Jobs)
	troubled := monitored
	troubled.Jobs = slices.DeleteFunc(slices.Clone(monitored.Jobs), func(j api.Job) bool { return !j.InTrouble() })

	var problems []error
	if total == 0 {
		problems = append(problems, errors.New(noMonitoredJobsText(namespace, prefix)))
	}
	if len(troubled.Jobs) > 0 {
		problems = append(problems, fmt.Errorf(`monitored jobs in trouble: %d of %d; "lockd history NAME" shows `+
			"how a job's runs ended", len(troubled.Jobs), total))
	}
	if monitored.HasRecentEviction(now) {
		problems = append(problems, errors.New(evictionText(&monitored, now)))
	}
	err := c.Print(troubled, func(out io.Writer) {
		if len(troubled.Jobs) > 0 {
			writeJobs(out, troubled.Jobs, now)
		}
	})
	return errors.Join(append(problems, err)...)
}
