//go:build unix && !linux

package supervisor

// childFinder has nothing to add on these systems, where listProcesses opens no file.
type childFinder struct{}

func newChildFinder() (*childFinder, error) { return &childFinder{}, nil }

func (*childFinder) list() ([]process, error) { return nil, nil }
