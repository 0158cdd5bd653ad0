package docs

import (
	"fmt"
	"go/build"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	suiteCommand  = regexp.MustCompile(`^(?:SOAK_SEED=\d+ )?((?:go test|go run|make|\.ci/run)\b.*)`)
	shellWord     = regexp.MustCompile(`(?:[^\s"]|"[^"]*")+`)
	benchmarkFunc = regexp.MustCompile(`(?m)^func (Benchmark\w+)\(`)
	makeTags      = regexp.MustCompile(`(?m)^TAGS := (.*)$`)
	flagName      = regexp.MustCompile(`\bflags?\.\w+\((?:&[\w.]+, )?"([^"]+)"`)
)

// checkCommand returns an error if a command names a package, tag, test, flag, target or step that does not exist.
func (r *repository) checkCommand(command string) error {
	words := shellWord.FindAllString(command, -1)
	switch words[0] {
	case "go":
		return r.checkGoCommand(words[1], words[2:])
	case "make":
		return checkMakeCommand(words[1:])
	}
	return checkSteps(words[0], words[1:])
}

func checkSteps(script string, steps []string) error {
	if slices.Equal(steps, []string{"quick"}) {
		return requireText(script, "\nother_usage=quick\n")
	}
	for _, step := range steps {
		if err := requireText(script, "\nstep_"+step+"()"); err != nil {
			return err
		}
	}
	return nil
}

func checkMakeCommand(args []string) error {
	for _, arg := range args {
		variable, value, isVariable := strings.Cut(arg, "=")
		want := "\n" + arg + ":"
		if isVariable {
			want = "$(" + variable + ")"
		}
		if err := requireText("Makefile", want); err != nil {
			return err
		}
		if variable != "STEPS" {
			continue
		}
		script := map[string]string{"ci": ".ci/run", "soak": ".ci/soak"}[args[0]]
		if err := checkSteps(script, strings.Fields(strings.Trim(value, `"`))); err != nil {
			return err
		}
	}
	return nil
}

func requireText(file, want string) error {
	text, err := os.ReadFile("../../" + file)
	if err == nil && !strings.Contains(string(text), want) {
		return fmt.Errorf("%s has no %q", file, want)
	}
	return err
}

func (r *repository) checkGoCommand(verb string, args []string) error {
	var pattern string
	var ownFlags []string // those that the package defines
	goFlags := map[string]string{
		"-C": "", "-tags": "", "-run": "", "-bench": "", "-benchtime": "", "-timeout": "", "-cpu": "",
	}
	for i := 0; i < len(args); i++ {
		_, isGoFlag := goFlags[args[i]]
		switch arg := args[i]; {
		case isGoFlag && i+1 < len(args):
			i++
			goFlags[arg] = args[i]
		case arg == "-v", arg == "--help":
		case strings.HasPrefix(arg, "-"):
			ownFlags = append(ownFlags, strings.TrimLeft(arg, "-"))
		case arg == "." || strings.HasPrefix(arg, "./"):
			pattern = arg
		}
	}
	tags := strings.FieldsFunc(goFlags["-tags"], func(c rune) bool { return c == ',' })
	if err := checkTags(tags); err != nil {
		return err
	}
	source, err := r.compiledSource(path.Join(goFlags["-C"], pattern), tags, verb == "test")
	if err != nil {
		return err
	}
	for _, name := range ownFlags {
		if !slices.Contains(firstGroups(flagName, source), name) {
			return fmt.Errorf("no flag -%s", name)
		}
	}
	if verb == "run" {
		return nil
	}
	if goFlags["-bench"] != "" {
		return requireMatch("benchmark", goFlags["-bench"], firstGroups(benchmarkFunc, source))
	}
	test, _, _ := strings.Cut(goFlags["-run"], "/") // the names of subtests are not in the source
	return requireMatch("test", test, firstGroups(testFunc, source))
}

func requireMatch(kind, pattern string, names []string) error {
	selected, err := regexp.Compile(pattern)
	if err == nil && !slices.ContainsFunc(names, selected.MatchString) {
		return fmt.Errorf("no %s matches %q", kind, selected)
	}
	return err
}

func checkTags(tags []string) error {
	makefile, err := os.ReadFile("../../Makefile")
	if err != nil {
		return err
	}
	known := strings.Split(strings.Join(firstGroups(makeTags, string(makefile)), ","), ",")
	for _, tag := range tags {
		if !slices.Contains(known, tag) {
			return fmt.Errorf("no tag %s", tag)
		}
	}
	return nil
}

// compiledSource returns the text of the test files, or of the other files, that a package pattern and tags select.
func (r *repository) compiledSource(pattern string, tags []string, isTest bool) (string, error) {
	context := build.Default
	context.GOOS, context.BuildTags = "linux", tags
	prefix, isTree := strings.CutSuffix(pattern, "...")
	var source strings.Builder
	for name, text := range r.files {
		isInPackage := path.Dir(name) == pattern || isTree && strings.HasPrefix(name, prefix)
		if !isInPackage || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") != isTest {
			continue
		}
		isCompiled, err := context.MatchFile("../../"+path.Dir(name), path.Base(name))
		if err != nil {
			return "", err
		}
		if isCompiled {
			source.WriteString(text)
		}
	}
	if source.Len() == 0 {
		return "", fmt.Errorf("no Go files in %q", pattern)
	}
	return source.String(), nil
}

func firstGroups(re *regexp.Regexp, text string) (groups []string) {
	for _, m := range re.FindAllStringSubmatch(text, -1) {
		groups = append(groups, m[1])
	}
	return groups
}

// Commands that start a test suite take too long to run here, and CI or the soak runs those suites anyway. But go test
// passes silently if -run or a tag selects nothing, so check that the pages name what exists.
func TestSuiteCommandsNameWhatExists(t *testing.T) {
	r := readRepository(t)
	for _, page := range []string{
		"docs/design/testing.md", "docs/performance.md", "bench/README.md", "test/lifetime/README.md", "CONTRIBUTING.md",
	} {
		checked := 0
		for _, span := range firstGroups(inlineCode, r.files[page]) {
			for _, command := range firstGroups(suiteCommand, span) {
				checked++
				if err := r.checkCommand(command); err != nil {
					t.Errorf("%s: %s: %v", page, command, err)
				}
			}
		}
		if checked == 0 {
			t.Errorf("%s has no commands", page)
		}
	}
}

func TestWrongSuiteCommands(t *testing.T) {
	r := readRepository(t)
	for command, want := range map[string]string{
		"go test ./missing":                         "no Go files",
		"go test -C test/missing .":                 "no Go files",
		"go test -tags slow,missing ./lease":        "no tag missing",
		"go test ./lease -run TestMissing":          "no test matches",
		"go test ./test/e2e -run ChaosHistory":      "no test matches", // without its tag
		"go test ./lease -bench Missing":            "no benchmark matches",
		"go test ./lease -sim.seed 1":               "no flag -sim.seed",
		"go run ./test/internal/mutation --missing": "no flag -missing",
		"make missing":                              "Makefile has no",
		"make soak MISSING=1":                       "Makefile has no",
		`make soak STEPS="sim lint"`:                ".ci/soak has no",
		".ci/run lint missing":                      ".ci/run has no",
	} {
		if err := r.checkCommand(command); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", command, err, want)
		}
	}
}
