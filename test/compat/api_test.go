//go:build upgrade

package compat

import (
	"go/types"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"

	"lockd/internal/testing/proc"
)

func isForClients(path string) bool {
	return path == "lockd/api" || path == "lockd/client" || strings.HasPrefix(path, "lockd/client/")
}

func TestGoAPI(t *testing.T) {
	t.Parallel()
	current := loadPackages(t, "../..")
	released := loadPackages(t, proc.CommitSource(t, releaseCommit))
	if len(released) == 0 {
		t.Fatalf("found no packages of %s", releaseName)
	}
	report(t, "api", apiDifferences(released, current))
}

// loadPackages returns the packages of a module that its clients import, by path.
func loadPackages(t *testing.T, dir string) map[string]*types.Package {
	t.Helper()
	list, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.NeedName | packages.NeedFiles}, "./...")
	if err != nil {
		t.Fatal(err)
	}
	var paths []string
	for _, p := range list {
		isInternal := slices.Contains(strings.Split(p.PkgPath, "/"), "internal")
		if isForClients(p.PkgPath) && !isInternal && p.Name != "main" && len(p.GoFiles) > 0 {
			paths = append(paths, p.PkgPath)
		}
	}
	config := &packages.Config{Dir: dir, Mode: packages.NeedName | packages.NeedTypes}
	list, err = packages.Load(config, paths...)
	if err != nil {
		t.Fatal(err)
	}
	loaded := make(map[string]*types.Package)
	for _, p := range list {
		if len(p.Errors) > 0 {
			t.Fatalf("%s in %s: %v", p.PkgPath, dir, p.Errors)
		}
		loaded[p.PkgPath] = p.Types
	}
	return loaded
}

// apiDifferences describes the removed packages, and the incompatible changes of the others.
func apiDifferences(released, current map[string]*types.Package) []string {
	var all []string
	for path, old := range released {
		if current[path] == nil {
			all = append(all, path+": removed")
			continue
		}
		for _, change := range apidiff.Changes(old, current[path]).Changes {
			if !change.Compatible {
				all = append(all, path+": "+change.Message)
			}
		}
	}
	slices.Sort(all)
	return all
}
