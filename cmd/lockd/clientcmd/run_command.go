package clientcmd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"lockd/client"
	"lockd/cmd/lockd/supervisor"
)

// resolveCommand returns the command for the user's words, without its environment and files.
func resolveCommand(words []string) (*exec.Cmd, error) {
	path, err := findCommand(words[0])
	if runtime.GOOS == "windows" && errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("%w; a command of the shell needs the shell, as in: -- cmd /c echo hello", err)
	}
	if err != nil {
		return nil, err
	}
	return supervisor.Command(path, words)
}

// defaultPath is searched if there is no PATH, as after "env -i".
var defaultPath = []string{"/bin", "/usr/bin"}

// findCommand finds a program as execvp(3) does.
func findCommand(name string) (path string, err error) {
	path, err = exec.LookPath(name)
	if errors.Is(err, exec.ErrDot) { // the user has put a relative directory into PATH; cmd.exe always looks there
		return path, nil
	}
	if _, hasPath := os.LookupEnv("PATH"); !hasPath && errors.Is(err, exec.ErrNotFound) {
		for _, directory := range defaultPath {
			if path, err := exec.LookPath(filepath.Join(directory, name)); err == nil {
				return path, nil
			}
		}
	}
	return path, err
}

func (o *runOptions) newCommand(s *supervisor.Supervisor, command, names []string, held *heldLocks, runs []outerRun) (
	*exec.Cmd, error,
) {
	cmd, err := resolveCommand(command)
	if err != nil {
		return nil, err
	}
	nesting, err := o.outerRunsEnvironment(runs, s, held)
	if err != nil {
		return nil, err
	}
	env := os.Environ()
	if o.mode() == client.ModePermit { // if the cluster gives no slots, that of an outer run must not pass for one
		env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, slotVariable+"=") })
	}
	cmd.Env = slices.Concat(env, []string{nesting}, o.environment(held, names), o.copiedVariables())
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	return cmd, nil
}

// copiedVariables returns copies of LOCKD_ADDR and LOCKD_TOKEN_FILE. By them, a client notices that this run's
// variables override a directory that the command has named. Their names lack the prefix LOCKD_ for the same reason as
// outerRunsVariable.
func (o *runOptions) copiedVariables() []string {
	return []string{
		"_LOCKD_RUN_ADDR=" + strings.Join(o.nodes.AddrTexts(), ","),
		"_LOCKD_RUN_TOKEN_FILE=" + o.nodes.Credentials.AccessTokenFile,
	}
}

// environment returns the variables with which the command can use the locks. Those of
// several locks are separated by commas.
func (o *runOptions) environment(held *heldLocks, names []string) []string {
	var tokens []string
	for _, token := range held.tokens {
		tokens = append(tokens, strconv.FormatUint(token, 10))
	}
	variables := append(o.nodes.Environment(),
		"LOCKD_LOCK="+strings.Join(fullNames(names), ","),
		"LOCKD_FENCING_TOKEN="+strings.Join(tokens, ","),
		"LOCKD_LEASE="+held.lease,
	)
	if o.nodes.Credentials.AccessToken == "" { // else the command needs that one
		variables = append(variables, "LOCKD_TOKEN="+strings.Join(tokens, ","))
	}
	if len(held.slots) > 0 {
		variables = append(variables, slotVariable+"="+joinSlots(held.slots))
	}
	if len(held.resources) > 0 {
		variables = append(variables, resourceVariable+"="+strings.Join(held.resources, ","))
	}
	return variables
}
