//go:build unix

package supervisor

import "os/exec"

// Command returns the command that runs the program at path. args begins with the program's name.
func Command(path string, args []string) (*exec.Cmd, error) {
	return &exec.Cmd{Path: path, Args: args}, nil
}
