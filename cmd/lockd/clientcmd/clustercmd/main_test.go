package clustercmd

import (
	"testing"

	"lockd/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	m.Run()
}
