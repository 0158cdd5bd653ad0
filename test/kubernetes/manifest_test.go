// Package kubernetestest checks deploy/kubernetes against the types of Kubernetes and against kustomize. It is
// a Go module of its own, so that lockd does not depend on them.
package kubernetestest

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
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

func TestManifest(t *testing.T) {
	manifest := readFile(t, "lockd.yaml")
	var (
		set       apps.StatefulSet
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
	if !slices.Contains(pod.Containers[0].Env, core.EnvVar{Name: "LOCKD_AWAIT_ALL_NODES", Value: "true"}) {
		t.Error("two pods with empty volumes can create a second cluster (R34)")
	}
	if set.Spec.PodManagementPolicy != apps.ParallelPodManagement {
		t.Error("the second pod waits for the first to be ready, which waits for all pods")
	}
	for _, probe := range []*core.Probe{pod.Containers[0].StartupProbe, pod.Containers[0].LivenessProbe} {
		if probe.HTTPGet.Path != "/healthz" {
			t.Errorf("the probe of %s restarts a pod that waits for the others", probe.HTTPGet.Path)
		}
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
