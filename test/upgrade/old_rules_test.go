//go:build upgrade

package upgrade

import (
	"regexp"
	"strings"
	"testing"
)

var ruleDeclaration = regexp.MustCompile(`(?m)^(?:\t|const )(old\w+) +oldRule = (\d+)`)

// testOldRulesAreNeeded switches off each old rule in turn. A default test of the package must then fail.
func testOldRulesAreNeeded(t *testing.T, tests instrumentedTests) {
	const run = "-test.run=Format|Old|FinalGrant|ExpiredTokens|FastClock|AnotherHash|Recorded/^"
	runCommand(t, tests.command(t, "DELETED_RULE=", run))
	rules := ruleDeclaration.FindAllStringSubmatch(readText(t, inRepository(t, tests.dir+"/old_formats.go")), -1)
	if len(rules) == 0 {
		t.Fatal("old_formats.go declares no rules")
	}
	for _, rule := range rules {
		name, lastFormat := rule[1], rule[2]
		output, err := tests.command(t, "DELETED_RULE="+name, "-test.failfast", run+lastFormat).CombinedOutput()
		if err == nil {
			t.Errorf("no test fails without %s", name)
		} else if !strings.Contains(string(output), "--- FAIL") {
			t.Errorf("without %s, the tests did not run: %v\n%s", name, err, output)
		}
	}
}
