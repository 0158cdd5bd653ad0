package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// mutationOperator makes one kind of mistake.
type mutationOperator struct {
	name string
	// findMutants adds the mutants of n itself, without those of its children, to s.
	findMutants func(s *searchedFile, n ast.Node)
}

var mutationOperators = []mutationOperator{
	{"negate", negateConditions},
	{"relation", swapTokens(map[token.Token]token.Token{
		token.LSS: token.LEQ, token.LEQ: token.LSS, token.GTR: token.GEQ, token.GEQ: token.GTR,
		token.EQL: token.NEQ, token.NEQ: token.EQL,
	})},
	{"and-or", swapTokens(map[token.Token]token.Token{token.LAND: token.LOR, token.LOR: token.LAND})},
	{"plus-minus", swapTokens(map[token.Token]token.Token{
		token.ADD: token.SUB, token.SUB: token.ADD,
		token.ADD_ASSIGN: token.SUB_ASSIGN, token.SUB_ASSIGN: token.ADD_ASSIGN,
		token.INC: token.DEC, token.DEC: token.INC,
	})},
	{"drop", dropStatements},
	{"return", wrongReturn},
	{"constant", changeConstants},
	{"else", withoutElse},
	{"branch", swapTokens(map[token.Token]token.Token{token.BREAK: token.CONTINUE, token.CONTINUE: token.BREAK})},
}

// decidingFiles selects files of packages that also contain goroutines, clocks and
// sockets. Only the tests of whole nodes would find mutants of the other files.
var decidingFiles = map[string][]string{
	"consensus": {
		"replica.go", "log_durability.go", "log.go", "proposal_pending.go", "read_index.go", "log_delayed_commits.go",
		"snapshot.go", "membership.go", "membership_replica_id.go",
	},
}

// machineMutantsOfPackages returns the machine mutants of all files in some packages.
func machineMutantsOfPackages(root string, dirs []string) ([]*mutant, error) {
	explained, err := readSurvivors()
	if err != nil {
		return nil, err
	}
	var mutants []*mutant
	for _, dir := range dirs {
		paths, _ := filepath.Glob(filepath.Join(root, dir, "*.go")) // a malformed pattern finds none
		if len(paths) == 0 {
			return nil, fmt.Errorf("no Go files in %q", dir)
		}
		for _, name := range decidingFiles[dir] {
			if !slices.Contains(paths, filepath.Join(root, dir, name)) {
				return nil, fmt.Errorf("decidingFiles names %s/%s, which does not exist", dir, name)
			}
		}
		for _, path := range paths {
			name := filepath.Base(path)
			if strings.HasSuffix(name, "_test.go") || decidingFiles[dir] != nil && !slices.Contains(decidingFiles[dir], name) {
				continue
			}
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			found, err := machineMutants(dir+"/"+name, text)
			if err != nil {
				return nil, err
			}
			mutants = append(mutants, found...)
		}
	}
	for _, m := range mutants {
		m.survivalReason = explained[m.survivorKey()]
	}
	return mutants, nil
}

// searchedFile collects the mutants of one file.
type searchedFile struct {
	file         string
	sourceText   string
	tokenFile    *token.File
	functionName string // the function that contains the current node
	operatorName string // the current operator
	mutants      []*mutant
}

// machineMutants returns all machine mutants of a file.
//
// It does not change texts, such as those of errors and panics, because tests do not
// check them. It does not change declared constants either: no test can tell that a
// chosen bound or duration is wrong by one. The operators change the comparisons with
// such a bound instead.
func machineMutants(file string, text []byte) ([]*mutant, error) {
	set := token.NewFileSet()
	parsed, err := parser.ParseFile(set, file, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	s := &searchedFile{file: file, sourceText: string(text), tokenFile: set.File(parsed.Pos())}
	for _, d := range parsed.Decls {
		f, ok := d.(*ast.FuncDecl)
		if !ok || f.Body == nil || f.Name.Name == "String" || f.Name.Name == "Error" {
			continue
		}
		s.functionName = f.Name.Name
		s.searchFunction(f)
	}
	return s.mutants, nil
}

func (s *searchedFile) searchFunction(f *ast.FuncDecl) {
	// A mutated signature does not compile. Whole functions are still passed to the
	// operators, because wrongReturn needs the types of their results.
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case nil, *ast.FieldList, *ast.ArrayType:
			return false
		case *ast.CallExpr:
			if isTextOrAllocationCall(n) {
				return false
			}
		case *ast.GenDecl:
			if n.Tok == token.CONST {
				return false
			}
		}
		for _, o := range mutationOperators {
			s.operatorName = o.name
			o.findMutants(s, n)
		}
		return true
	})
}

// isTextOrAllocationCall tells whether a call only makes a text or allocates memory.
func isTextOrAllocationCall(call *ast.CallExpr) bool {
	return slices.Contains([]string{"panic", "Errorf", "Sprintf", "panicInconsistent", "corruptError", "make", "Grow"}, calleeName(call))
}

func calleeName(call *ast.CallExpr) string {
	switch f := call.Fun.(type) {
	case *ast.Ident:
		return f.Name
	case *ast.SelectorExpr:
		return f.Sel.Name
	}
	return ""
}

