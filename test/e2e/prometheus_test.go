//go:build promtool

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// prometheusServer is a Prometheus process.
type prometheusServer struct {
	t        *testing.T
	url, dir string
}

// runPrometheus starts Prometheus with the file prometheus.yml of a directory.
func runPrometheus(t *testing.T, dir string) *prometheusServer {
	t.Helper()
	listen := proc.FreeAddress(t)
	cmd := exec.Command("prometheus", "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+t.TempDir(), "--web.listen-address="+listen, "--log.level=warn")
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill() // fails only if it has ended
		cmd.Wait()
	})
	p := &prometheusServer{t, "http://" + listen, dir}
	proc.Eventually(t, proc.Patience, "Prometheus is ready", func() bool {
		return proc.GetJSON(p.url, "/api/v1/rules").StatusCode == 200
	})
	return p
}

// startPrometheus starts a Prometheus that scrapes a cluster each second, with the alerts of the repository.
func startPrometheus(t *testing.T, c *proc.Cluster) *prometheusServer {
	t.Helper()
	dir := t.TempDir()
	writeText(t, filepath.Join(dir, "prometheus.yml"), fmt.Sprintf(`{
global: {scrape_interval: 1s, evaluation_interval: 1s}, rule_files: [%q],
scrape_configs: [{job_name: lockd, file_sd_configs: [{files: [targets.yml]}]}]}`,
		filepath.Join(manual.Root(t), "deploy/lockd.rules.yml")))
	writeTargets(t, dir, c.Nodes...)
	p := runPrometheus(t, dir)
	// A counter's first sample is no increase, so nothing may happen before it.
	p.await(fmt.Sprint("count(lockd_node_info) == ", len(c.Nodes)))
	// Until the next evaluation, alerts about the nodes that were scraped last are still pending.
	p.awaitEvaluation()
	return p
}

// writeTargets replaces the targets of the Prometheus in a directory.
func writeTargets(t *testing.T, dir string, nodes ...*proc.Node) {
	t.Helper()
	var targets []string
	for _, n := range nodes {
		targets = append(targets, instanceOf(n))
	}
	writeText(t, filepath.Join(dir, "new"), "[{targets: ["+strings.Join(targets, ", ")+"]}]")
	if err := os.Rename(filepath.Join(dir, "new"), filepath.Join(dir, "targets.yml")); err != nil {
		t.Fatal(err)
	}
}

func instanceOf(n *proc.Node) string { return strings.TrimPrefix(n.URL, "http://") }

