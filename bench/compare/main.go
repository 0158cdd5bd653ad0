// Command compare measures a cluster of lockd through its clients, beside etcd and Redis on the same machine. It prints
// the tables of docs/performance.md and bench/README.md, between the same markers as there. The latter has the method.
//
//	go run -C bench/compare . --etcd PATH
//
// The command builds lockd and starts the servers with data in a temporary directory. It measures them in turn, in
// several rounds, and prints the medians. The servers that are not measured are idle. With --goals, it also checks the
// results against performance_goals.go, which is for developers.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"lockd/internal/testing/proc"
)

type options struct {
	nodes, rounds, namespaces        int
	duration, warmup, memoryDuration time.Duration
	onlyMeasurements                 string
	minimalClient, isOpen, showGoals bool
	updatesPages                     bool
	workDir, profileDir              string
	lockd, baseline, etcd, redis     string // paths of binaries
	etcdctl, python, java            string
	javaWarmup                       time.Duration
	memoryLocks                      int
	scale                            scaleOptions
	overload                         overloadOptions

	ca    *certificateAuthority
	round int // the current one, from 0
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	o := parseFlags()
	h := &harness{workDir: o.workDir, interrupted: ctx.Done()}
	h.check(o.validate())
	compareServers(ctx, h, o)
	h.cleanUp(0)
	if h.failed {
		os.Exit(1)
	}
}

func parseFlags() (o options) {
	flag.IntVar(&o.nodes, "nodes", 3, "`number` of nodes of each cluster")
	flag.IntVar(&o.rounds, "rounds", 3, "`number` of rounds; medians are printed")
	flag.IntVar(&o.namespaces, "namespaces", 64, "`number` of namespaces for own locks; 0: one for each goroutine")
	flag.DurationVar(&o.duration, "duration", 2*time.Second, "`time` measured each time")
	flag.DurationVar(&o.warmup, "warmup", time.Second, "`time` of warm-up before each measurement")
	flag.StringVar(&o.onlyMeasurements, "only", "",
		"`list` of measurements, such as pair/256,hot; default: all but java, ordinary, memory, scale and overload")
	flag.BoolVar(&o.minimalClient, "minimal-client", false,
		"measure the servers alone: a minimal HTTP client, a no-op server, multi-locks and cluster sizes")
	flag.BoolVar(&o.isOpen, "open", false, "measure all servers without TLS, tokens and passwords")
	flag.BoolVar(&o.showGoals, "goals", false, "also compare the results with the developers' goals")
	flag.BoolVar(&o.updatesPages, "update", false, "also replace the tables in docs/performance.md and bench/README.md")
	flag.StringVar(&o.workDir, "dir", "", "`directory` for data; default: a temporary one, removed at the end")
	flag.StringVar(&o.profileDir, "profiles", "", "`directory` for CPU profiles of lockd's nodes and client")
	flag.StringVar(&o.lockd, "lockd", "", "`path` of the binary of the measured nodes; default: built from this tree")
	flag.StringVar(&o.baseline, "baseline", "", "`path` of an older lockd, whose nodes are measured with this client")
	flag.StringVar(&o.etcd, "etcd", installed("etcd"), "`path` of etcd's binary; empty: etcd is not measured")
	flag.StringVar(&o.etcdctl, "etcdctl", installed("etcdctl"), "`path` of etcdctl; empty: run measures only lockd")
	flag.StringVar(&o.redis, "redis", installed("redis-server"), "`path` of redis-server; empty: Redis is not measured")
	flag.StringVar(&o.python, "python", installed("python3"), "`path` of Python; empty: its clients are not measured")
	flag.StringVar(&o.java, "java", installed("java"), "`path` of java, for the measurement java")
	flag.DurationVar(&o.javaWarmup, "java-warmup", time.Minute, "`time` of warm-up for the JVM, before its first round")
	flag.DurationVar(&o.memoryDuration, "memory-duration", 10*time.Minute, "`time` of the measurement memory")
	flag.IntVar(&o.memoryLocks, "memory-locks", 200_000, "`number` of held locks of the measurement memory")
	flag.Float64Var(&o.scale.share, "scale-share", 0.1, "`share` of a core for each node of the measurement scale")
	flag.DurationVar(&o.scale.period, "scale-period", 20*time.Millisecond, "`time` in which a node gets its share")
	flag.IntVar(&o.scale.groups, "scale-groups", 9, "`number` of data groups of both clusters of scale")
	flag.IntVar(&o.scale.goroutines, "scale-goroutines", 4096, "`number` of goroutines of scale")
	flag.IntVar(&o.scale.namespaces, "scale-namespaces", 1024, "`number` of namespaces of scale")
	flag.Float64Var(&o.overload.share, "overload-share", 0.1, "`share` of a core for each node of overload")
	flag.StringVar(&o.overload.plot, "overload-plot", "", "`path` of an SVG file for the curves of overload")
	flag.Parse()
	return o
}

