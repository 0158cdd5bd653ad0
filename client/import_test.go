package client

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A program that imports this package or package fence gets the standard library, the
// packages api, batchstream, holderkind, holding, literal, longlease, redact and scheduled, and no other module. That
// includes the tests: go mod tidy would add their modules to the go.sum of the program. deploy/go-client.sh lists
// the same packages.
func TestImports(t *testing.T) {
	checked := 0
	allowed := []string{
		"lockd/api", "lockd/client", "lockd/client/fence", "lockd/internal/holding", "lockd/internal/redact",
		"lockd/internal/literal", "lockd/internal/longlease", "lockd/internal/scheduled",
		"lockd/internal/batchstream", "lockd/internal/holderkind", "lockd/internal/testing/testenv",
	}
	dirs := []string{
		".", "fence", "../api", "../internal/holding", "../internal/redact", "../internal/scheduled",
		"../internal/literal", "../internal/longlease", "../internal/batchstream", "../internal/testing/testenv",
		"../internal/holderkind",
	}
	for _, dir := range dirs {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range files {
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			for _, spec := range file.Imports {
				checked++
				path, err := strconv.Unquote(spec.Path.Value)
				if err != nil {
					t.Fatal(err)
				}
				module, _, _ := strings.Cut(path, "/")
				if (strings.Contains(module, ".") || module == "lockd") && !slices.Contains(allowed, path) {
					t.Errorf("%s imports %s", name, path)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("no imports were found")
	}
}
