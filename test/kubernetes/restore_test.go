package kubernetestest

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

func TestRestoreWritesWhatTheFirstPodReads(t *testing.T) {
	var (
		set   apps.StatefulSet
		claim core.PersistentVolumeClaim
		pod   core.Pod
	)
	document, _, _ := bytes.Cut(readFile(t, "lockd.yaml"), []byte("\n---\n"))
	decodeStrictly(t, document, &set)
	first, second, _ := bytes.Cut(readFile(t, "restore.yaml"), []byte("\n---\n"))
	decodeStrictly(t, first, &claim)
	decodeStrictly(t, second, &pod)

	firstPod, template := set.Name+"-0", set.Spec.VolumeClaimTemplates[0]
	node, restore := set.Spec.Template.Spec.Containers[0], pod.Spec.Containers[0]
	for what, pair := range map[string][2]any{
		"name of the claim":         {claim.Name, template.Name + "-" + firstPod},
		"labels of the claim":       {claim.Labels, set.Spec.Selector.MatchLabels}, // a later restore deletes by them
		"list of the nodes":         {findSource(t, restore, "LOCKD_CLUSTER"), findSource(t, node, "LOCKD_CLUSTER")},
		"claim":                     {claim.Spec, template.Spec},
		"security of the pod":       {pod.Spec.SecurityContext, set.Spec.Template.Spec.SecurityContext},
		"security of the container": {restore.SecurityContext, node.SecurityContext},
		"mounts":                    {restore.VolumeMounts, node.VolumeMounts},
	} {
		if !reflect.DeepEqual(pair[0], pair[1]) {
			t.Errorf("%s: %v, but the StatefulSet has %v", what, pair[0], pair[1])
		}
	}
	if !slices.Equal(restore.Args, []string{"restore", "--from=-"}) {
		t.Errorf("%q must leave the pause to lockd restore, which knows the longest hold in the backup", restore.Args)
	}
	want := make(map[string]string)
	for _, v := range node.Env {
		want[v.Name] = strings.ReplaceAll(v.Value, "$(LOCKD_NAME)", firstPod)
	}
	want["LOCKD_NAME"] = firstPod
	for _, v := range restore.Env {
		if v.Value != want[v.Name] {
			t.Errorf("%s is %q, want %q", v.Name, v.Value, want[v.Name])
		}
	}
}
