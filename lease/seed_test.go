package lease

import (
	"flag"
	"runtime/debug"
	"strconv"
	"testing"

	"lockd/internal/testing/soak"
)

// The sizes of the random tests. The tag slow raises them.
var (
	propertyChecks    = 10 // unless -rapid.checks is given
	randomScriptCount = 15
	damageStride      = 13 // TestDecodeDamage damages one byte in so many
)

// checksForCoverage is the number of checks in which a property test must meet all of its rare cases.
const checksForCoverage = 100

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // the tests keep little memory and allocate much
	soak.SeedRapid()
	if err := flag.Set("rapid.checks", strconv.Itoa(soak.Size(propertyChecks, 500))); err != nil {
		panic(err)
	}
	m.Run()
}

// expectsCoverage reports whether a property test has run enough checks to meet all of its rare cases.
func expectsCoverage(t *testing.T) bool {
	checks := flag.Lookup("rapid.checks").Value.(flag.Getter).Get().(int)
	return checks >= checksForCoverage && !t.Failed() && !testing.Short()
}
