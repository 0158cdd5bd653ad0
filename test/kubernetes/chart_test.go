package kubernetestest

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/lint/support"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
)

func allValues(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("testdata/all-values.yaml")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// sampleValues returns files of values by a name for messages.
func sampleValues(t *testing.T) map[string]string {
	t.Helper()
	return map[string]string{
		"defaults": "{}",
		"all":      allValues(t),
		"manual": blockOfPage(t, "Install", "yaml") + blockOfPage(t, "Back up", "yaml") +
			blockOfPage(t, "Monitor the cluster", "yaml"),
	}
}

func TestLint(t *testing.T) {
	oldest, err := common.ParseKubeVersion("1.30.0")
	if err != nil {
		t.Fatal(err)
	}
	for name, values := range sampleValues(t) {
		result := lint.RunAll(chartDir, loadValues(t, values), namespace, lint.WithKubeVersion(oldest))
		for _, message := range result.Messages {
			if message.Severity > support.InfoSev {
				t.Errorf("%s: %v", name, message)
			}
		}
		install(t, values) // Helm does not know the fields of the objects
	}
}

// changingInput matches what can differ between two syncs of Argo CD, even if it is equal twice in a row.
var changingInput = regexp.MustCompile(`helm\.sh/hook|\{\{[^}]*(\.Capabilities|\.Release\.(Revision|Is)|` +
	`\b(now|ago|lookup|getHostByName|uuidv4|shuffle|keys|values|bcrypt|htpasswd|encryptAES|rand[A-Z]\w*|gen[A-Z]\w*)\b)`)

func TestChartAlwaysRendersTheSameText(t *testing.T) {
	for name, values := range sampleValues(t) {
		if first, second := render(t, values), render(t, values); first != second {
			t.Errorf("%s: two renderings differ:\n%s\n%s", name, first, second)
		}
	}
	chart, err := loader.Load(chartDir)
	if err != nil {
		t.Fatal(err)
	}
	comment := regexp.MustCompile(`(?s)/\*.*?\*/`)
	for _, template := range chart.Templates {
		found := changingInput.Find(comment.ReplaceAll(template.Data, nil))
		if found != nil && template.Name != "templates/NOTES.txt" {
			t.Errorf("%s has %s", template.Name, found)
		}
	}
}

// cmd/lockd checks that the image has the version of the code.
func TestChartHasTheVersionOfItsImage(t *testing.T) {
	chart, err := loader.Load(chartDir)
	if err != nil {
		t.Fatal(err)
	}
	if image := install(t).node().Image; image != "lockd:v"+chart.Metadata.Version {
		t.Errorf("the chart %s runs %s", chart.Metadata.Version, image)
	}
}

func TestEveryValueHasAnEffect(t *testing.T) {
	chart, err := loader.Load(chartDir)
	if err != nil {
		t.Fatal(err)
	}
	values, all := loadValues(t, allValues(t)), render(t, allValues(t))
	checkWithout := func(parent map[string]any, key string) {
		value, found := parent[key]
		delete(parent, key)
		if without, err := Render(t.Context(), chartDir, namespace, values); err == nil && without == all {
			t.Errorf("%s has no effect, or all-values.yaml lacks it", key)
		}
		if found {
			parent[key] = value
		}
	}
	for key := range chart.Values {
		checkWithout(values, key)
	}
	for _, section := range []string{"image", "ca", "storage", "podMonitor", "prometheusRule", "backup"} {
		for key := range chart.Values[section].(map[string]any) {
			checkWithout(values[section].(map[string]any), key)
		}
	}
}

func TestSettingsBecomeVariables(t *testing.T) {
	node := install(t, allValues(t)).node()
	for name, want := range map[string]string{
		"LOCKD_LOG_LEVEL":         "debug",
		"LOCKD_MAX_CALLER_LEASES": "1000000",                             // Helm reads numbers as floats
		"LOCKD_METRICS_LOCKS":     "services/leader,costs/$$(NAMESPACE)", // Kubernetes expands $(…), and $$ to $
		"LOCKD_TIMER_SLACK":       "false",
	} {
		if got := variable(node, name).Value; got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	hosts := variable(node, "LOCKD_ALLOWED_HOSTS").Value
	if !strings.HasSuffix(hosts, ".local,lockd.example.com,locks.example.com") {
		t.Errorf("the allowed hosts are %s", hosts)
	}
}

func TestBadValuesAreRefused(t *testing.T) {
	const backup = "backup: {enabled: true, upload: {image: uploader}}\n"
	for values, want := range map[string]string{
		"replicaCount: 5":                        "replicaCount",
		"replicas: 0":                            "/replicas",
		"replicas: 2":                            "/replicas",
		"image: example.com/lockd":               "/image",
		"image: {tag: 1.10}":                     "/image/tag", // a number would lose its zero
		"createUntil: tomorrow":                  "/createUntil",
		"createUntil: 2027-13-01":                "/createUntil",
		"createUntil: 2027-01-08T25:00:00Z":      "/createUntil",
		"createUntil: 2027-01-08T17:00:00-08:00": "/createUntil", // the restore compares it as text, in UTC
		"settings: {create-until: 2027-01-08}":   "/settings/create-until",
		"settings: {await-all-nodes: false}":     "/settings/await-all-nodes",
		"settings: {create_until: 2027-01-08}":   "create_until",
		"storage: {size: 10}":                    "/storage/size",

		"access: {tokens: {}}":                                   "allow",
		"access: {allow: {}, alow: {}}":                          "alow",
		"access: {allow: {ci: lock}}":                            "/access/allow/ci",
		"access: {allow: {}, issuers: {ci: {url: example.com}}}": "audience",
		"access: {allow: {}, tokens: {a: {rules: [read]}}}":      "secret_files",

		// The chart's own clients must not replace the stored rules with a file that has only theirs.
		"podMonitor: {enabled: true}":  "declare access",
		backup:                         "access.issuers needs",
		backup + "access: {allow: {}}": "access.issuers needs",
		"backup: {enabled: true}":      "/backup/upload",
	} {
		if _, err := Render(t.Context(), chartDir, namespace, loadValues(t, values)); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", values, err, want)
		}
	}
}

// An access file replaces the rules that an upgraded cluster has stored.
func TestOnlyDeclaredAccessMakesAFile(t *testing.T) {
	for _, values := range []string{"{}", "podMonitor: {enabled: true, storedTokenSecret: lockd-metrics}"} {
		if o := install(t, values); variable(o.node(), "LOCKD_ACCESS_FILE").Name != "" {
			t.Errorf("%s: the nodes have an access file", values)
		}
	}
	for _, values := range []string{"access: {allow: {}}", blockOfPage(t, "Install", "yaml"), allValues(t)} {
		o := install(t, values, "backup: {enabled: false}")
		got := decodePart[any](t, o.configFile(t, variable(o.node(), "LOCKD_ACCESS_FILE").Value))
		if want := loadValues(t, values)["access"]; !reflect.DeepEqual(got, want) {
			t.Errorf("the file has %v, want %v", got, want)
		}
	}
}
