package accesscmd_test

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
	lockd                 = clitest.Run
	mustRunAccess         = clitest.MustRunAccess
	start                 = clitest.Start
	requireTexts          = clitest.RequireTexts
	wantExit              = clitest.WantExit
	startLocalSecuredNode = clitest.StartLocalSecured
	readSaved             = clitest.ReadSaved
	readAdminToken        = clitest.ReadAdminToken
)
