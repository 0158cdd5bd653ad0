package kubernetestest

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func TestManifest(t *testing.T) {
	o := decodeObjects(t, string(readFile(t, "lockd.yaml")))
	set, pod := o.set, o.set.Spec.Template.Spec
	for _, s := range []map[string]string{
		set.Spec.Selector.MatchLabels, o.budget.Spec.Selector.MatchLabels,
		o.services["lockd"].Spec.Selector, o.services[set.Spec.ServiceName].Spec.Selector,
	} {
		if len(s) == 0 || !labels.SelectorFromSet(s).Matches(labels.Set(set.Spec.Template.Labels)) {
			t.Errorf("the selector %v does not select the pods", s)
		}
	}
	if s := o.services[set.Spec.ServiceName]; s.Spec.ClusterIP != core.ClusterIPNone || !s.Spec.PublishNotReadyAddresses {
		t.Errorf("%q gives the pods no names before they are ready", set.Spec.ServiceName)
	}
	if _, found := o.accounts[pod.ServiceAccountName]; !found {
		t.Error("the pods have the rights of a service account that is not theirs")
	}
	if variable(o.node(), "LOCKD_REJOIN_IF_EMPTY").Value != "true" {
		t.Error("a pod with an empty volume never returns")
	}
	zone := variable(o.node(), "LOCKD_ZONE").ValueFrom.FieldRef
	if zone == nil || zone.FieldPath != "metadata.labels['"+core.LabelTopologyZone+"']" {
		t.Errorf("the zone comes from %v", zone)
	}
	if pod.EnableServiceLinks == nil || *pod.EnableServiceLinks {
		t.Error("each start warns of the variables of the pods' own Service")
	}
	for _, volume := range pod.Volumes {
		if volume.EmptyDir != nil {
			t.Errorf("kubectl drain refuses to evict a pod with the emptyDir %s", volume.Name)
		}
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
	if spread := pod.TopologySpreadConstraints; len(spread) != 1 || spread[0].TopologyKey != core.LabelTopologyZone ||
		!labels.Equals(spread[0].LabelSelector.MatchLabels, set.Spec.Selector.MatchLabels) {
		t.Errorf("the pods are not spread over zones: %v", spread)
	}
}

func TestRolloutOutlastsTheDNSCaches(t *testing.T) {
	const shutdownSeconds = 10
	for values, cacheSeconds := range map[string]int64{"{}": 30, "dnsCacheSeconds: 300": 300} {
		o := install(t, values)
		if int64(o.set.Spec.MinReadySeconds) <= cacheSeconds {
			t.Errorf("%s: a rollout continues while a peer may have the old address of the last pod", values)
		}
		pause := o.node().Lifecycle.PreStop.Sleep
		switch {
		case pause == nil:
			t.Error("preStop must be a sleep action, because the image has no shell")
		case pause.Seconds+shutdownSeconds > *o.set.Spec.Template.Spec.TerminationGracePeriodSeconds:
			t.Errorf("%s: the grace period is too short for the pause and the shutdown", values)
		case pause.Seconds <= cacheSeconds:
			t.Errorf("%s: an evicted pod stops while a peer may have the old address of the last pod", values)
		}
	}
}

// With more names than pods, a new cluster never starts. With fewer, a restore overlooks a pod that still has data.
func TestClusterListNamesExactlyThePods(t *testing.T) {
	for _, count := range []int{3, 5, 11} {
		o := install(t, fmt.Sprint("replicas: ", count))
		var want []string
		for i := range count {
			want = append(want, fmt.Sprintf("%s-%d=%[1]s-%[2]d.%s:7080", o.set.Name, i, o.set.Spec.ServiceName))
		}
		ref := variable(o.node(), "LOCKD_CLUSTER").ValueFrom.ConfigMapKeyRef
		got := o.config.Data[ref.Key]
		if int(*o.set.Spec.Replicas) != count || ref.Name != o.config.Name || got != strings.Join(want, ",") {
			t.Errorf("%d pods get %q from %v; want %v", *o.set.Spec.Replicas, got, ref, want)
		}
	}
}

// A changed template replaces the pods one by one, and that never gets past a pod that waits.
func TestChangesThatReplaceNoPod(t *testing.T) {
	base := blockOfPage(t, "Install", "yaml")
	before := install(t, base)
	for _, change := range []string{
		"replicas: 5",
		"createUntil: 2027-01-08T17:00:00Z",
		"access: {allow: {anyone: [metrics]}}",
		"access: {issuers: {ci: {url: 'https://ci.example.com', audience: lockd}}}",
		"access: {tokens: {cron: {rules: ['lock:jobs'], secret_files: [/etc/lockd/tokens/cron]}}}",
		blockOfPage(t, "Back up", "yaml"),
		blockOfPage(t, "Monitor the cluster", "yaml"),
	} {
		after := install(t, base, change)
		if !reflect.DeepEqual(before.set.Spec.Template, after.set.Spec.Template) {
			t.Errorf("%s replaces the pods", change)
		}
		if reflect.DeepEqual(before.config.Data, after.config.Data) {
			t.Errorf("%s does not reach the pods", change)
		}
	}
}

// A waiting node rereads only its configuration file, and a variable would override that.
func TestCreateUntilIsInTheConfigurationFile(t *testing.T) {
	for values, want := range map[string]map[string]string{
		"{}":                                nil,
		"createUntil: 2027-01-08":           {"create-until": "2027-01-08"},
		"createUntil: 2027-01-08T17:00:00Z": {"create-until": "2027-01-08T17:00:00Z"},
	} {
		o := install(t, values)
		got := decodePart[map[string]string](t, o.configFile(t, variable(o.node(), "LOCKD_CONFIG").Value))
		if !reflect.DeepEqual(got, want) || variable(o.node(), "LOCKD_CREATE_UNTIL").Name != "" {
			t.Errorf("%s: the file has %v, want %v", values, got, want)
		}
	}
}

// Existing installations have these fields, which Kubernetes refuses to change.
func TestImmutableFieldsStay(t *testing.T) {
	var want apps.StatefulSetSpec
	decodeStrictly(t, []byte(`
serviceName: lockd-nodes
podManagementPolicy: Parallel
selector: {matchLabels: {app.kubernetes.io/name: lockd}}
volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
`), &want)
	o := install(t, "podLabels: {team: a, app.kubernetes.io/name: other}")
	if !labels.SelectorFromSet(want.Selector.MatchLabels).Matches(labels.Set(o.set.Spec.Template.Labels)) {
		t.Errorf("the pods have the labels %v", o.set.Spec.Template.Labels)
	}
	got := o.set.Spec
	got.Replicas, got.Template, got.MinReadySeconds = nil, core.PodTemplateSpec{}, 0
	if o.set.Name != "lockd" || !reflect.DeepEqual(got, want) {
		t.Errorf("%s has %+v, want %+v", o.set.Name, got, want)
	}
	// A pod of the previous revision reads that key whenever it restarts, and after a rollback.
	if o.config.Name != "lockd" || o.config.Data["LOCKD_CLUSTER"] == "" {
		t.Errorf("%s has %v", o.config.Name, o.config.Data)
	}
	if dir := variable(o.node(), "LOCKD_DATA_DIR").Value; dir != "/data/lockd" {
		t.Errorf("the nodes would start empty in %s", dir)
	}
}
