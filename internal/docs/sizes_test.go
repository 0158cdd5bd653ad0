package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"strings"
	"testing"
)

const (
	maxStructFields = 20
	maxPackageFiles = 25
	maxLeaseFiles   = 35 // package lease has a file for each command
)

// parsePackages returns the Go files of each directory, without tests and generated files.
func parsePackages(t *testing.T) map[string][]*ast.File {
	t.Helper()
	packages := make(map[string][]*ast.File)
	for name, text := range readRepository(t).files {
		if path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if !ast.IsGenerated(file) {
			packages[path.Dir(name)] = append(packages[path.Dir(name)], file)
		}
	}
	if len(packages) == 0 {
		t.Fatal("no packages were found")
	}
	return packages
}

func TestPackagesHaveFewFiles(t *testing.T) {
	for dir, files := range parsePackages(t) {
		limit := maxPackageFiles
		if dir == "lease" {
			limit = maxLeaseFiles
		}
		if len(files) > limit {
			t.Errorf("%s has %d files, want at most %d", dir, len(files), limit)
		}
	}
}

// typeName names a type by the directory of its package.
type typeName struct{ dir, name string }

// structFields has the number of named fields of a struct, and its embedded types.
type structFields struct {
	named    int
	embedded []typeName
}

// embeddedType returns the name of a type that a struct in a file of dir embeds.
func embeddedType(dir string, file *ast.File, expr ast.Expr) typeName {
	switch e := expr.(type) {
	case *ast.Ident:
		return typeName{dir, e.Name}
	case *ast.StarExpr:
		return embeddedType(dir, file, e.X)
	case *ast.IndexExpr:
		return embeddedType(dir, file, e.X)
	case *ast.IndexListExpr:
		return embeddedType(dir, file, e.X)
	case *ast.SelectorExpr:
		for _, spec := range file.Imports {
			imported, pkg := strings.Trim(spec.Path.Value, `"`), e.X.(*ast.Ident).Name
			if path.Base(imported) == pkg || spec.Name.String() == pkg {
				return typeName{strings.TrimPrefix(imported, "lockd/"), e.Sel.Name}
			}
		}
	}
	return typeName{}
}

// addStructs adds the structs that a file of dir declares.
func addStructs(structs map[typeName]structFields, dir string, file *ast.File) {
	for node := range ast.Preorder(file) {
		spec, isType := node.(*ast.TypeSpec)
		if !isType {
			continue
		}
		if s, isStruct := spec.Type.(*ast.StructType); isStruct {
			var fields structFields
			for _, f := range s.Fields.List {
				if fields.named += len(f.Names); f.Names == nil {
					fields.embedded = append(fields.embedded, embeddedType(dir, file, f.Type))
				}
			}
			structs[typeName{dir, spec.Name.Name}] = fields
		}
	}
}

// countFields counts the fields of a struct with those of its embedded structs, also behind pointers.
// An embedded interface, generated type or type of another module is one field.
func countFields(structs map[typeName]structFields, name typeName) int {
	count := structs[name].named
	for _, embedded := range structs[name].embedded {
		count += max(1, countFields(structs, embedded))
	}
	return count
}

func TestStructsHaveFewFields(t *testing.T) {
	structs := make(map[typeName]structFields)
	for dir, files := range parsePackages(t) {
		for _, file := range files {
			addStructs(structs, dir, file)
		}
	}
	for name := range structs {
		if count := countFields(structs, name); count > maxStructFields {
			t.Errorf("%s.%s has %d fields, want at most %d", name.dir, name.name, count, maxStructFields)
		}
	}
}
