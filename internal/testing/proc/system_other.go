//go:build !linux

package proc

import (
	"errors"
	"os"
	"strconv"
	"strings"
)

func openTUN(string) (*os.File, error) { return nil, errors.New("a Network needs Linux") }

// isStopped reports whether a process has stopped.
func isStopped(pid int) bool {
	state, err := commandOutput("ps", "-o", "state=", "-p", strconv.Itoa(pid))
	return err == nil && strings.HasPrefix(state, "T")
}
