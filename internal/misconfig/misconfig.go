// Package misconfig marks the errors with which a node refuses to start until an operator changes its settings. A
// supervisor should report them instead of restarting the node.
package misconfig

import (
	"errors"
	"fmt"
)

type markedError struct{ error }

func (e markedError) Unwrap() error { return e.error }

// Errorf is fmt.Errorf for an error that a restart cannot fix.
func Errorf(format string, args ...any) error { return markedError{fmt.Errorf(format, args...)} }

// Is reports whether err wraps an error of Errorf.
func Is(err error) bool { return errors.As(err, new(markedError)) }
