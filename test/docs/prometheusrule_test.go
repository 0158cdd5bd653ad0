package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

const chartRulesHead = "# \"make docs\" generates these rules from deploy/lockd.rules.yml.\n#\n"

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

// A chart cannot read files outside its directory, so it has a copy of the rules for its PrometheusRule.
func TestGeneratedRulesOfTheChart(t *testing.T) {
	const file = "deploy/helm/lockd/files/rules.yml"
	want := chartRulesHead + addNamespaces(manual.Read(t, "deploy/lockd.rules.yml"))
	if os.Getenv("UPDATE_DOCS") != "" {
		if err := os.WriteFile(filepath.Join(manual.Root(t), file), []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if manual.Read(t, file) != want {
		t.Errorf("%s is not current; run: make docs", file)
	}
}
