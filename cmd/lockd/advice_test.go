package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
)

var (
	// advisedCommand is a command line in quotes, or after a colon or an indent. Other "lockd"s are prose.
	advisedCommand = regexp.MustCompile(`"lockd ([^"]+)"|(?:(?:run|write|as in): |\n  +)lockd ([^"\n;)]+)`)
	namedFlag      = regexp.MustCompile(`(?:^|[\s("\[])--([a-z][a-z-]*[a-z])`)
)

func hasFlag(cmd *cobra.Command, name string) bool { return name == "help" || cmd.Flag(name) != nil }

// missingFlags returns the flags in a text that none of the commands has.
func missingFlags(text string, commands ...*cobra.Command) (missing []string) {
	for _, match := range namedFlag.FindAllStringSubmatch(text, -1) {
		if !slices.ContainsFunc(commands, func(cmd *cobra.Command) bool { return hasFlag(cmd, match[1]) }) {
			missing = append(missing, "--"+match[1])
		}
	}
	return missing
}

// wrongAdvice returns the commands in a message that do not exist, and the flags that their commands lack. A flag
// outside a command line must belong to one of the speakers.
func wrongAdvice(root *cobra.Command, message string, speakers ...*cobra.Command) (wrong []string) {
	for _, match := range advisedCommand.FindAllStringSubmatch(message, -1) {
		line, _, _ := strings.Cut(match[1]+match[2], " -- ")
		cmd, rest, _ := root.Find(strings.Fields(line)) // an unknown command stays in rest
		needsVerb := cmd.HasSubCommands() && cmd.ValidateArgs([]string{"word"}) != nil
		if needsVerb && len(rest) > 0 && !strings.HasPrefix(rest[0], "-") {
			wrong = append(wrong, cmd.CommandPath()+" "+rest[0])
		}
		wrong = append(wrong, missingFlags(line, cmd)...)
	}
	return append(wrong, missingFlags(advisedCommand.ReplaceAllString(message, ""), speakers...)...)
}

// stringsIn returns the string literals of a Go file. It joins those that are added to each other.
func stringsIn(t *testing.T, path string) (texts []string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var textOf func(ast.Node) string
	textOf = func(node ast.Node) string {
		if sum, ok := node.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
			return textOf(sum.X) + textOf(sum.Y)
		}
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has checked it
			return text
		}
		return "%s"
	}
	ast.Inspect(file, func(node ast.Node) bool {
		text := textOf(node)
		isText := strings.ReplaceAll(text, "%s", "") != ""
		if isText {
			texts = append(texts, text)
		}
		return !isText
	})
	return texts
}

func TestMessagesNameOnlyCommandsAndFlagsThatExist(t *testing.T) {
	root := completeProgram()
	commands := withSubcommands(root)
	for _, bad := range []string{
		`try "lockd unlock"`, `"lockd cluster heal" helps`, `run: lockd health --cacert FILE`, "use --no-such-flag",
	} {
		if wrongAdvice(root, bad, commands...) == nil {
			t.Errorf("the test would accept %q", bad)
		}
	}
	// These have no messages of lockd, or name the flags of other programs. The examples have their own test.
	skipped := []string{".git", "test", "testing", "testdata", "bench", "run_flock.go", "help_examples.go"}
	// A common slip, and flags of cobra, curl, dpkg, systemd, sudo and kube-apiserver.
	allowed := []string{
		"--json", "--version", "--cert", "--key", "--purge", "--sync", "--identifier", "--since", "--lines", "--value",
		"--property", "--preserve-env", "--service-account-issuer",
	}
	advised := 0
	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		switch isSkipped := err == nil && slices.Contains(skipped, entry.Name()); {
		case isSkipped && entry.IsDir():
			return fs.SkipDir
		case err != nil || isSkipped || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return err
		}
		for _, text := range stringsIn(t, path) {
			advised += len(advisedCommand.FindAllString(text, -1))
			wrong := slices.DeleteFunc(wrongAdvice(root, text, commands...), func(name string) bool {
				return slices.Contains(allowed, name)
			})
			if len(wrong) > 0 {
				t.Errorf("%s: %q names %q", path, text, wrong)
			}
		}
		return nil
	})
	if err != nil || advised == 0 {
		t.Errorf("found %d advised commands: %v", advised, err)
	}
}

// A command that cannot reach its node names only its own flags, and advises no command that needs the same node.
func TestAdviceWithoutANodeCanBeFollowed(t *testing.T) {
	secured := strings.TrimPrefix(start(t, io.Discard, "--data-dir", t.TempDir(), "--secure").URL, "https://")
	open := strings.TrimPrefix(start(t, io.Discard, "--data-dir", t.TempDir()).URL, "http://")
	t.Setenv("LOCKD_LEASE", markedLease)
	root := completeProgram()
	check := func(line, want string) {
		t.Helper()
		cmd, _, err := root.Find(strings.Fields(line))
		if err != nil {
			t.Fatal(err)
		}
		status, _, stderr := lockd(t, strings.Fields(line)...)
		isWrong := wrongAdvice(root, stderr, cmd) != nil || advisedCommand.MatchString(stderr)
		if status == cli.ExitOK || isWrong || !strings.Contains(stderr, want) {
			t.Errorf("lockd %s: status %d, want advice with %q: %s", line, status, want, stderr)
		}
	}
	for _, line := range []string{
		"status", "status a", "locks", "leases", "keepalive", "release", "take a --reason b", "clear-rank a --reason b",
		"cluster status", "cluster changes", "access list",
	} {
		check(line+" --addr "+proc.RefusingAddress(t), "LOCKD_ADDR")
		check(line+" --addr "+secured, "--cacert")
	}
	check("health --listen "+secured, "--config")
	check("health --secure --listen "+open, "--config")
}

func TestSlipsAreExplained(t *testing.T) {
	node := lockdtest.Start(t)
	t.Setenv("LOCKD_ADDR", node.Addr())
	node.Take("jobs/nightly")
	for line, want := range map[string]string{
		"take jobs/nightly":   `"lockd acquire"`,
		"status jobs":         `"lockd locks jobs"`,
		"status jobs/nightly": "",
		"status nightly":      "",
		"status a:b":          "",
	} {
		_, _, stderr := lockd(t, strings.Fields(line)...)
		if !strings.Contains(stderr, want) || want == "" && stderr != "" {
			t.Errorf("lockd %s prints %q, want %q", line, stderr, want)
		}
	}
}
