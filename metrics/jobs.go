package metrics

import (
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"lockd/api"
	"lockd/internal/overdue"
	"lockd/lease/lockhistory"
)

// maxJobsPerGroup bounds the monitored jobs that have series. A bound for each node would make the choice of jobs
// depend on who leads what, and so an election could clear an alert.
const maxJobsPerGroup = 2000

// JobsSample has the monitored jobs of a data group that this node leads.
type JobsSample struct {
	Group uint64
	// RingRatio is the part of the hash ring that Jobs covers. Both must be from the same moment: while the ratios of
	// all groups add up to 1, the alerts take a missing job as retired.
	RingRatio float64
	Jobs      *lockhistory.MonitoredJobs
	// FirstRuns yields those of the same moment, with each namespace's together. It may be nil.
	FirstRuns interface {
		All(yield func(lockhistory.FirstRun) bool)
	}
}

// AddLocksAndJobs adds the metrics of single locks and of monitored jobs, which share their gauges of the last run.
// locks must return each lock once, and must not block for long. Call it once.
func (m *Metrics) AddLocksAndJobs(locks func() []LockSample, jobs func() []JobsSample) {
	m.registerer.MustRegister(scrapeCollector(func(out chan<- prometheus.Metric) {
		runs := runsWriter{out: out, isWritten: make(map[api.LockName]bool), hasFirstRun: make(map[api.LockName]bool)}
		for _, s := range jobs() {
			s.collect(runs)
		}
		for _, s := range locks() {
			s.collect(out)
			if s.Runs != nil {
				runs.write(s.Namespace, s.Lock, s.Runs)
			}
		}
	}))
}

func (s *JobsSample) collect(runs runsWriter) {
	chosen, leftOut := chooseJobs(s.Jobs.All(), namespaceOfJob, maxJobsPerGroup)
	for _, job := range chosen {
		runs.write(job.Namespace, job.Lock, &job.Runs)
	}
	if s.FirstRuns != nil {
		// These get only the room that is left, so that a flood of them cannot clear the alert of a monitored job.
		firstRuns, more := chooseJobs(s.FirstRuns.All, namespaceOfFirstRun, maxJobsPerGroup-len(chosen))
		for _, run := range firstRuns {
			runs.writeFirstRun(run, time.Now())
		}
		leftOut += more
	}
	w := sampleWriter{runs.out, prometheus.Labels{"group": groupLabel(s.Group)}}
	w.gauge("lockd_group_ring_ratio",
		"Part of the hash ring that the group serves. The sum is exactly 1 while every part has a reporting leader. "+
			"Leader only.", s.RingRatio)
	w.gauge("lockd_jobs_left_out",
		"Monitored jobs beyond the number for which a group exports series. Leader only.",
		float64(leftOut))
	w.counter("lockd_jobs_evicted_total",
		"Monitored jobs that the group's history has forgotten for lack of room. A new leader continues the count. "+
			"Leader only.", s.Jobs.Evicted)
}

// chooseJobs returns at most limit jobs. The namespaces take turns, so only the largest ones lose any. Each gives its
// jobs in order of name, so that every scrape and every leader chooses the same.
func chooseJobs[Job any](jobs iter.Seq[Job], namespaceOf func(Job) string, limit int) (chosen []Job, leftOut int) {
	var rounds [][]Job // rounds[i] has the ith job of each namespace
	round, namespace, count := 0, "", 0
	for job := range jobs {
		count++
		if namespaceOf(job) != namespace {
			round, namespace = 0, namespaceOf(job)
		}
		if round == limit {
			continue
		}
		if round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], job)
		round++
	}
	chosen = slices.Concat(rounds...)
	chosen = chosen[:min(len(chosen), limit)]
	return chosen, count - len(chosen)
}

func namespaceOfJob(job *lockhistory.Lock) string { return job.Namespace }

func namespaceOfFirstRun(run lockhistory.FirstRun) string { return run.Namespace }

// These are built once, because a scrape can have thousands of series of each.
var (
	lastSuccessDesc = newLockDesc("lockd_lock_last_success_timestamp_seconds",
		"Unix time of a monitored job's or named lock's last release with the exit status 0, or 0 if none is "+
			"remembered. Absent until all nodes have a version that records the history. Leader only.")
	lastRunSucceededDesc = newLockDesc("lockd_lock_last_run_succeeded",
		"1 if a monitored job's or named lock's last run had the exit status 0; 0 if it had another, expired or was "+
			"forced. A freeze or a release without a status is no run. Absent before the first run. Leader only.")
	lastRunDurationDesc = newLockDesc("lockd_lock_last_run_duration_seconds",
		"Length of a monitored job's or named lock's last run that had an exit status. Absent before the first. "+
			"Leader only.")
	overdueAfterDesc = newLockDesc("lockd_lock_overdue_after_seconds",
		"Longest acceptable time since a monitored job's last success, or 0 if its overdue_after is not a valid time. "+
			"Leader only.")
	firstRunOverdueDesc = newLockDesc("lockd_lock_first_run_overdue",
		"1 if the first run of a job that is not monitored yet has lasted longer than its overdue_after, else 0. "+
			"Also 1 if that value is not a valid time. Absent once the run has ended. Leader only.")
)

func newLockDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"namespace", "lock"}, nil)
}

// runsWriter sends the gauges of each lock's runs once in a scrape, which two equal series would fail. A job can also
// be a named lock, and one that moves during the scrape can be in the samples of both groups.
type runsWriter struct {
	out       chan<- prometheus.Metric
	isWritten map[api.LockName]bool
	// hasFirstRun is apart from isWritten, because a named lock in its first run has both kinds of gauges.
	hasFirstRun map[api.LockName]bool
}

func seriesName(namespace, lock string) api.LockName {
	return api.LockName{Namespace: namespace, Lock: strings.ToValidUTF8(lock, "\uFFFD")}
}

// writeFirstRun sends none of the gauges of a monitored job, in which a missing success would count as overdue.
func (w runsWriter) writeFirstRun(run lockhistory.FirstRun, now time.Time) {
	name := seriesName(run.Namespace, run.Lock)
	if w.hasFirstRun[name] {
		return
	}
	w.hasFirstRun[name] = true
	value := boolToFloat(overdue.Since(time.UnixMilli(run.AcquiredAtMs), run.OverdueAfter, now))
	w.out <- prometheus.MustNewConstMetric(firstRunOverdueDesc, prometheus.GaugeValue, value, name.Namespace, name.Lock)
}

func (w runsWriter) write(namespace, lock string, runs *lockhistory.Runs) {
	name := seriesName(namespace, lock)
	if w.isWritten[name] {
		return
	}
	w.isWritten[name] = true
	gauge := func(desc *prometheus.Desc, value float64) {
		w.out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, name.Namespace, name.Lock)
	}
	gauge(lastSuccessDesc, float64(runs.LastSuccessMs)/1000)
	if runs.HasRun {
		gauge(lastRunSucceededDesc, boolToFloat(runs.LastSucceeded))
	}
	if runs.IsJob {
		gauge(lastRunDurationDesc, float64(runs.LastDurationMs)/1000)
	}
	if runs.IsMonitored {
		gauge(overdueAfterDesc, overdueSeconds(runs.OverdueAfter))
	}
}

// overdueSeconds returns 0 for a bad value, which LockdJobOverdue reports as such.
func overdueSeconds(text string) float64 {
	limit, err := api.ParseOverdueAfter(text)
	if err != nil {
		return 0
	}
	return limit.Seconds()
}
