//go:build promtool && chaos

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// compressedMinute is how long a minute of the rules lasts in followRecipes.
const compressedMinute = 2 * time.Second

// followRecipes runs the recipes of the manual together, each on two hosts, and no alert fires. A job that then hangs
// beside the leader's standby does raise its alerts, and so does the end of all candidates.
func followRecipes(l *alertLab) {
	l.startCluster(proc.Options{NodeArgs: []string{"--metrics-locks", "default/leader,default/stuck"}})
	l.lockd("cluster", "backup", filepath.Join(l.t.TempDir(), "backup.zip"))
	host := l.newRecipeHost()
	leader, jobs := l.readRecipes()
	var candidates []*exec.Cmd
	for range 2 {
		cmd := host("exec " + leader + " -- sleep 1h")
		l.background(cmd)
		candidates = append(candidates, cmd)
	}
	l.startCompressedPrometheus()
	l.prometheus.await("sum(lockd_waiters) == 1")

	successes := make([]atomic.Int64, len(jobs))
	var stops []func()
	for i, job := range slices.Repeat(jobs, 2) {
		stops = append(stops, l.repeat(3*compressedMinute, func(context.Context) {
			// Some recipes fail by design when the other host is faster.
			if out, err := host(job).CombinedOutput(); err != nil {
				l.t.Logf("%s: %v: %s", job, err, out)
				return
			}
			successes[i%len(jobs)].Add(1)
		}))
	}
	const duration = 35 * compressedMinute // twice the delay of LockdHoldersDie
	l.prometheus.poll(duration+proc.Patience, "the standby has waited long", func() bool {
		return len(l.prometheus.query(fmt.Sprint("lockd_oldest_wait_seconds > ", duration.Seconds()))) > 0
	})
	for _, stop := range stops {
		stop()
	}
	for i, job := range jobs {
		if successes[i].Load() == 0 {
			l.t.Errorf("this recipe has never worked: %s", job)
		}
	}
	// Prometheus needs longer to find its targets than LockdAllNodesMissing waits here. The alerts' job has not run.
	l.requireNoneFired("LockdAllNodesMissing", "LockdJobNotSucceeded")
	// The releases of the other recipes would hide one that raises LockdHoldersDie when it runs alone.
	if expired := l.prometheus.query(`sum(lockd_releases_total{reason="expired"}) > 0`); len(expired) > 0 {
		l.t.Errorf("a recipe has let %v locks expire", expired[0])
	}

	l.lockd("acquire", "--ttl", "1h", "stuck")
	l.background(l.command("run", "stuck", "--", "true"))
	l.awaitFiring("LockdLongWait")
	l.awaitFiring("LockdJobRunsTooLong")
	for _, cmd := range candidates {
		if err := cmd.Process.Signal(os.Interrupt); err != nil {
			l.t.Fatal(err)
		}
	}
	l.awaitFiring("LockdNobodyLeads")
}

func (l *alertLab) awaitFiring(alert string) {
	l.t.Helper()
	l.prometheus.await(fmt.Sprintf(`ALERTS{alertname=%q, alertstate="firing", cluster="production"}`, alert))
}

// runCommand matches a "lockd run" of the manual, without the job that it runs.
var runCommand = regexp.MustCompile(`(lockd run [^\n` + "`" + `]*?) -- `)

