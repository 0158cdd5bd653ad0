//go:build promtool

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v4"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// Two lockd clusters are down in one Kubernetes cluster, whose Prometheus has the external label cluster. The manual's
// route notifies for each on its own. Pages and tickets keep the external label, and have the Kubernetes namespace that
// the Operator requires of the alerts for an AlertmanagerConfig.
func TestAlertsOfTheOperatorAreRouted(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	got := make(map[string]bool)
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var notification struct {
			Receiver    string
			GroupLabels map[string]string
			Alerts      []struct{ Labels map[string]string }
		}
		if err := json.NewDecoder(r.Body).Decode(&notification); err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		for _, a := range notification.Alerts {
			name, namespace := a.Labels["alertname"], a.Labels["namespace"]
			got[fmt.Sprint(notification.Receiver, " ", notification.GroupLabels, " ", name, " ", namespace)] = true
		}
	}))
	t.Cleanup(webhook.Close)

	dir := t.TempDir()
	var rule struct{ Spec any }
	rules := manual.Read(t, "deploy/kubernetes/prometheusrule.yaml")
	delay := regexp.MustCompile(`(alert: Lockd(?:NoMajority|NodeDown)\n.*\n *for:) \w+`)
	decodeYAML(t, delay.ReplaceAllString(rules, "$1 0s"), &rule)
	writeYAML(t, filepath.Join(dir, "rules.yml"), rule.Spec)
	var ofManual struct{ Alerting any }
	alerting := manual.Blocks(t, "docs/monitoring.md", "Route the alerts")[0].Text()
	decodeYAML(t, strings.Replace(alerting, "localhost:9093", startAlertmanager(t, webhook.URL), 1), &ofManual)
	writeYAML(t, filepath.Join(dir, "prometheus.yml"), m{
		"global": m{
			"scrape_interval": "1s", "evaluation_interval": "1s", "external_labels": m{"cluster": "production"},
		},
		"rule_files":     []string{"rules.yml"},
		"scrape_configs": []m{scrapeConfigOfPodMonitor(t, "blue"), scrapeConfigOfPodMonitor(t, "green")},
		"alerting":       ofManual.Alerting,
	})
	p := runPrometheus(t, dir)

	want := map[string]bool{
		"pager map[cluster:production job:blue/lockd] LockdNoMajority blue":   true,
		"pager map[cluster:production job:green/lockd] LockdNoMajority green": true,
		"tickets map[cluster:production job:blue/lockd] LockdNodeDown blue":   true,
		"tickets map[cluster:production job:green/lockd] LockdNodeDown green": true,
	}
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		t.Logf("the notifications are %v", got)
	}()
	p.poll(proc.Patience, fmt.Sprint("the notifications are ", want), func() bool {
		mu.Lock()
		defer mu.Unlock()
		return maps.Equal(got, want)
	})
	p.await(`absent(ALERTS{alertname="LockdAllNodesMissing"})`)
}

// A second job that fails must not hide in the notification of the first.
func TestEachJobHasItsOwnGroupOfAlerts(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	got := make(map[string]bool)
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var notification struct {
			Receiver    string
			GroupLabels map[string]string
		}
		if err := json.NewDecoder(r.Body).Decode(&notification); err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		got[notification.Receiver+" "+notification.GroupLabels["namespace"]+"/"+notification.GroupLabels["lock"]] = true
	}))
	t.Cleanup(webhook.Close)
	alert := func(name, severity, namespace, lock string) m {
		return m{"labels": m{"alertname": name, "severity": severity, "job": "lockd", "namespace": namespace, "lock": lock}}
	}
	proc.PostJSON("http://"+startAlertmanager(t, webhook.URL), "/api/v2/alerts", []m{
		alert("LockdJobRunFailed", "ticket", "a", "nightly"),
		alert("LockdJobRunFailed", "ticket", "b", "nightly"),
		alert("LockdNobodyLeads", "page", "a", "leader"),
	}).RequireStatus(t, http.StatusOK)
	want := map[string]bool{"tickets a/nightly": true, "tickets b/nightly": true, "pager a/leader": true}
	proc.Eventually(t, proc.Patience, fmt.Sprint("the notifications are ", want), func() bool {
		mu.Lock()
		defer mu.Unlock()
		return maps.Equal(got, want)
	})
}

// scrapeConfigOfPodMonitor returns what the Operator makes of the PodMonitor in a namespace, whose only pod is down.
func scrapeConfigOfPodMonitor(t *testing.T, namespace string) m {
	var monitor struct {
		Spec struct {
			Endpoints []struct{ Relabelings []m } `yaml:"podMetricsEndpoints"`
		}
	}
	spelling := strings.NewReplacer("sourceLabels", "source_labels", "targetLabel", "target_label")
	decodeYAML(t, spelling.Replace(manual.Read(t, "deploy/kubernetes/podmonitor.yaml")), &monitor)
	pod := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(pod.Close)
	ofOperator := []m{{"source_labels": []string{"__meta_kubernetes_namespace"}, "target_label": "namespace"}}
	return m{
		"job_name":        "podMonitor/" + namespace + "/lockd/0",
		"relabel_configs": append(ofOperator, monitor.Spec.Endpoints[0].Relabelings...),
		"static_configs": []m{{
			"targets": []string{pod.Listener.Addr().String()},
			"labels":  m{"__meta_kubernetes_namespace": namespace, "__meta_kubernetes_pod_name": "lockd-0"},
		}},
	}
}

// startAlertmanager starts Alertmanager with the manual's receivers and route, and returns its address. All receivers
// call one webhook.
func startAlertmanager(t *testing.T, webhook string) (addr string) {
	blocks := manual.Blocks(t, "docs/monitoring.md", "Route the alerts")
	var receivers, routes []any
	decodeYAML(t, regexp.MustCompile(`https://\w+\.example\.com`).ReplaceAllString(blocks[1].Text(), webhook), &receivers)
	decodeYAML(t, blocks[2].Text(), &routes)
	receivers = append(receivers, m{"name": "others", "webhook_configs": []m{{"url": webhook}}})
	dir, addr := t.TempDir(), proc.FreeAddress(t)
	config := filepath.Join(dir, "alertmanager.yml")
	writeYAML(t, config, m{
		"route":     m{"receiver": "others", "group_wait": "0s", "group_interval": "1s", "routes": routes},
		"receivers": receivers,
	})
	cmd := exec.Command("prometheus-alertmanager", "--config.file="+config, "--storage.path="+dir,
		"--web.listen-address="+addr, "--cluster.listen-address=", "--log.level=warn")
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill() // fails only if it has exited
		cmd.Wait()
	})
	proc.Eventually(t, proc.Patience, "Alertmanager is ready", func() bool {
		return proc.GetJSON("http://"+addr, "/api/v2/status").StatusCode == 200
	})
	return addr
}

func decodeYAML(t *testing.T, text string, into any) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(text), into); err != nil {
		t.Fatal(err)
	}
}

func writeYAML(t *testing.T, name string, value any) {
	t.Helper()
	text, err := yaml.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	writeText(t, name, string(text))
}
