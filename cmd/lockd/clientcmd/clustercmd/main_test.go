package clustercmd_test

import (
	"testing"

	"lockd/internal/testing/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, clitest.Clients) }

// Short names for what most tests of this package use.
const (
	runMainVariable = clitest.RunMainVariable
)

var (
	lockd        = clitest.Run
	mustRun      = clitest.MustRun
	start        = clitest.Start
	requireTexts = clitest.RequireTexts
	wantText     = clitest.WantText
)
