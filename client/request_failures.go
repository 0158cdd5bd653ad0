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
		f.forget(failure.node)
		*f = append(*f, failure)
	}
}

// all reports whether each of the nodes has failed, and its latest failure matches.
func (f nodeFailures) all(nodes []string, matches func(error) bool) bool {
	for _, node := range nodes {
		if !slices.ContainsFunc(f, func(e *nodeError) bool { return e.node == node && matches(e) }) {
			return false
		}
	}
	return len(nodes) > 0
}

// forget drops the failure of a node. It leaves the array as it is, because copies of an acquisition share it.
func (f *nodeFailures) forget(node string) {
	*f = slices.DeleteFunc(slices.Clone(*f), func(e *nodeError) bool { return e.node == node })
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
