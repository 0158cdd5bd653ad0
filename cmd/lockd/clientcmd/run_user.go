package clientcmd

import (
	"path/filepath"
	"regexp"
	"slices"

	"lockd/cmd/lockd/cli"
)

// userSwitchers run a command as another user. deploy/with-lock and deploy/run-job have the same list.
var userSwitchers = []string{"su", "su-rs", "ksu", "runuser", "sudo", "sudo-rs", "doas", "pkexec", "run0"}

// wrappers run the command that follows their own arguments.
var wrappers = []string{"env", "nice", "ionice", "nohup", "stdbuf", "time", "timeout"}

// wrapperArgument matches a flag, a number, a time or a variable.
var wrapperArgument = regexp.MustCompile(`^(-|[0-9.]+[smhd]?$|\w+=)`)

// wrappedProgram returns the name of the program that a command runs behind any wrappers, or "" if there is none.
func wrappedProgram(command []string) string {
	for i, word := range command {
		name := filepath.Base(word)
		if !slices.Contains(wrappers, name) && (i == 0 || !wrapperArgument.MatchString(word)) {
			return name
		}
	}
	return ""
}

// checkSameUser refuses a command that changes the user, unless uid is root's. Only root can signal another user's
// processes, so the job would continue beside the next holder. A change inside a script shows only once it has
// happened, and the supervisor then warns of it.
func checkSameUser(line *cli.Call, command []string, uid int) error {
	program := wrappedProgram(command)
	if uid <= 0 || !slices.Contains(userSwitchers, program) { // Windows has -1, and stops the whole job object
		return nil
	}
	beforeCommand := line.Words[:len(line.Words)-len(command)]
	return cli.Usagef("a command under %s cannot be stopped if the lock is lost; start lockd run as the other user, "+
		"as in: sudo --preserve-env=LOCKD_CLIENT_DIR lockd %s COMMAND", program, shownLine(beforeCommand, 0))
}
