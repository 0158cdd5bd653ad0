package kubernetestest

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"
)

// kubectl apply fails on an object whose kind the cluster does not know.
func TestKustomizationNeedsNoOperator(t *testing.T) {
	objects, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), manifests)
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects.Resources() {
		if strings.Contains(o.GetGvk().Group, ".") {
			t.Errorf("%s is a custom resource", o.CurId())
		}
	}
}

// Installations in two namespaces have the same names of pods. The label cluster belongs to whoever runs Prometheus.
func TestPodMonitorKeepsNamespacesApart(t *testing.T) {
	var monitor struct {
		Spec struct {
			PodMetricsEndpoints []struct {
				Relabelings []struct {
					SourceLabels []string
					TargetLabel  string
				}
			}
		}
	}
	if err := yaml.Unmarshal(readFile(t, "podmonitor.yaml"), &monitor); err != nil {
		t.Fatal(err)
	}
	sources := make(map[string]string)
	for _, r := range monitor.Spec.PodMetricsEndpoints[0].Relabelings {
		sources[r.TargetLabel] = strings.Join(r.SourceLabels, ";")
	}
	if _, setsCluster := sources["cluster"]; setsCluster || sources["job"] != "__meta_kubernetes_namespace" {
		t.Errorf("the labels come from %v", sources)
	}
}

// The generator only edits text, so this checks that the result means the same, apart from the alerts' namespace.
func TestPrometheusRuleHasTheRules(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(manifests, "../lockd.rules.yml"))
	if err != nil {
		t.Fatal(err)
	}
	var rules any
	decodeStrictly(t, text, &rules)
	var object map[string]any
	namespaceLabel := regexp.MustCompile(`(?m)^ +namespace: '.*'\n`)
	decodeStrictly(t, namespaceLabel.ReplaceAll(readFile(t, "prometheusrule.yaml"), nil), &object)
	if object["kind"] != "PrometheusRule" || !reflect.DeepEqual(object["spec"], rules) {
		t.Error("prometheusrule.yaml differs from lockd.rules.yml; run: make docs")
	}
}
