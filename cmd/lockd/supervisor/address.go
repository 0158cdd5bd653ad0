package supervisor

import "errors"

// Address lets a descendant of a supervisor find it. It is not a secret.
type Address struct {
	Process    int    `json:"process"`
	Descriptor int    `json:"descriptor"` // of the shared memory
	ID         uint64 `json:"id"`         // tells it from a process with that number on another host
	PIDSpace   string `json:"pid_space"`  // in which Process is valid; "" if unknown
}

// ErrBorrowed is returned by Borrow if another process has the lock.
var ErrBorrowed = errors.New("another nested run is using it")
