package history

import (
	"encoding/json"
	"io"
	"slices"
	"sync"
)

// OperationLog collects operations. The zero value is an empty log. All methods may be
// called from any goroutine.
type OperationLog struct {
	mu         sync.Mutex
	operations []Operation
}

// RecordOperation adds one operation. The order of calls does not matter.
func (l *OperationLog) RecordOperation(op Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.operations = append(l.operations, op)
}

// Operations returns a copy of the recorded operations.
func (l *OperationLog) Operations() []Operation {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.operations)
}

// WriteJSON writes operations, one per line.
func WriteJSON(w io.Writer, ops []Operation) error {
	e := json.NewEncoder(w)
	for _, op := range ops {
		if err := e.Encode(op); err != nil {
			return err
		}
	}
	return nil
}