// readRecipes returns the command of the leader, and a script for each other recipe. Their holds last 5 s.
func (l *alertLab) readRecipes() (leader string, jobs []string) {
	// Each start stands for another night, and none follows a failure that it could repeat.
	local := strings.NewReplacer("--hold 1h", "--hold 5s", "--again ", "",
		"--every 1d", "--every 1d --hold 5s --meta lockd_due=$minute", `"1h"`, `"5s"`, `"2h"`, `"5s"`,
		"lock_delay=1h", "lock_delay=5s", "http://127.0.0.1:8080/v1", "$API")
	for _, page := range []string{
		"docs/recipes.md", "docs/jobs.md", "docs/long-leases.md", "docs/getting-started.md", "docs/any-language.md",
		"docs/jobs-more.md", "docs/deployments.md", "docs/leaders.md", "docs/fencing.md",
	} {
		for _, block := range manual.Parse(page, manual.Read(l.t, page)) {
			text := local.Replace(block.Text())
			if block.Language == "sh" && strings.Contains(text, "/acquire") {
				if block.IsUnder("Waiting") { // it ends with the grant, and would keep the other recipes out
					text += "\n" + `curl -fsS -d "$grant" "$LOCK/release"`
				}
				if block.IsUnder("A scheduled job") {
					text = unsecuredCurlJob(text, l.NodeURLs())
				}
				jobs = append(jobs, text)
			}
			for _, match := range runCommand.FindAllStringSubmatch(text, -1) {
				if strings.Contains(match[1], "election=true") { // as a job, it would wait for ever behind the leader
					leader = match[1]
				} else {
					jobs = append(jobs, match[1]+" -- true")
				}
			}
		}
	}
	if leader == "" || len(jobs) == 0 {
		l.t.Fatal("the manual has no leader, or no other recipe")
	}
	// The recipes run in step, so with one lock the same recipe could win every time.
	for i, job := range jobs {
		for _, name := range []string{"nightly", "reindex", "staging", "-n production", "jobs/backup"} {
			job = strings.ReplaceAll(job, name, fmt.Sprint(name, "-", i))
		}
		jobs[i] = job
	}
	return leader, append(jobs,
		`export LOCKD_LEASE=$(lockd acquire -w 30m --ttl 15m steps) && lockd keepalive && lockd release`,
		`sleep 2 | lockd hold --ttl 30s -w 30m jobs/held`)
}

// newRecipeHost returns a function that makes the command for a script, with what the recipes expect of their host.
func (l *alertLab) newRecipeHost() func(script string) *exec.Cmd {
	dir := l.t.TempDir()
	err := os.Symlink(proc.BuildBinary(l.t), filepath.Join(dir, "lockd"))
	for _, program := range []string{"migrate", "send-sms"} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, program), []byte("#!/bin/sh\n"), 0o700))
	}
	if err != nil {
		l.t.Fatal(err)
	}
	var runNumber atomic.Int64
	return func(script string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", script)
		cmd.Dir = dir
		number := fmt.Sprint(runNumber.Add(1))
		cmd.Env = append(l.command().Env, "PATH="+dir+":"+os.Getenv("PATH"), "API="+l.Nodes[0].URL+"/v1",
			"ANDROID=lab/pixel-7", "GITHUB_SHA=abc", "GITHUB_RUN_NUMBER="+number, "minute="+number)
		return cmd
	}
}

var ruleDuration = regexp.MustCompile(`\b(\d+)([mhd])\b`)

// startCompressedPrometheus starts a Prometheus with the alerts and the examples, in which time passes faster.
func (l *alertLab) startCompressedPrometheus() {
	dir := l.t.TempDir()
	limit := fmt.Sprint("> ", 5*compressedMinute.Seconds())
	edits := strings.NewReplacer("> 300", limit, "> 45 * 60", limit,
		`namespace="services"`, `namespace="default"`, `namespace="jobs", lock="nightly"`, `lock="stuck"`)
	minutes := map[string]int{"m": 1, "h": 60, "d": 24 * 60}
	for _, name := range []string{"lockd.rules.yml", "lockd.locks.rules.yml"} {
		rules := ruleDuration.ReplaceAllStringFunc(manual.Read(l.t, "deploy/"+name), func(duration string) string {
			match := ruleDuration.FindStringSubmatch(duration)
			n, err := strconv.Atoi(match[1])
			if err != nil {
				l.t.Fatal(err)
			}
			return fmt.Sprintf("%.0fs", float64(n*minutes[match[2]])*compressedMinute.Seconds())
		})
		writeText(l.t, filepath.Join(dir, name), edits.Replace(rules))
	}
	writeText(l.t, filepath.Join(dir, "prometheus.yml"), `{
global: {scrape_interval: 1s, evaluation_interval: 1s}, rule_files: [lockd.rules.yml, lockd.locks.rules.yml],
scrape_configs: [{job_name: lockd, file_sd_configs: [{files: [targets.yml]}],
  relabel_configs: [{target_label: cluster, replacement: production}]}]}`)
	writeTargets(l.t, dir, l.Nodes...)
	l.prometheus = runPrometheus(l.t, dir)
	l.prometheus.await(fmt.Sprint("count(lockd_node_info) == ", len(l.Nodes)))
}
