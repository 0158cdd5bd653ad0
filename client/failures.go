package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// nodeFailures has the latest failure of each node, the oldest first. The last failure alone can mislead: a node that
// is down hides that the only one which is up has an unknown certificate.
type nodeFailures []*nodeError

// nodeError is the failure of a request at one node.
type nodeError struct {
	node string
	err  error
}

func (e *nodeError) Error() string {
	return strings.TrimPrefix(e.node, "http://") + ": " + e.err.Error()
}

func (e *nodeError) Unwrap() error { return e.err }

// add records a failure. It ignores errors that name no node.
func (f *nodeFailures) add(err error) {
	if failure, ok := errors.AsType[*nodeError](err); ok {
		*f = append(slices.DeleteFunc(*f, func(e *nodeError) bool { return e.node == failure.node }), failure)
	}
}

// explain adds the failures of other nodes to the text of last, which is the only error that the result wraps.
func (f nodeFailures) explain(last error) error {
	var others string
	for _, failure := range f {
		if !errors.Is(last, failure) {
			others += "; " + failure.Error()
		}
	}
	return fmt.Errorf("%w%s", last, others)
}