// installed returns the path of a program, or "" if there is none.
func installed(name string) string {
	path, err := exec.LookPath(name)
	if err != nil {
		return ""
	}
	return path
}

func (o options) validate() error {
	switch {
	case o.rounds < 1 || o.nodes < 1 || o.scale.groups < 1 || o.scale.goroutines < 1:
		return errors.New("--rounds, --nodes, --scale-groups and --scale-goroutines must be at least 1")
	case o.duration <= 0 || o.warmup < 0 || o.javaWarmup < 0 || o.namespaces < 0:
		return errors.New("--duration must be above 0, and --warmup, --java-warmup and --namespaces at least 0")
	case o.memoryLocks < 1:
		return errors.New("--memory-locks must be at least 1")
	case o.memoryDuration < time.Second:
		return errors.New("--memory-duration must be at least 1s")
	case o.scale.quota() < time.Millisecond:
		return errors.New("--scale-share of --scale-period must be at least 1ms, the kernel's smallest quota")
	case o.overload.share < 0.01:
		return errors.New("--overload-share must be at least 0.01, the kernel's smallest quota")
	case o.profileDir != "" && o.lockd != "":
		return errors.New("--profiles builds its own nodes, so it cannot be combined with --lockd")
	case o.updatesPages && (o.onlyMeasurements != "" || o.baseline != "" || o.minimalClient || o.isOpen):
		return errors.New("--update cannot be combined with --only, --baseline, --minimal-client or --open")
	case o.updatesPages && (o.etcd == "" || o.etcdctl == "" || o.redis == "" || o.python == ""):
		return errors.New("--update needs --etcd, --etcdctl, --redis and --python, or the pages would lose rows")
	}
	return nil
}

// writeVersions names the other programs of the comparison, and fails if one of them does not run.
func (o options) writeVersions(out io.Writer) error {
	programs := []struct{ flag, path, versionArg string }{
		{"etcd", o.etcd, "--version"}, {"etcdctl", o.etcdctl, "version"}, {"redis", o.redis, "--version"},
		{"python", o.python, "--version"}, {"java", o.java, "--version"},
	}
	for _, p := range programs {
		version := "not measured; name its binary with --" + p.flag
		if p.path != "" {
			output, err := exec.Command(p.path, p.versionArg).Output()
			if err != nil {
				return fmt.Errorf("--%s: %w", p.flag, err)
			}
			version, _, _ = strings.Cut(string(output), "\n")
		}
		if _, err := fmt.Fprintf(out, "%s: %s\n", p.flag, version); err != nil {
			return err
		}
	}
	return nil
}

func compareServers(ctx context.Context, h *harness, o options) {
	selected, err := selectMeasurements(o)
	h.check(err)
	h.check(o.writeVersions(os.Stderr))
	h.check(o.omitEtcdWithoutLibrary(os.Stderr, selected))
	if h.workDir == "" {
		h.workDir = h.TempDir()
		h.Cleanup(func() { os.RemoveAll(h.workDir) })
	}
	h.workDir, err = filepath.Abs(h.workDir) // for Docker's volumes
	h.check(err)
	h.Cleanup(func() { h.check(proc.RemoveBinary()) })
	if !o.isOpen {
		o.ca = newCertificateAuthority(h)
	}
	if o.profileDir != "" {
		h.check(os.MkdirAll(o.profileDir, 0o755))
		o.lockd = buildWithProfiler(h)
	}
	o.lockd = cmp.Or(o.lockd, proc.BuildBinary(h))
	var todo []measurement
	var results []measurementResult
	for stage := range stageCount {
		inStage := slices.DeleteFunc(slices.Clone(selected), func(m measurement) bool { return m.stage() != stage })
		if len(inStage) > 0 {
			todo, results = append(todo, inStage...), append(results, measureRounds(ctx, h, o, inStage)...)
		}
	}
	var report strings.Builder
	h.check(writeReport(io.MultiWriter(os.Stdout, &report), o, todo, results))
	if o.updatesPages {
		root, err := proc.RepositoryRoot()
		h.check(err)
		h.check(updatePages(root, report.String()))
	}
}

// measureRounds starts the servers of one stage, measures all of todo in each round, and stops the servers.
func measureRounds(ctx context.Context, h *harness, o options, todo []measurement) []measurementResult {
	results := make([]measurementResult, len(todo))
	defer h.cleanUp(len(h.cleanups))
	servers := startServers(h, o, todo)
	if todo[0].stage() == memoryStage || todo[0].stage() == overloadStage {
		o.rounds = 1
	}
	for o.round = 0; o.round < o.rounds; o.round++ {
		for i, m := range todo {
			fmt.Fprintf(os.Stderr, "round %d of %d: %v\n", o.round+1, o.rounds, m)
			results[i].measureRound(ctx, h, o, m, servers)
		}
		slices.Reverse(servers) // so that no server always follows the same one
	}
	return results
}
