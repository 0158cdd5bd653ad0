package docs

import (
	"go/parser"
	"go/token"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// layers lists the packages of the product from top to bottom. A package imports
// packages below its own line only.
var layers = [][]string{
	{"client/lockdtest", "cmd/lockd"},
	{"cmd/lockd/clientcmd"},
	{"cmd/lockd/clientcmd/accesscmd"},
	{"cmd/lockd/clientcmd/clustercmd"},
	{"cmd/lockd/clientcmd/connect"},
	{"bench/load", "consulapi", "httpapi", "httpapi/webui", "cmd/lockd/listener", "sharding"},
	{"sharding/datagroup", "sharding/systemgroup"},
	{"internal/jobtext", "cmd/lockd/listener/handshake", "sharding/routing"},
	{"httpapi/guard", "httpapi/internal/pagequery", "internal/hostleases", "sharding/ring"},
	{"internal/nodetrouble"},
	{"client", "cmd/lockd/cli", "consensus", "internal/capacity", "httpapi/jobverdict", "httpapi/oidc", "metrics"},
	{"consensus/transport", "httpapi/internal/waitscan"},
	{"cmd/lockd/cmdline", "consensus/founding", "internal/scheduled", "httpapi/internal/leasemakers"},
	{"consensus/storage", "internal/longlease", "internal/overdue"},
	{
		"api", "client/fence", "client/python", "cmd/lockd/datadir", "internal/access", "internal/audit",
		"internal/misconfig", "cmd/lockd/pageproxy", "internal/pki", "httpapi/source", "cmd/lockd/supervisor", "lease",
	},
	{
		"internal/batchstream",
		"docs", "internal/boundedlog", "internal/formats", "internal/holding", "consensus/links",
		"internal/clocks", "internal/holderkind", "internal/literal", "lease/lockhistory",
		"cmd/lockd/nodesetup", "internal/overload", "internal/platform",
		"internal/printable", "internal/redact", "internal/ticks",
	},
}

func layerOf(pkg string) int {
	return slices.IndexFunc(layers, func(packages []string) bool { return slices.Contains(packages, pkg) })
}

func TestImportsPointDown(t *testing.T) {
	found := 0
	for name, text := range readRepository(t).files {
		from := layerOf(path.Dir(name))
		if from < 0 || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range file.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				t.Fatal(err)
			}
			pkg, ours := strings.CutPrefix(imported, "lockd/")
			if !ours {
				continue
			}
			found++
			switch to := layerOf(pkg); {
			case strings.HasSuffix(pkg, "pb"): // the messages of the package beside them
			case to < 0:
				t.Errorf("%s imports %s, which is no package of the product", name, pkg)
			case to <= from:
				t.Errorf("%s imports %s, which is not below it", name, pkg)
			}
		}
	}
	if found == 0 {
		t.Error("no imports were found")
	}
}
