package docs

import (
	"regexp"
	"testing"
)

// secretArgument matches the ways in which an example can give a secret to a program as an argument.
var secretArgument = regexp.MustCompile(`(?i)-d "[^ ]*\$(grant|lease)\b|-H "(authorization|x-amz-security-token):|` +
	`--user "|--invitation[ =]("?\$|lockdj_)|lockd join .*(lockdj_|\$invitation)`)

// Every user of a host can see a command's arguments, and readers copy the examples.
func TestNoExampleHasASecretAsAnArgument(t *testing.T) {
	for line, want := range map[string]bool{
		`curl -d "$grant" $LOCK/release`:                  true,
		`curl -d "{\"lease\":\"$LEASE\"}" $API`:           true,
		`curl -H "Authorization: Bearer $LOCKD_TOKEN" $u`: true,
		`lockd join 10.0.0.1:7080 lockdj_…`:               true,
		`printf %s "$grant" | curl -d @- $LOCK/release`:   false,
	} {
		if secretArgument.MatchString(line) != want {
			t.Errorf("%s: want a match: %t", line, want)
		}
	}
	for name, text := range readUsersExamples(t) {
		for _, found := range secretArgument.FindAllString(text, -1) {
			t.Errorf("%s has %s: pass the secret on standard input, or in a variable", name, found)
		}
	}
}
