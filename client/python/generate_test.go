package python_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/client/python"
)

var update = flag.Bool("update", false, "rewrite lockd.py from the modules in "+sourceDir)

const (
	sourceDir       = "src/lockd"
	generateCommand = "go generate ./client/python"
)

// moduleOrder is the order of the modules in lockd.py, where the public classes come early. Base classes,
// decorators and annotations without quotes are evaluated on import, so they must be defined before they are used.
var moduleOrder = []string{
	"__init__", "settings", "errors", "client", "blocks", "lock", "mutex", "lead", "misuse",
	"environment", "addresses", "directory", "hints", "pace", "cluster", "credentials", "tls",
	"clock", "threads", "loop", "runtime", "gates", "engine", "job",
	"messages", "responses", "retry", "call", "state",
	"want", "wait", "wait_plan", "acquisition", "withdrawal", "release", "unlock", "keepers", "renewer",
	"holding", "grant", "loan", "lending", "nested",
	"scheduled", "verdict", "request", "connections", "process",
}

var (
	// A module has a docstring, then imports, then code.
	moduleParts = regexp.MustCompile(`(?s)\A"""(.*?)"""\n` +
		`((?:\n|(?:import |from |if TYPE_CHECKING:|    |\))[^\n]*\n)*)` +
		`(.*)`)
	// These imports have no use in a single file. One with "as" does not match, because its name would be undefined.
	internalImport = regexp.MustCompile(`(?m)^(from __future__ import annotations|if TYPE_CHECKING:|` +
		` *from \.\w+ import (\w+(, \w+)*|\((\s*\w+,)+\s*\)))$`)
	relativeImport = regexp.MustCompile(`(?m)^ *from \..*`)
)

func TestClientIsGeneratedFromModules(t *testing.T) {
	files, err := filepath.Glob(sourceDir + "/*.py")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if !slices.Contains(moduleOrder, strings.TrimSuffix(filepath.Base(file), ".py")) {
			t.Fatalf("%s is missing in moduleOrder", file)
		}
	}
	want := joinModules(t)
	if *update {
		if err := os.WriteFile("lockd.py", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(python.Client) != want {
		t.Errorf("lockd.py differs from its source: make changes in client/python/%s, then run %q",
			sourceDir, generateCommand)
	}
}

// joinModules returns lockd.py: the package's docstring, the imports from the standard library, and the code of each
// module under its docstring as a comment.
func joinModules(t *testing.T) string {
	var docstring, code string
	var imports, typingNames []string
	for _, module := range moduleOrder {
		source, err := os.ReadFile(filepath.Join(sourceDir, module+".py"))
		if err != nil {
			t.Fatal(err)
		}
		parts := moduleParts.FindStringSubmatch(string(source))
		if parts == nil {
			t.Fatalf("%s.py must begin with a docstring", module)
		}
		for line := range strings.SplitSeq(internalImport.ReplaceAllString(parts[2], ""), "\n") {
			if names, ok := strings.CutPrefix(line, "from typing import "); ok {
				typingNames = append(typingNames, strings.Split(names, ", ")...)
			} else if strings.HasPrefix(line, "import ") {
				imports = append(imports, line)
			} else if line != "" {
				t.Fatalf(`%s.py: %q: write "import module", "from typing import A" or "from .module import a"`,
					module, line)
			}
		}
		if line := relativeImport.FindString(parts[3]); line != "" {
			t.Fatalf("%s.py: %q must come before all code and comments", module, line)
		}
		if module == "__init__" {
			docstring = parts[1]
		} else {
			code += fmt.Sprintf("\n\n# ---- %s.py: %s\n\n", module, strings.ReplaceAll(parts[1], "\n", "\n# "))
		}
		code += parts[3]
	}
	typingNames = slices.DeleteFunc(typingNames, func(name string) bool { return name == "TYPE_CHECKING" })
	return fmt.Sprintf("# Code generated from client/python/%s by %q. DO NOT EDIT.\n\n", sourceDir, generateCommand) +
		`"""` + docstring + `"""` + "\n\n" +
		joinSorted(imports, "\n") + "\n" +
		"from typing import " + joinSorted(typingNames, ", ") + "\n\n" +
		code
}

// joinSorted sorts items and joins them without duplicates.
func joinSorted(items []string, separator string) string {
	slices.Sort(items)
	return strings.Join(slices.Compact(items), separator)
}
