package kubernetestest

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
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

// The generators only edit text, so this checks that the result means the same, apart from the alerts' namespace.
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

func TestPodMonitorSendsTheDeclaredToken(t *testing.T) {
	type podMonitor struct {
		Spec struct {
			PodMetricsEndpoints []struct {
				Authorization struct{ Credentials core.SecretKeySelector }
				TLSConfig     struct {
					CA struct{ Secret core.SecretKeySelector }
				}
			}
		}
	}
	o := install(t, "{access: {allow: {}}, ca: {secretName: mine}}", blockOfPage(t, "Monitor the cluster", "yaml"))
	endpoint := decodePart[podMonitor](t, o.custom["PodMonitor"]).Spec.PodMetricsEndpoints[0]
	token := o.access(t).Tokens["prometheus"]
	if !slices.Equal(token.Rules, []string{"metrics"}) {
		t.Errorf("Prometheus has the rules %v", token.Rules)
	}
	volume, key := findFile(t, o.set.Spec.Template.Spec, o.node(), token.SecretFiles[0])
	if sent := endpoint.Authorization.Credentials; sent.Name != volume.Secret.SecretName || sent.Key != key {
		t.Errorf("Prometheus sends %v, but the nodes expect %s of %s", sent, key, volume.Secret.SecretName)
	}
	if ca := endpoint.TLSConfig.CA.Secret; ca.Name != "mine" || ca.Key != core.TLSCertKey {
		t.Errorf("Prometheus trusts %v", ca)
	}
}

// A rotation needs a second file.
func TestValuesCanDeclareTheTokenOfPrometheus(t *testing.T) {
	o := install(t, `
podMonitor: {enabled: true}
access: {allow: {}, tokens: {prometheus: {rules: [metrics], secret_files: [/etc/lockd/tokens/prometheus, /old]}}}`)
	if files := o.access(t).Tokens["prometheus"].SecretFiles; len(files) != 2 {
		t.Errorf("the token has the files %v", files)
	}
}

func TestCertManagerMakesTheNodesCA(t *testing.T) {
	type certificate struct {
		Spec struct {
			SecretName, Duration string
			IsCA                 bool
			IssuerRef            struct{ Name string }
			PrivateKey           struct{ RotationPolicy string }
		}
	}
	o := install(t, "ca: {certManager: true, secretName: mine}")
	spec := decodePart[certificate](t, o.custom["Certificate"]).Spec
	if !spec.IsCA || spec.Duration != "87600h" || spec.PrivateKey.RotationPolicy != "Never" {
		t.Errorf("this is no CA that lasts ten years and keeps its key: %+v", spec)
	}
	issuer := decodePart[struct{ Metadata struct{ Name string } }](t, o.custom["Issuer"])
	if spec.IssuerRef.Name != issuer.Metadata.Name {
		t.Errorf("the issuer is %s, not %s", issuer.Metadata.Name, spec.IssuerRef.Name)
	}
	for name, want := range map[string]string{
		"LOCKD_PEER_CA": core.TLSCertKey, "LOCKD_PEER_CA_KEY": core.TLSPrivateKeyKey,
	} {
		volume, key := findFile(t, o.set.Spec.Template.Spec, o.node(), variable(o.node(), name).Value)
		if volume.Secret.SecretName != spec.SecretName || key != want {
			t.Errorf("%s is %s of %s", name, key, volume.Secret.SecretName)
		}
	}
}
