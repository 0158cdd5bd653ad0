package kubernetestest

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/yaml"
)

// podOf is what a Pod and a pod template have in common.
type podOf struct {
	meta.TypeMeta `json:",inline"`
	Metadata      meta.ObjectMeta `json:"metadata"`
	Spec          core.PodSpec    `json:"spec"`
}

// findPods returns the Pods and pod templates in decoded YAML. It goes by their fields, so it also finds those of an
// example that shows only a part of its object.
func findPods(t *testing.T, value any) (pods []podOf) {
	t.Helper()
	fields, _ := value.(map[string]any)
	if spec, _ := fields["spec"].(map[string]any); spec["containers"] != nil {
		text, err := yaml.Marshal(fields)
		if err != nil {
			t.Fatal(err)
		}
		var pod podOf
		decodeStrictly(t, text, &pod)
		return []podOf{pod}
	}
	for _, field := range fields {
		pods = append(pods, findPods(t, field)...)
	}
	return pods
}

// violations returns why Pod Security's level "restricted" would refuse the pods of a manifest, which must have some.
func violations(t *testing.T, manifest string) (reasons []string) {
	t.Helper()
	evaluator, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		t.Fatal(err)
	}
	var pods []podOf
	for document := range strings.SplitSeq(manifest, DocumentSeparator) {
		pods = append(pods, findPods(t, decodePart[any](t, []byte(document)))...)
	}
	if len(pods) == 0 {
		t.Errorf("no pod in\n%s", manifest)
	}
	restricted := api.LevelVersion{Level: api.LevelRestricted, Version: api.LatestVersion()}
	for _, pod := range pods {
		for _, result := range evaluator.EvaluatePod(restricted, &pod.Metadata, &pod.Spec) {
			if !result.Allowed {
				reasons = append(reasons, fmt.Sprintf("%s (%s)", result.ForbiddenReason, result.ForbiddenDetail))
			}
		}
	}
	return reasons
}

func TestChartPassesPodSecurity(t *testing.T) {
	for name, values := range sampleValues(t) {
		for _, reason := range violations(t, render(t, values)) {
			t.Errorf("%s: %s", name, reason)
		}
	}
	for _, values := range []string{
		"podSecurityContext: {runAsUser: 0}", "backup: {upload: {securityContext: {privileged: true}}}",
	} {
		if len(violations(t, render(t, allValues(t), values))) == 0 {
			t.Errorf("the check accepts %s", values)
		}
	}
}

func TestManualPassesPodSecurity(t *testing.T) {
	pages, err := fs.Glob(os.DirFS("../.."), "docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	yamlBlock := regexp.MustCompile("(?s)```yaml\n(.*?)```")
	checked := 0
	for _, page := range append(pages, "README.md") {
		for _, block := range yamlBlock.FindAllStringSubmatch(string(readFile(t, "../../"+page)), -1) {
			if !strings.Contains(block[1], "containers:") {
				continue
			}
			checked++
			for _, reason := range violations(t, block[1]) {
				t.Errorf("%s: %s", page, reason)
			}
		}
	}
	if checked == 0 {
		t.Error("the manual has no pod")
	}
}
