package kubernetestest

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/v2/loader"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

const (
	manifests = "../../deploy/kubernetes"
	chartDir  = "../../deploy/helm/lockd"
	// namespace is that of the release.
	namespace = "locks"
)

// readFile reads a file by its path from deploy/kubernetes.
func readFile(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(manifests, name))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// decodeStrictly refuses unknown and repeated fields, as the API server does.
func decodeStrictly(t *testing.T, document []byte, to any) {
	t.Helper()
	text, err := yaml.YAMLToJSONStrict(document)
	if err != nil {
		t.Fatalf("%v in\n%s", err, document)
	}
	problems, err := json.UnmarshalStrict(text, to)
	if err := errors.Join(append(problems, err)...); err != nil {
		t.Errorf("%v in\n%s", err, document)
	}
}

// blockOfPage returns the first block in a language after a heading of docs/kubernetes.md.
func blockOfPage(t *testing.T, heading, language string) string {
	t.Helper()
	block := regexp.MustCompile("(?s)\n## " + heading + "\n.*?```" + language + "\n(.*?)```")
	match := block.FindSubmatch(readFile(t, "../../docs/kubernetes.md"))
	if match == nil {
		t.Fatalf("the page has no %s under %q", language, heading)
	}
	return string(match[1])
}

// loadValues merges files of values, as several flags -f do.
func loadValues(t *testing.T, files ...string) map[string]any {
	t.Helper()
	values := make(map[string]any)
	for _, text := range files {
		loaded, err := loader.LoadValues(strings.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		values = loader.MergeMaps(values, loaded)
	}
	return values
}

func render(t *testing.T, files ...string) string {
	t.Helper()
	manifest, err := Render(t.Context(), chartDir, namespace, loadValues(t, files...))
	if err != nil {
		t.Fatal(err)
	}
	return manifest
}

// objects has the objects of a manifest.
type objects struct {
	set      apps.StatefulSet
	config   core.ConfigMap
	budget   policy.PodDisruptionBudget
	cronJob  batch.CronJob
	services map[string]core.Service
	accounts map[string]core.ServiceAccount
	custom   map[string][]byte // the text of custom resources, by kind
}

func decodeObjects(t *testing.T, manifest string) objects {
	t.Helper()
	o := objects{
		services: map[string]core.Service{}, accounts: map[string]core.ServiceAccount{}, custom: map[string][]byte{},
	}
	for text := range strings.SplitSeq(manifest, DocumentSeparator) {
		document := []byte(text)
		switch kind := decodePart[meta.TypeMeta](t, document); kind.APIVersion + " " + kind.Kind {
		case "apps/v1 StatefulSet":
			decodeStrictly(t, document, &o.set)
		case "policy/v1 PodDisruptionBudget":
			decodeStrictly(t, document, &o.budget)
		case "v1 ConfigMap":
			decodeStrictly(t, document, &o.config)
		case "batch/v1 CronJob":
			decodeStrictly(t, document, &o.cronJob)
		case "v1 Service":
			var service core.Service
			decodeStrictly(t, document, &service)
			o.services[service.Name] = service
		case "v1 ServiceAccount":
			var account core.ServiceAccount
			decodeStrictly(t, document, &account)
			o.accounts[account.Name] = account
		case "monitoring.coreos.com/v1 PodMonitor", "monitoring.coreos.com/v1 PrometheusRule",
			"cert-manager.io/v1 Issuer", "cert-manager.io/v1 Certificate":
			o.custom[kind.Kind] = document
		default:
			t.Errorf("unexpected %s %s", kind.APIVersion, kind.Kind)
		}
	}
	return o
}

// decodePart decodes the fields of a document that T has.
func decodePart[T any](t *testing.T, document []byte) (part T) {
	t.Helper()
	if err := yaml.Unmarshal(document, &part); err != nil {
		t.Fatalf("%v in\n%s", err, document)
	}
	return part
}

// install returns the objects of the chart for files of values.
func install(t *testing.T, files ...string) objects {
	t.Helper()
	return decodeObjects(t, render(t, files...))
}

// node returns the container of the StatefulSet.
func (o objects) node() core.Container { return o.set.Spec.Template.Spec.Containers[0] }

// variable returns a variable of a container, which is zero if the container lacks it.
func variable(c core.Container, name string) core.EnvVar {
	for _, v := range c.Env {
		if v.Name == name {
			return v
		}
	}
	return core.EnvVar{}
}

// findFile returns the volume that has a file of a container, and the file's path in it. It fails for a mount with
// subPath, whose files get no updates.
func findFile(t *testing.T, pod core.PodSpec, c core.Container, file string) (volume core.Volume, path string) {
	t.Helper()
	for _, mount := range c.VolumeMounts {
		path, isInside := strings.CutPrefix(file, mount.MountPath+"/")
		for _, volume := range pod.Volumes {
			if isInside && volume.Name == mount.Name && mount.SubPath == "" {
				return volume, path
			}
		}
	}
	t.Fatalf("no volume of %s has the file %q", c.Name, file)
	return core.Volume{}, ""
}

// configFile returns the text of a file that the nodes get from the ConfigMap.
func (o objects) configFile(t *testing.T, file string) []byte {
	t.Helper()
	volume, key := findFile(t, o.set.Spec.Template.Spec, o.node(), file)
	text, found := o.config.Data[key]
	if volume.ConfigMap == nil || volume.ConfigMap.Name != o.config.Name || !found {
		t.Fatalf("%s is not in the ConfigMap", file)
	}
	return []byte(text)
}

// accessFile has what the tests need of the nodes' access file.
type accessFile struct {
	Issuers map[string]struct {
		Kubernetes bool
		Audience   string
	}
	Allow  map[string][]string
	Tokens map[string]struct {
		Rules       []string
		SecretFiles []string `json:"secret_files"`
	}
}

func (o objects) access(t *testing.T) accessFile {
	t.Helper()
	return decodePart[accessFile](t, o.configFile(t, variable(o.node(), "LOCKD_ACCESS_FILE").Value))
}
