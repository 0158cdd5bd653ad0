package history

import (
	"errors"
	"fmt"
	"strings"
)

// ErrUndecided is wrapped by the error of a check that ran out of time. The history may
// be right or wrong.
var ErrUndecided = errors.New("the search took too long")

// Violation is a broken promise of lockd, with the operations that show it.
type Violation struct {
	Namespace, Lock string // Lock is "" for a lease or a whole namespace
	// Rule is the promise or rule of docs/design/protocol.md, such as S1 or R8.
	Rule        string
	Description string
	Operations  []Operation
}

func (v *Violation) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s broken", v.Rule)
	if v.Namespace != "" {
		fmt.Fprintf(&b, " for %s/%s", v.Namespace, v.Lock)
	}
	fmt.Fprintf(&b, ": %s", v.Description)
	for _, op := range v.Operations {
		fmt.Fprintf(&b, "\n\t%v", op)
	}
	return b.String()
}
