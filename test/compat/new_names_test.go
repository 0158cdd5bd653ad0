//go:build upgrade

package compat

import (
	"go/ast"
	"go/parser"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"

	"lockd/internal/testing/proc"
)

// A name that a release exports can never be removed, and users need no more of the server's packages.
func TestServerExportsNoNewNames(t *testing.T) {
	t.Parallel()
	last := releases[len(releases)-1]
	added := newServerNames(loadPackages(t, proc.CommitSource(t, last.commit)), loadPackages(t, "../.."))
	if len(added) > 0 {
		t.Errorf("%s lacks these names. Unexport them, move them under internal/, or use internal/private:\n%s",
			last.name, strings.Join(added, "\n"))
	}
}

// newServerNames describes the names that the packages of the server have gained, except in generated files.
func newServerNames(released, current map[string]*types.Package) (added []string) {
	for path, pkg := range current {
		if isForClients(path) {
			continue
		}
		old := released[path]
		if old == nil {
			old = types.NewPackage(path, pkg.Name())
		}
		for _, change := range apidiff.Changes(old, pkg).Changes {
			if name, isAdded := strings.CutSuffix(change.Message, ": added"); isAdded && !isGenerated(pkg, name) {
				added = append(added, path+": "+name)
			}
		}
	}
	slices.Sort(added)
	return added
}

// apidiffName matches the forms Name, Type.Member and (*Type).Method.
var apidiffName = regexp.MustCompile(`^(?:\(\*)?(\w+)\)?(?:\.(\w+))?$`)

func isGenerated(pkg *types.Package, name string) bool {
	match := apidiffName.FindStringSubmatch(name)
	if match == nil {
		return false
	}
	object := pkg.Scope().Lookup(match[1])
	if object != nil && match[2] != "" {
		object, _, _ = types.LookupFieldOrMethod(object.Type(), true, pkg, match[2])
	}
	return object != nil && strings.HasSuffix(fileSet.Position(object.Pos()).Filename, ".pb.go")
}

func TestNewServerNamesAreFound(t *testing.T) {
	const old = "type T struct{}; type hidden struct{}; func New() *hidden { return nil }"
	for _, tt := range []struct{ path, file, source, want string }{
		{"lockd/p", "p.go", old + "; func f() {}; type view struct{ Owner *T }", ""},
		{"lockd/p", "p.go", old + "; const C = 1", "lockd/p: C"},
		{"lockd/p", "p.go", old + "; func (*T) M() {}", "lockd/p: (*T).M"},
		{"lockd/p", "p.go", old + "; func (*hidden) M() {}", "lockd/p: (*hidden).M"},
		{"lockd/p", "p.go", strings.Replace(old, "{}", "{ F int }", 1), "lockd/p: T.F"},
		{"lockd/p", "p.pb.go", strings.Replace(old, "{}", "{ F int }", 1) + "; func (*T) M() {}; const C = 1", ""},
		{"lockd/new", "p.go", "const C = 1", "lockd/new: C"},
		{"lockd/client/new", "p.go", "const C = 1", ""},
	} {
		released := checkSource(t, "lockd/p", tt.file, old)
		got := newServerNames(released, checkSource(t, tt.path, tt.file, tt.source))
		if strings.Join(got, "\n") != tt.want {
			t.Errorf("%s with %q: got %q, want %q", tt.file, tt.source, got, tt.want)
		}
	}
}

// checkSource is like loadPackages for a package of one file.
func checkSource(t *testing.T, path, filename, source string) map[string]*types.Package {
	t.Helper()
	file, err := parser.ParseFile(fileSet, filename, "package p; "+source, 0)
	if err != nil {
		t.Fatal(err)
	}
	pkg, err := new(types.Config).Check(path, fileSet, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]*types.Package{path: pkg}
}
