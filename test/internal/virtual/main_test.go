package virtual

import (
	"runtime/debug"
	"testing"

	"lockd/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	debug.SetGCPercent(400) // the tests keep little memory and allocate much
	m.Run()
}
