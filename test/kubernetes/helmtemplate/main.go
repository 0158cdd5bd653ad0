// Command helmtemplate renders a chart like "helm template", but prints each object as a line of JSON. The stand-in for
// Kubernetes in test/compose runs it, because Helm's own command takes several times as long to compile.
//
//	helmtemplate [-f FILE] [--set KEY=VALUE] CHART
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"

	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/strvals"
	"sigs.k8s.io/yaml"

	"kubernetestest"
)

func main() {
	values := make(map[string]any)
	flag.Func("f", "a `file` with values", func(name string) error {
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		loaded, err := loader.LoadValues(bytes.NewReader(text))
		values = loader.MergeMaps(values, loaded)
		return err
	})
	flag.Func("set", "a value, as `KEY=VALUE`", func(text string) error { return strvals.ParseInto(text, values) })
	flag.Parse()

	manifest, err := kubernetestest.Render(context.Background(), flag.Arg(0), "default", values)
	if err != nil {
		log.Fatal(err)
	}
	for document := range strings.SplitSeq(manifest, kubernetestest.DocumentSeparator) {
		object, err := yaml.YAMLToJSONStrict([]byte(document))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s\n", object)
	}
}
