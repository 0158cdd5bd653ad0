package kubernetestest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
)

func TestKustomizationSetsNamespaceAndImage(t *testing.T) {
	edit := strings.NewReplacer("namespace: default", "namespace: locks", "newName: lockd", "newName: example.com/lockd",
		"# - podmonitor.yaml", "- podmonitor.yaml")
	const overlay = "{resources: [base], namespace: locks, images: [{name: lockd, newName: example.com/lockd}]}"
	for name, prepare := range map[string]func(base string) (dir, kustomization string){
		"edited": func(base string) (string, string) {
			return base, edit.Replace(string(readFile(t, "kustomization.yaml")))
		},
		"overlay": func(base string) (string, string) { return filepath.Dir(base), overlay },
	} {
		t.Run(name, func(t *testing.T) {
			base := filepath.Join(t.TempDir(), "base")
			if err := os.CopyFS(base, os.DirFS(manifests)); err != nil {
				t.Fatal(err)
			}
			dir, kustomization := prepare(base)
			if err := os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte(kustomization), 0o600); err != nil {
				t.Fatal(err)
			}
			objects, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), dir)
			if err != nil {
				t.Fatal(err)
			}
			for _, o := range objects.Resources() {
				if o.GetNamespace() != "locks" {
					t.Errorf("%s is in another namespace", o.CurId())
				}
			}
			text, err := objects.AsYaml()
			if err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(string(text), "image: example.com/lockd:v") {
				t.Errorf("the image is not set:\n%s", text)
			}
			if strings.Contains(string(text), ".default") {
				t.Errorf("an address has a fixed namespace:\n%s", text)
			}
		})
	}
}

func TestKustomizationsPatchDeclaresACluster(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(manifests)); err != nil {
		t.Fatal(err)
	}
	uncommented := regexp.MustCompile(`(?m)^# (patches:|  )`).ReplaceAll(readFile(t, "kustomization.yaml"), []byte("$1"))
	if err := os.WriteFile(filepath.Join(dir, "kustomization.yaml"), uncommented, 0o600); err != nil {
		t.Fatal(err)
	}
	built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), dir)
	if err != nil {
		t.Fatal(err)
	}
	manifest, err := built.AsYaml()
	if err != nil {
		t.Fatal(err)
	}
	o := decodeObjects(t, string(manifest))
	config := decodePart[map[string]string](t, o.configFile(t, variable(o.node(), "LOCKD_CONFIG").Value))
	access := decodePart[accessFile](t, o.configFile(t, config["access-file"]))
	if config["create-until"] == "" || len(access.Allow) == 0 || o.config.Data["LOCKD_CLUSTER"] == "" {
		t.Errorf("the ConfigMap has %v", o.config.Data)
	}
}
