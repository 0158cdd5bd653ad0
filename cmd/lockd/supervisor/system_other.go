//go:build unix && !linux && !darwin

package supervisor

import (
	"errors"
	"os"
)

const permissionClock = 0

// becomeSubreaper fails, so that no command is started.
func becomeSubreaper() (isSubreaper bool, err error) { return false, errors.ErrUnsupported }

func newSharedFile() (*os.File, error) { return nil, errors.ErrUnsupported }

func listProcesses() ([]process, error) { return nil, errors.ErrUnsupported }

func listNearby() ([]process, error) { return listProcesses() }

// openSharedFileOfAncestor fails: without subreapers, a supervisor cannot wait for all its descendants.
func openSharedFileOfAncestor(_, _ int) (*os.File, error) {
	return nil, errors.New("nested runs need Linux")
}

func pidSpace() string { return "" }
