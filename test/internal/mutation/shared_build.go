package main

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Compiling a mutant takes much longer than killing it, so mutants share one build. Each mutated function begins with
// a branch for each of its mutants, and an environment variable selects one of them:
//
//	func (s *State) f(a int) bool {
//		if activeMutant == "7" {
//			return func(s *State, a int) bool { the mutated body }(s, a)
//		}
//		the original body
//	}
//
// A mutant that changes anything but function bodies gets a build of its own.
const mutantVariable = "MUTATION_ACTIVE"

// selectorFile declares activeMutant. Its name sorts first, so the variable is initialized before all others.
const (
	selectorFile   = "0_mutant.go"
	selectorSource = "package %s\n\nimport \"os\"\n\nvar activeMutant = os.Getenv(%q)\n"
)

// shareBuild writes the overlay of the shared build to dir and returns its path. It sets sharedID in the mutants that
// are part of the build.
func shareBuild(ctx context.Context, dir string, mutants []*mutant) (overlay string, err error) {
	mutants = slices.Clone(mutants)
	for {
		files, err := mergeMutants(mutants)
		if err != nil {
			return "", err
		}
		if overlay, err = writeOverlay(dir, files); err != nil || len(files) == 0 {
			return overlay, err
		}
		args := []string{"build", "-overlay=" + overlay, compilerFlags}
		for file := range files {
			args = append(args, "./"+path.Dir(file))
		}
		out, err := exec.CommandContext(ctx, "go", args...).CombinedOutput()
		if err == nil {
			return overlay, nil
		}
		// Retry without the mutants that the compiler rejects. Their own builds will report the error.
		var accepted []*mutant
		for _, m := range mutants {
			if !strings.Contains(string(out), positionOfMutant(m.sharedID)) {
				accepted = append(accepted, m)
			}
			m.sharedID = ""
		}
		if len(accepted) == len(mutants) {
			return "", fmt.Errorf("the shared build of the mutants: %w: %s", err, out)
		}
		mutants = accepted
	}
}

// positionOfMutant returns the prefix of the compiler's messages about a mutant's branch.
func positionOfMutant(id string) string { return "mutant-" + id + ".go:" }

// mergeMutants returns the content of the files of the shared build by path, and sets sharedID.
func mergeMutants(mutants []*mutant) (map[string]string, error) {
	originals := make(map[string]*splitSource)
	branches := make(map[*ast.FuncDecl]string)
	for i, m := range mutants {
		for file := range m.changedFiles {
			if originals[file] != nil {
				continue
			}
			text, err := os.ReadFile(file)
			if err != nil {
				return nil, err
			}
			if originals[file], err = splitAtBodies(string(text)); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
		}
		id := strconv.Itoa(i)
		for function, branch := range m.branches(id, originals) {
			m.sharedID = id
			branches[function] += branch
		}
	}
	files := make(map[string]string)
	for file, s := range originals {
		text := s.text
		for _, f := range slices.Backward(s.functions) {
			if branches[f] != "" {
				at := s.positions.Position(f.Body.Lbrace + 1)
				restoreLine := fmt.Sprintf("/*line %s:%d*/", path.Base(file), at.Line)
				text = text[:at.Offset] + branches[f] + restoreLine + text[at.Offset:]
			}
		}
		files[file] = text
		files[path.Join(path.Dir(file), selectorFile)] = fmt.Sprintf(selectorSource, s.packageName, mutantVariable)
	}
	return files, nil
}

// branches returns a branch for each function that the mutant changes, or nil if it needs its own build.
func (m *mutant) branches(id string, originals map[string]*splitSource) map[*ast.FuncDecl]string {
	branches := make(map[*ast.FuncDecl]string)
	for file, text := range m.changedFiles {
		original := originals[file]
		mutated, err := splitAtBodies(text)
		if err != nil || !slices.Equal(mutated.outsideBodies, original.outsideBodies) {
			return nil
		}
		for i, f := range original.functions {
			body := mutated.textOf(mutated.functions[i].Body)
			if body == original.textOf(f.Body) {
				continue
			}
			if strings.Contains(body, "recover()") { // has no effect one call further down
				return nil
			}
			branches[f] = fmt.Sprintf("/*line %s1*/ if activeMutant == %q { %s };",
				positionOfMutant(id), id, original.callInstead(f, body))
		}
	}
	return branches
}

// splitSource is a Go file, divided into the bodies of its functions and the rest.
type splitSource struct {
	text          string
	packageName   string
	positions     *token.FileSet
	functions     []*ast.FuncDecl
	outsideBodies []string
}

func splitAtBodies(text string) (*splitSource, error) {
	s := &splitSource{text: text, positions: token.NewFileSet()}
	file, err := parser.ParseFile(s.positions, "", text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	s.packageName = file.Name.Name
	from := 0
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil {
			s.functions = append(s.functions, f)
			s.outsideBodies = append(s.outsideBodies, text[from:s.offset(f.Body.Pos())])
			from = s.offset(f.Body.End())
		}
	}
	s.outsideBodies = append(s.outsideBodies, text[from:])
	return s, nil
}

func (s *splitSource) offset(p token.Pos) int { return s.positions.Position(p).Offset }

func (s *splitSource) textOf(n ast.Node) string { return s.text[s.offset(n.Pos()):s.offset(n.End())] }

// callInstead returns statements that run body in place of the body of f. The parameters and results are declared
// again, so that := assigns to them as it does in f, and does not shadow them.
func (s *splitSource) callInstead(f *ast.FuncDecl, body string) string {
	fields := f.Type.Params.List
	if f.Recv != nil {
		fields = slices.Concat(f.Recv.List, fields)
	}
	var parameters, arguments []string
	for _, field := range fields {
		for _, name := range field.Names {
			if name.Name == "_" {
				continue
			}
			argument := name.Name
			if _, isVariadic := field.Type.(*ast.Ellipsis); isVariadic {
				argument += "..."
			}
			parameters = append(parameters, name.Name+" "+s.textOf(field.Type))
			arguments = append(arguments, argument)
		}
	}
	signature := "func(" + strings.Join(parameters, ", ") + ") "
	call := body + "(" + strings.Join(arguments, ", ") + ")"
	if f.Type.Results == nil {
		return signature + call + "; return"
	}
	return "return " + signature + s.textOf(f.Type.Results) + " " + call
}
