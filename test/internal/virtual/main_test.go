package virtual

import (
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // the tests keep little memory and allocate much
	m.Run()
}
