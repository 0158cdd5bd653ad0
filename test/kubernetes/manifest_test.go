// Package kubernetestest checks deploy/kubernetes against the types of Kubernetes and against kustomize. It is
// a Go module of its own, so that lockd does not depend on them.
package kubernetestest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

// decodeStrictly refuses unknown and repeated fields, as the API server does.
func decodeStrictly(t *testing.T, document []byte, to any) {
	t.Helper()
	text, err := yaml.YAMLToJSONStrict(document)
	if err != nil {
		t.Fatal(err)
	}
	problems, err := json.UnmarshalStrict(text, to)
	if err := errors.Join(append(problems, err)...); err != nil {
		t.Errorf("%v in\n%s", err, document)
	}
}

const manifests = "../../deploy/kubernetes"

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(manifests, name))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// findSource returns where a container gets a variable from.
func findSource(t *testing.T, c core.Container, name string) *core.EnvVarSource {
	t.Helper()
	i := slices.IndexFunc(c.Env, func(v core.EnvVar) bool { return v.Name == name })
	if i < 0 || c.Env[i].ValueFrom == nil {
		t.Fatalf("%s has no source", name)
	}
	return c.Env[i].ValueFrom
}

// checkClusterList checks that LOCKD_CLUSTER names exactly the pods. With more, a new cluster never starts.
func checkClusterList(t *testing.T, set apps.StatefulSet, settings core.ConfigMap) {
	t.Helper()
	var want []string
	for i := range *set.Spec.Replicas {
		want = append(want, fmt.Sprintf("%s-%d=%[1]s-%[2]d.%s:7080", set.Name, i, set.Spec.ServiceName))
	}
	ref := findSource(t, set.Spec.Template.Spec.Containers[0], "LOCKD_CLUSTER").ConfigMapKeyRef
	if ref == nil || ref.Name != settings.Name || settings.Data[ref.Key] != strings.Join(want, ",") {
		t.Errorf("LOCKD_CLUSTER comes from %v, and %s has %v; want %v", ref, settings.Name, settings.Data, want)
	}
}

func TestManifest(t *testing.T) {
	manifest := readFile(t, "lockd.yaml")
	var (
		set       apps.StatefulSet
		settings  core.ConfigMap
		budget    policy.PodDisruptionBudget
		services  = map[string]core.Service{}
		selectors []map[string]string
	)
	for document := range bytes.SplitSeq(manifest, []byte("\n---\n")) {
		var kind meta.TypeMeta
		if err := yaml.Unmarshal(document, &kind); err != nil {
			t.Fatal(err)
		}
		switch kind.APIVersion + " " + kind.Kind {
		case "apps/v1 StatefulSet":
			decodeStrictly(t, document, &set)
			selectors = append(selectors, set.Spec.Selector.MatchLabels)
		case "policy/v1 PodDisruptionBudget":
			decodeStrictly(t, document, &budget)
			selectors = append(selectors, budget.Spec.Selector.MatchLabels)
		case "v1 ConfigMap":
			decodeStrictly(t, document, &settings)
		case "v1 Service":
			var s core.Service
			decodeStrictly(t, document, &s)
			services[s.Name] = s
			selectors = append(selectors, s.Spec.Selector)
		default:
			t.Errorf("unexpected %s %s", kind.APIVersion, kind.Kind)
		}
	}
	if len(selectors) != 4 {
		t.Errorf("%d objects, want 4", len(selectors))
	}
	for _, s := range selectors {
		if len(s) == 0 || !labels.SelectorFromSet(s).Matches(labels.Set(set.Spec.Template.Labels)) {
			t.Errorf("the selector %v does not select the pods", s)
		}
	}
	if s := services[set.Spec.ServiceName]; s.Spec.ClusterIP != core.ClusterIPNone || !s.Spec.PublishNotReadyAddresses {
		t.Errorf("%q gives the pods no names before they are ready", set.Spec.ServiceName)
	}

	pod := set.Spec.Template.Spec
	if !slices.Contains(pod.Containers[0].Env, core.EnvVar{Name: "LOCKD_REJOIN_IF_EMPTY", Value: "true"}) {
		t.Error("a pod with an empty volume never returns")
	}
	checkClusterList(t, set, settings)
	zone := findSource(t, pod.Containers[0], "LOCKD_ZONE").FieldRef
	if zone == nil || zone.FieldPath != "metadata.labels['"+core.LabelTopologyZone+"']" {
		t.Errorf("the zone comes from %v", zone)
	}
	if set.Spec.PersistentVolumeClaimRetentionPolicy != nil {
		t.Error("scaling to 0 must not delete the data")
	}
	if set.Spec.PodManagementPolicy != apps.ParallelPodManagement {
		t.Error("the second pod waits for the first to be ready, which waits for all pods")
	}
	for _, probe := range []*core.Probe{pod.Containers[0].StartupProbe, pod.Containers[0].LivenessProbe} {
		if probe.HTTPGet.Path != "/healthz" {
			t.Errorf("the probe of %s restarts a pod that waits for the others", probe.HTTPGet.Path)
		}
	}
	const backoffResetSeconds = 600
	if p := pod.Containers[0].StartupProbe; p.PeriodSeconds*p.FailureThreshold <= backoffResetSeconds {
		t.Error("the kubelet delays the restarts of a pod that waits to be admitted")
	}
	const shutdownSeconds, dnsCacheSeconds = 10, 30
	if set.Spec.MinReadySeconds <= dnsCacheSeconds {
		t.Error("a rollout continues while a peer may have the old address of the last pod")
	}
	if l := pod.Containers[0].Lifecycle; l == nil || l.PreStop == nil || l.PreStop.Sleep == nil {
		t.Error("preStop must be a sleep action, because the image has no shell")
	} else if l.PreStop.Sleep.Seconds+shutdownSeconds > *pod.TerminationGracePeriodSeconds {
		t.Error("the grace period is too short for the pause and the shutdown")
	} else if l.PreStop.Sleep.Seconds <= dnsCacheSeconds {
		t.Error("an evicted pod stops while a peer may have the old address of the last pod")
	}
	if spread := pod.TopologySpreadConstraints; len(spread) != 1 || spread[0].TopologyKey != core.LabelTopologyZone ||
		!labels.Equals(spread[0].LabelSelector.MatchLabels, set.Spec.Selector.MatchLabels) {
		t.Errorf("the pods are not spread over zones: %v", spread)
	}
}
