package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

const prometheusRuleHead = `# "make docs" generates this file from deploy/lockd.rules.yml.
#
# It needs the Prometheus Operator. Apply it once for each Prometheus, however many lockd clusters that scrapes: a
# second copy would record the same time series. docs/kubernetes.md names the label that Prometheus may select it by.
#
# An AlertmanagerConfig gets only the alerts of its own namespace. So alerts take that label from their job, which
# podmonitor.yaml names NAMESPACE/lockd. LockdHoldersDie and the alerts of single jobs keep lockd's namespace.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: lockd
  labels: {app.kubernetes.io/name: lockd}
spec:
`

var alertLabels = regexp.MustCompile(`(?m)^( +)labels: \{(severity: \w+)\}$`)

const labelsWithNamespace = `${1}labels:
${1}  ${2}
${1}  namespace: '{{ or $$labels.namespace (reReplaceAll "^(.+)/lockd$$|.*" "$$1" $$labels.job) }}'`

// addNamespaces gives alerts the Kubernetes namespace. It skips those by lockd's namespace: if one of these had the
// same name, two alerts would have equal labels, which fails the rule.
func addNamespaces(rules string) string {
	alerts := strings.SplitAfter(rules, "- alert: ")
	for i, alert := range alerts {
		if !strings.Contains(alert, "expr: namespace:") {
			alerts[i] = alertLabels.ReplaceAllString(alert, labelsWithNamespace)
		}
	}
	return strings.Join(alerts, "")
}

func TestGeneratedPrometheusRule(t *testing.T) {
	const file = "deploy/kubernetes/prometheusrule.yaml"
	var want strings.Builder
	want.WriteString(prometheusRuleHead)
	for line := range strings.Lines(addNamespaces(manual.Read(t, "deploy/lockd.rules.yml"))) {
		if line != "\n" {
			want.WriteString("  ")
		}
		want.WriteString(line)
	}
	if os.Getenv("UPDATE_DOCS") != "" {
		if err := os.WriteFile(filepath.Join(manual.Root(t), file), []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if manual.Read(t, file) != want.String() {
		t.Errorf("%s is not current; run: make docs", file)
	}
}
