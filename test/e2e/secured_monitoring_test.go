//go:build slow && promtool

package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// startPrometheus starts a Prometheus with these rules, which scrapes the nodes each second with a token for metrics.
func (s *securedCluster) startPrometheus(rules string) *prometheusServer {
	s.t.Helper()
	dir := s.t.TempDir()
	writeText(s.t, filepath.Join(dir, "rules.yml"), rules)
	token, _ := s.newToken("prometheus", "metrics")
	writeText(s.t, filepath.Join(dir, "prometheus.yml"), fmt.Sprintf(`{
global: {scrape_interval: 1s, evaluation_interval: 1s}, rule_files: [rules.yml],
scrape_configs: [{job_name: lockd, authorization: {credentials: %q}, file_sd_configs: [{files: [targets.yml]}]}]}`,
		token))
	writeTargets(s.t, dir, s.Nodes...)
	return runPrometheus(s.t, dir)
}

func (s *securedCluster) firstRunningNode() *proc.Node {
	return s.Nodes[slices.IndexFunc(s.Nodes, (*proc.Node).IsRunning)]
}

// readAsAdmin decodes the response to a GET. A majority of the nodes must be running.
func (s *securedCluster) readAsAdmin(path string, to any) {
	s.t.Helper()
	response := s.askAsAdmin(s.firstRunningNode(), lockclient.Request{Method: "GET", Path: path})
	text, err := json.Marshal(response.RequireStatus(s.t, 200).Body)
	if err == nil {
		err = json.Unmarshal(text, to)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}
