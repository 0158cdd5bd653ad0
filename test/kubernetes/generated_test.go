package kubernetestest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const generatedHead = "# \"make docs\" generates this file from deploy/helm/lockd.\n#\n"

func TestGeneratedManifests(t *testing.T) {
	// The manifests declare no access, so Prometheus needs a stored token.
	optional := install(t, "podMonitor: {enabled: true, storedTokenSecret: lockd-metrics}",
		"prometheusRule: {enabled: true}")
	for name, text := range map[string]string{
		"lockd.yaml":          render(t),
		"podmonitor.yaml":     string(optional.custom["PodMonitor"]),
		"prometheusrule.yaml": string(optional.custom["PrometheusRule"]),
	} {
		want := generatedHead + strings.TrimSpace(text) + "\n"
		if os.Getenv("UPDATE_DOCS") != "" {
			if err := os.WriteFile(filepath.Join(manifests, name), []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if string(readFile(t, name)) != want {
			t.Errorf("deploy/kubernetes/%s is not current; run: make docs", name)
		}
	}
}
