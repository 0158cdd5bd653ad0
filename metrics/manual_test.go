package metrics

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// The help texts are the reference of the metrics, so they must explain the values that queries select.
func TestEveryMetricIsExplainedByItsHelp(t *testing.T) {
	families, err := everything(t).Gather()
	if err != nil {
		t.Fatal(err)
	}
	enumerations := []string{"kind", "outcome", "phase", "reason", "result", "table", "use"}
	for _, f := range families {
		if !strings.HasSuffix(f.GetHelp(), ".") {
			t.Errorf("the help of %s is no sentence: %q", f.GetName(), f.GetHelp())
		}
		words := helpWord.FindAllString(f.GetHelp(), -1)
		for _, sample := range f.GetMetric() {
			for _, label := range sample.GetLabel() {
				if slices.Contains(enumerations, label.GetName()) && !slices.Contains(words, label.GetValue()) {
					t.Errorf("the help of %s does not mention %s=%q", f.GetName(), label.GetName(), label.GetValue())
				}
			}
		}
	}
}

var helpWord = regexp.MustCompile(`\w+`)

var quotedMetricName = regexp.MustCompile(`"(lockd_\w+)"`)

// The help texts are checked in a scrape of everything(), and a scrape omits a vector without a sample, and whatever
// nobody has added. The registry describes the former, and only the source names the latter.
func TestEveryMetricHasASample(t *testing.T) {
	reg := everything(t)
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var sampled []string
	for _, f := range families {
		sampled = append(sampled, f.GetName())
	}

	var definitions strings.Builder
	descriptions := make(chan *prometheus.Desc)
	go func() {
		defer close(descriptions)
		reg.Describe(descriptions)
	}()
	for description := range descriptions {
		definitions.WriteString(description.String())
	}
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		if !strings.HasSuffix(name, "_test.go") {
			definitions.Write(readFile(t, name))
		}
	}
	defined := make(map[string]bool)
	for _, match := range quotedMetricName.FindAllStringSubmatch(definitions.String(), -1) {
		defined[match[1]] = true
	}

	for name := range defined {
		if !slices.Contains(sampled, name) {
			t.Errorf("%s has no sample in everything(), so no test checks its help", name)
		}
	}
	for _, name := range sampled {
		if !defined[name] {
			t.Errorf("this test cannot find the definition of %s: write the name as one string", name)
		}
	}
}
