// Package kubernetestest renders the Helm chart, and checks it against the types of Kubernetes and against Pod
// Security. It also generates deploy/kubernetes. It is a Go module of its own, so that lockd depends on none of that.
package kubernetestest

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
)

// DocumentSeparator stands between the objects of a manifest.
const DocumentSeparator = "\n---\n"

// Render returns the manifest that "helm install" would apply for the chart in dir, in the order of the templates'
// names. It checks the values against the chart's schema.
func Render(ctx context.Context, dir, namespace string, values map[string]any) (string, error) {
	chart, err := loader.Load(dir)
	if err != nil {
		return "", err
	}
	release := common.ReleaseOptions{Name: "lockd", Namespace: namespace, Revision: 1, IsInstall: true}
	input, err := util.ToRenderValues(chart, values, release, nil)
	if err != nil {
		return "", err
	}
	files, err := new(engine.Engine).RenderWithContext(ctx, chart, input)
	if err != nil {
		return "", err
	}
	var documents []string
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if text := strings.TrimSpace(files[name]); text != "" && path.Ext(name) == ".yaml" {
			documents = append(documents, text)
		}
	}
	return strings.Join(documents, DocumentSeparator) + "\n", nil
}
