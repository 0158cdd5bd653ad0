package supervisor

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"golang.org/x/sys/windows"
)

// Command returns the command that runs the program at path. args begins with the program's name. It fails if the
// program would not receive the arguments as they are.
func Command(path string, args []string) (*exec.Cmd, error) {
	fullPath, err := filepath.Abs(path) // as Windows opens it: "job.bat. " is job.bat
	if err != nil {
		return nil, err
	}
	switch strings.ToLower(filepath.Ext(fullPath)) {
	case ".bat", ".cmd":
		return batchCommand(fullPath, args[1:])
	case ".ps1":
		return nil, fmt.Errorf("%s needs its shell, as in: -- powershell -File SCRIPT", path)
	}
	return &exec.Cmd{Path: path, Args: args}, nil
}

var plainBatchWord = regexp.MustCompile(`^[\w./\\:@+-]+$`)

// batchCommand starts cmd.exe itself. Windows would do that too, but with arguments that are quoted for other programs,
// so that cmd.exe would run the text after an & as a command.
func batchCommand(path string, args []string) (*exec.Cmd, error) {
	var words []string
	for i, word := range append([]string{path}, args...) {
		if strings.ContainsAny(word, "%\"\r\n") { // quotes do not protect these
			return nil, fmt.Errorf("cmd.exe would interpret a %%, a quote or a line break in word %d of the command; "+
				"pass the text to %s in a variable", i+1, filepath.Base(path))
		}
		if !plainBatchWord.MatchString(word) {
			// If the script passes the word on, a single backslash at its end would escape the quote.
			backslashes := word[len(strings.TrimRight(word, `\`)):]
			word = `"` + word + backslashes + `"`
		}
		words = append(words, word)
	}
	system, err := windows.GetSystemDirectory()
	if err != nil {
		return nil, fmt.Errorf("find cmd.exe: %w", err)
	}
	// /d skips the registry's AutoRun, /v:off keeps ! as text, and /s removes exactly the outer quotes.
	line := `cmd.exe /d /v:off /s /c "` + strings.Join(words, " ") + `"`
	return &exec.Cmd{Path: filepath.Join(system, "cmd.exe"), SysProcAttr: &syscall.SysProcAttr{CmdLine: line}}, nil
}
