package clientcmd_test

import (
	"testing"

	"lockd/internal/testing/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, clitest.Clients) }

// Short names for what most tests of this package use.
const (
	hangTimeout     = clitest.HangTimeout
	runMainVariable = clitest.RunMainVariable
)

var (
	lockd        = clitest.Run
	mustRun      = clitest.MustRun
	start        = clitest.Start
	requireTexts = clitest.RequireTexts
	wantText     = clitest.WantText
)

// fakeLease has the form of a lease's secret, for the responses of a fake node.
const fakeLease = "990kv61npojr00h39ijom2f9iuq4bfrm.0123456789abcdefghijklmnop"
