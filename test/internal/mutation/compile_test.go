//go:build soak

package main

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A deliberate mutant must compile, or it tests nothing. Its package is checked without the bodies of
// functions in other files.
func TestDeliberateMutantsCompile(t *testing.T) {
	dir := root(t)
	mutants, err := deliberateMutants(dir)
	if err != nil {
		t.Fatal(err)
	}
	fset, exports, sources := token.NewFileSet(), make(map[string]string), make(map[string][]string)
	list := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}\t{{.Dir}}\t{{join .GoFiles \" \"}}", "./...")
	list.Dir = dir
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		exports[fields[0]] = fields[1]
		for _, name := range strings.Fields(fields[3]) {
			sources[fields[2]] = append(sources[fields[2]], filepath.Join(fields[2], name))
		}
	}
	compiled := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	declarations := make(map[string]*ast.File)
	parse := func(path string, text any) *ast.File {
		file, err := parser.ParseFile(fset, path, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		return file
	}
	for _, m := range mutants {
		for changed, text := range m.changedFiles {
			changed = filepath.Join(dir, changed)
			checked := []*ast.File{parse(changed, text)}
			for _, path := range sources[filepath.Dir(changed)] {
				if path == changed {
					continue
				}
				if declarations[path] == nil {
					declarations[path] = parse(path, nil)
					for _, d := range declarations[path].Decls {
						if f, ok := d.(*ast.FuncDecl); ok {
							f.Body = nil
						}
					}
				}
				checked = append(checked, declarations[path])
			}
			conf := types.Config{Importer: compiled, Error: func(err error) {
				if problem := err.(types.Error); fset.File(problem.Pos).Name() == changed {
					t.Errorf("mutant %s does not compile: %v", m.name, err)
				}
			}}
			_, _ = conf.Check(checked[0].Name.Name, fset, checked, nil) // Error gets all errors
		}
	}
}
