package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

// The clusters of the measurement "scale".
const (
	threeNodes = "3 capped nodes"
	nineNodes  = "9 capped nodes"
)

// scaleOptions describe both clusters, which differ only in their number of nodes.
type scaleOptions struct {
	share                          float64 // of a core, for each node
	period                         time.Duration
	groups, goroutines, namespaces int
}

func (o scaleOptions) quota() time.Duration { return time.Duration(o.share * float64(o.period)) }

func startCappedClusters(h *harness, o options) (all []measuredServer) {
	image := buildImage(h, o.lockd)
	var containers []string
	for _, size := range []struct {
		name  string
		nodes int
	}{{threeNodes, 3}, {nineNodes, 9}} {
		cluster := proc.Options{NodeCount: size.nodes, NodeArgs: []string{"--groups", strconv.Itoa(o.scale.groups)}}
		s := startNodes(h, o, cluster, func(n *proc.Node) int {
			container := startContainer(h, image, n)
			containers = append(containers, container)
			id, err := strconv.Atoi(h.run("docker", "inspect", "--format", "{{.State.Pid}}", container))
			h.check(err)
			return id
		})
		s.name, s.isProfiled = size.name, o.profileDir != ""
		all = append(all, s)
	}
	// The cap comes last, because it would only slow the start.
	h.run("docker", append([]string{"update", "--cpu-period", fmt.Sprint(o.scale.period.Microseconds()),
		"--cpu-quota", fmt.Sprint(o.scale.quota().Microseconds())}, containers...)...)
	return all
}

// startContainer runs a node on the host's loopback interface and disk, as the other measurements do.
func startContainer(h *harness, image string, n *proc.Node) (name string) {
	name, dir := "lockd-compare-"+strings.ToLower(rand.Text()), filepath.Dir(n.DataDir)
	h.Cleanup(func() { h.remove("docker", "rm", "--force", name) })
	h.run("docker", append([]string{"run", "--detach", "--name", name, "--network", "host",
		"--user", strconv.Itoa(os.Getuid()), "--volume", dir + ":" + dir, image, "/lockd"}, n.Args...)...)
	return name
}

var libraryPath = regexp.MustCompile(`/\S+`)

// buildImage builds an image of the binary and its shared libraries, which needs no registry.
func buildImage(h *harness, binary string) (tag string) {
	dir := h.TempDir()
	root := filepath.Join(dir, "root")
	h.check(os.Mkdir(root, 0o755))
	h.run("cp", binary, filepath.Join(root, "lockd"))
	libraries, err := exec.Command("ldd", binary).CombinedOutput()
	if err != nil && !strings.Contains(string(libraries), "not a dynamic executable") {
		h.Fatalf("ldd %s: %v: %s", binary, err, libraries)
	}
	for _, path := range libraryPath.FindAllString(string(libraries), -1) {
		h.run("cp", "--parents", "--dereference", path, root)
	}
	h.check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM scratch\nCOPY root /\n"), 0o644))
	tag = "lockd-compare:" + strings.ToLower(rand.Text())
	h.run("docker", "build", "--quiet", "--tag", tag, dir)
	h.Cleanup(func() { h.remove("docker", "rmi", tag) })
	return tag
}

// writeCPUShares shows what limits a capped cluster. The nodes are the limit if they use their whole share while
// the client and the nodes together leave a part of the machine idle.
func writeCPUShares(out io.Writer, share float64, m measurement, result measurementResult) error {
	var b strings.Builder
	b.WriteString("| cluster | each node, % of its cap | client, % of a core | client and nodes, % of the machine |\n" +
		"| --- | --- | ---: | ---: |\n")
	for _, server := range m.servers {
		reports := result.reports[server][0]
		percent := func(seconds func(*load.Report) float64) float64 {
			return medianOver(reports, func(r *load.Report) float64 { return 100 * seconds(r) / r.Seconds })
		}
		var nodes []float64
		for i := range reports[0].Servers {
			nodes = append(nodes, percent(func(r *load.Report) float64 { return r.Servers[i].CPUSeconds })/share)
		}
		client := percent(func(r *load.Report) float64 { return r.ClientCPUSeconds })
		all := percent(func(r *load.Report) float64 { return r.ClientCPUSeconds + r.ServerCPUSeconds() })
		fmt.Fprintf(&b, "| %s | %s | %.0f | %.0f |\n", server, joinRounded(nodes), client, all/float64(runtime.NumCPU()))
	}
	_, err := io.WriteString(out, b.String()+"\n")
	return err
}
