package manual

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// Step is a command of a console block, with the output that the page shows.
type Step struct{ Command, Output string }

// ConsoleSteps splits the text of a console block. A command follows "$ ", and continues after a backslash.
func ConsoleSteps(text string) []Step {
	var steps []Step
	for line := range strings.Lines(text) {
		last := len(steps) - 1
		command, isCommand := strings.CutPrefix(line, "$ ")
		switch {
		case isCommand:
			steps = append(steps, Step{Command: command})
		case last < 0:
		case strings.HasSuffix(steps[last].Command, "\\\n"):
			steps[last].Command += line
		default:
			steps[last].Output += line
		}
	}
	return steps
}

// varyingFields are the JSON fields whose values differ in each run, or are not stable.
var varyingFields = []string{
	"lease", "lease_id", "token", "last_token", "index", "expires_in_ms", "heard_ms", "waited_ms", "acquired_at",
	"ended_at", "title", "detail",
}

// varyingText matches ids, versions, numbers, durations and the padding of tables. A page shows a release's version,
// which a build between two releases does not have.
var varyingText = regexp.MustCompile(`[0-9a-v]{32}|v\d+\.\d+\.\d+(-dev)?|([0-9][0-9.]*(ms|s|m|h)?)+| {2,}`)

// Differences compares the output of a command with what a page shows. JSON must have the same fields, types and
// values, except for the values of ids, tokens and times. Text must be the same apart from ids and numbers, and "…" in
// the page stands for any text within a line.
func Differences(shown, got string) []string {
	shown, got = strings.TrimSpace(shown), strings.TrimSpace(got)
	if strings.HasPrefix(shown, "{") {
		var shownValue, gotValue any
		if err := json.Unmarshal([]byte(shown), &shownValue); err != nil {
			return []string{fmt.Sprintf("the page's output is not JSON: %v", err)}
		}
		if err := json.Unmarshal([]byte(got), &gotValue); err != nil {
			return []string{fmt.Sprintf("prints %q: %v", got, err)}
		}
		return jsonDifferences("the response", shownValue, gotValue)
	}
	general := func(text string) string { return varyingText.ReplaceAllString(text, "*") }
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(general(shown)), "…", ".*") + "$"
	if !regexp.MustCompile(pattern).MatchString(general(got)) {
		return []string{fmt.Sprintf("prints\n%s\nthe page shows\n%s", got, shown)}
	}
	return nil
}

// jsonDifferences compares two values of the field name.
func jsonDifferences(name string, shown, got any) (all []string) {
	if reflect.TypeOf(shown) != reflect.TypeOf(got) {
		return []string{fmt.Sprintf("%s is %v, the page shows %v", name, got, shown)}
	}
	switch shown := shown.(type) {
	case map[string]any:
		got := got.(map[string]any)
		shownFields, gotFields := slices.Sorted(maps.Keys(shown)), slices.Sorted(maps.Keys(got))
		if !slices.Equal(shownFields, gotFields) {
			return []string{fmt.Sprintf("%s has the fields %v, the page shows %v", name, gotFields, shownFields)}
		}
		for _, field := range shownFields {
			all = append(all, jsonDifferences(field, shown[field], got[field])...)
		}
	case []any:
		got := got.([]any)
		if len(got) != len(shown) {
			return []string{fmt.Sprintf("%s has %d elements, the page shows %d", name, len(got), len(shown))}
		}
		for i := range shown {
			all = append(all, jsonDifferences(name, shown[i], got[i])...)
		}
	default:
		if !slices.Contains(varyingFields, name) && shown != got {
			return []string{fmt.Sprintf("%s is %v, the page shows %v", name, got, shown)}
		}
	}
	return all
}