func writeText(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// get decodes the field "data" of a response.
func (p *prometheusServer) get(path string, data any) {
	p.t.Helper()
	text, err := json.Marshal(proc.GetJSON(p.url, "/api/v1/"+path).RequireStatus(p.t, 200).Body["data"])
	if err != nil {
		p.t.Fatal(err)
	}
	if err := json.Unmarshal(text, data); err != nil {
		p.t.Fatal(err)
	}
}

// query returns the current values of an expression.
func (p *prometheusServer) query(expr string) (values []float64) {
	p.t.Helper()
	var data struct{ Result []struct{ Value [2]any } }
	p.get("query?query="+url.QueryEscape(expr), &data)
	for _, sample := range data.Result {
		value, err := strconv.ParseFloat(sample.Value[1].(string), 64)
		if err != nil {
			p.t.Fatal(err)
		}
		values = append(values, value)
	}
	return values
}

// await waits until an expression has a result.
func (p *prometheusServer) await(expr string) {
	p.t.Helper()
	p.poll(proc.Patience, "Prometheus has a result for "+expr, func() bool { return len(p.query(expr)) > 0 })
}

// poll is proc.Eventually at a pace that suits data which change once a second.
func (p *prometheusServer) poll(limit time.Duration, description string, condition func() bool) {
	p.t.Helper()
	pace := time.Tick(250 * time.Millisecond)
	proc.Eventually(p.t, limit, description, func() bool {
		<-pace
		return condition()
	})
}

// awaitEvaluation waits until all rules have been evaluated anew, and fails the test if one has an error.
func (p *prometheusServer) awaitEvaluation() {
	p.t.Helper()
	since := time.Now()
	p.poll(proc.Patience, "Prometheus evaluates the rules", func() bool {
		var data struct {
			Groups []struct {
				LastEvaluation time.Time // when the last complete one began
				Rules          []struct{ Name, LastError string }
			}
		}
		p.get("rules", &data)
		if len(data.Groups) == 0 {
			return false
		}
		for _, rule := range data.Groups[0].Rules {
			if rule.LastError != "" {
				p.t.Fatalf("%s: %s", rule.Name, rule.LastError)
			}
		}
		return data.Groups[0].LastEvaluation.After(since)
	})
}

// useEveryFeature takes a lock, waits for it, renews it and makes a backup.
func useEveryFeature(t *testing.T, url string) {
	t.Helper()
	const lock = "/v1/namespaces/jobs/locks/nightly"
	release := func(granted proc.Response) {
		proc.PostJSON(url, lock+"/release", map[string]any{"lease": granted.StringField("lease")}).RequireStatus(t, 200)
	}
	first := proc.PostJSON(url, lock+"/acquire", nil).RequireStatus(t, 200)
	proc.PostJSON(url, "/v1/leases/"+first.StringField("lease")+"/keepalive", nil).RequireStatus(t, 200)
	second := make(chan proc.Response)
	go func() { second <- proc.PostJSON(url, lock+"/acquire", map[string]any{"wait": "1m"}) }()
	proc.Eventually(t, proc.Patience, "the second client waits", func() bool {
		return proc.GetJSON(url, lock).NumberField("queue_length") == 1
	})
	release(first)
	release((<-second).RequireStatus(t, 200))
	backup, err := proc.OpenStream(t.Context(), url, "/v1/cluster/backup", "")
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()
	if _, err := io.Copy(io.Discard, backup); err != nil {
		t.Fatal(err)
	}
}

// dashboardPanel is a panel of the Grafana dashboard.
type dashboardPanel struct {
	Title, Type string
	Panels      []dashboardPanel // of a collapsed row
	Targets     []struct{ Expr string }
	FieldConfig struct {
		Defaults struct {
			Thresholds struct {
				Steps []struct {
					Color string
					Value float64
				}
			}
		}
	}
}

// color returns the color that the thresholds of a stat panel give to the result of its query.
func (panel dashboardPanel) color(values []float64) string {
	steps := panel.FieldConfig.Defaults.Thresholds.Steps
	color := steps[0].Color
	for _, step := range steps[1:] {
		if len(values) > 0 && values[0] >= step.Value {
			color = step.Color
		}
	}
	return color
}

// Every panel has data while the cluster works. No panel is green, or draws a line, when it has nothing to go by.
func TestDashboardOnRealNodes(t *testing.T) {
	t.Parallel()
	var dashboard struct{ Panels []dashboardPanel }
	text := manual.Read(t, "deploy/grafana/lockd.json")
	if err := json.Unmarshal([]byte(text), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, row := range dashboard.Panels {
		dashboard.Panels = append(dashboard.Panels, row.Panels...)
	}
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--metrics-locks", "jobs/gpus"}})
	p := startPrometheus(t, c)
	useEveryFeature(t, c.Nodes[0].URL)
	lockd(t, "run", "--addr", c.Nodes[0].URL, "--meta", "overdue_after=1h", "jobs/gpus", "--", "true")
	proc.PostJSON(c.Nodes[0].URL, "/v1/namespaces/jobs/locks/gpus/acquire",
		map[string]any{"mode": "permit", "limit": 2, "owner": "trainer", "ttl": "1h"}).RequireStatus(t, 200)

	// The selector offers the nodes. The queries below select the one that has served the requests.
	if !strings.Contains(text, "}, instance)") {
		t.Error("the dashboard has no selector for the node")
	}
	variables := strings.NewReplacer("$__rate_interval", "5s", ":1m]", ":1s]", "$instance", instanceOf(c.Nodes[0]),
		"$job", "lockd", "$cluster", "", "${lock:regex}", "gpus")
	awaitColor := func(panel dashboardPanel, want ...string) {
		t.Helper()
		p.poll(proc.Patience, fmt.Sprint(panel.Title, " is one of ", want), func() bool {
			return slices.Contains(want, panel.color(p.query(variables.Replace(panel.Targets[0].Expr))))
		})
	}
	awaitLines := func(panel dashboardPanel, want bool) {
		t.Helper()
		for _, target := range panel.Targets {
			expr := variables.Replace(target.Expr)
			proc.Eventually(t, proc.Patience, fmt.Sprintf("%s has data: %t: %s", panel.Title, want, expr), func() bool {
				return len(p.query(expr)) > 0 == want
			})
		}
	}
	for _, panel := range dashboard.Panels {
		awaitLines(panel, true)
		if panel.Type == "stat" {
			awaitColor(panel, "green", "text")
		}
	}
	p.awaitEvaluation()

	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	for _, panel := range dashboard.Panels {
		if panel.Title == "Groups without a leader" || panel.Title == "Deadlocks" {
			awaitColor(panel, "red")
		}
	}

	c.Nodes[0].Kill()
	p.await("sum(up) == 0")
	for _, panel := range dashboard.Panels {
		if panel.Type == "stat" {
			awaitColor(panel, "red")
		} else {
			awaitLines(panel, false)
		}
	}
}