// addReplacement adds a mutant that replaces the source between two positions.
func (s *searchedFile) addReplacement(from, to token.Pos, text string) {
	before, after := s.sourceText[:s.tokenFile.Offset(from)], s.sourceText[s.tokenFile.Offset(to):]
	lineBegin, lineEnd := before[strings.LastIndexByte(before, '\n')+1:], after[:strings.IndexByte(after+"\n", '\n')]
	s.mutants = append(s.mutants, &mutant{
		name: s.operatorName, functionName: s.functionName, file: s.file, line: 1 + strings.Count(before, "\n"), changedFiles: map[string]string{s.file: before + text + after},
		linesBefore: collapseSpaces(lineBegin + s.sourceText[len(before):len(s.sourceText)-len(after)] + lineEnd), linesAfter: collapseSpaces(lineBegin + text + lineEnd),
	})
}

func (s *searchedFile) sourceTextOf(n ast.Node) string {
	return s.sourceText[s.tokenFile.Offset(n.Pos()):s.tokenFile.Offset(n.End())]
}

// addNegation negates a condition. It skips == and !=, which the operator "relation"
// swaps.
func (s *searchedFile) addNegation(condition ast.Expr) {
	if b, ok := condition.(*ast.BinaryExpr); ok && (b.Op == token.EQL || b.Op == token.NEQ) {
		return
	}
	if condition != nil {
		s.addReplacement(condition.Pos(), condition.End(), "!("+s.sourceTextOf(condition)+")")
	}
}

// negateConditions negates the conditions of if, for and switch.
func negateConditions(s *searchedFile, n ast.Node) {
	switch n := n.(type) {
	case *ast.IfStmt:
		s.addNegation(n.Cond)
	case *ast.ForStmt:
		s.addNegation(n.Cond)
	case *ast.SwitchStmt:
		if n.Tag != nil {
			return
		}
		for _, c := range n.Body.List {
			for _, condition := range c.(*ast.CaseClause).List {
				s.addNegation(condition)
			}
		}
	}
}

// swapTokens replaces an operator or a keyword by another one.
func swapTokens(swaps map[token.Token]token.Token) func(*searchedFile, ast.Node) {
	return func(s *searchedFile, n ast.Node) {
		var at token.Pos
		var is token.Token
		switch n := n.(type) {
		case *ast.BinaryExpr:
			at, is = n.OpPos, n.Op
		case *ast.AssignStmt:
			at, is = n.TokPos, n.Tok
		case *ast.IncDecStmt:
			at, is = n.TokPos, n.Tok
		case *ast.BranchStmt:
			if n.Label == nil {
				at, is = n.TokPos, n.Tok
			}
		}
		if swaps[is] != 0 {
			s.addReplacement(at, at+token.Pos(len(is.String())), swaps[is].String())
		}
	}
}

// dropStatements removes calls, assignments and increments.
func dropStatements(s *searchedFile, n ast.Node) {
	var list []ast.Stmt
	switch n := n.(type) {
	case *ast.BlockStmt:
		list = n.List
	case *ast.CaseClause:
		list = n.Body
	case *ast.CommClause:
		list = n.Body
	}
	for _, statement := range list {
		does := false
		switch st := statement.(type) {
		case *ast.ExprStmt:
			call, ok := st.X.(*ast.CallExpr)
			does = ok && !isTextOrAllocationCall(call)
		case *ast.AssignStmt:
			does = st.Tok != token.DEFINE
		case *ast.IncDecStmt:
			does = true
		}
		if does {
			s.addReplacement(statement.Pos(), statement.End(), "")
		}
	}
}

// wrongReturn returns nil instead of an error, and negates returned booleans.
func wrongReturn(s *searchedFile, n ast.Node) {
	var results *ast.FieldList
	var body *ast.BlockStmt
	switch f := n.(type) {
	case *ast.FuncDecl:
		results, body = f.Type.Results, f.Body
	case *ast.FuncLit:
		results, body = f.Type.Results, f.Body
	}
	if results == nil || len(results.List) == 0 {
		return
	}
	last, ok := results.List[len(results.List)-1].Type.(*ast.Ident)
	if !ok || (last.Name != "error" && last.Name != "bool") {
		return
	}
	ast.Inspect(body, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			return false // Inspect visits it separately
		case *ast.ReturnStmt:
			// A single call that returns several results stays as it is.
			if len(n.Results) == 0 || len(n.Results) != results.NumFields() {
				return false
			}
			value := n.Results[len(n.Results)-1]
			switch text := s.sourceTextOf(value); {
			case last.Name == "bool":
				s.addNegation(value)
			case text != "nil":
				s.addReplacement(value.Pos(), value.End(), "nil")
			}
			return false
		}
		return true
	})
}

func changeConstants(s *searchedFile, n ast.Node) {
	lit, ok := n.(*ast.BasicLit)
	if !ok || lit.Kind != token.INT {
		return
	}
	v, err := strconv.ParseInt(lit.Value, 0, 64)
	if err != nil {
		return
	}
	s.addReplacement(lit.Pos(), lit.End(), fmt.Sprint(v+1))
	s.addReplacement(lit.Pos(), lit.End(), fmt.Sprint(v-1))
}

func withoutElse(s *searchedFile, n ast.Node) {
	if i, ok := n.(*ast.IfStmt); ok && i.Else != nil {
		s.addReplacement(i.Body.End(), i.Else.End(), "")
	}
}
