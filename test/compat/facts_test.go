//go:build upgrade

package compat

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// facts maps the name of something that a program can observe to its value.
type facts map[string]string

// differences describes each fact of a release that does not hold now. Additions are no differences.
func differences(released, current facts) []string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(released)) {
		switch now, exists := current[name]; {
		case !exists:
			all = append(all, fmt.Sprintf("%s: %s -> removed", name, released[name]))
		case now != released[name]:
			all = append(all, fmt.Sprintf("%s: %s -> %s", name, released[name], now))
		}
	}
	return all
}

// exception accepts differences between the release and the current tree.
type exception struct {
	// subjects are "api", "java", "flags", "settings", "openapi" or the names of scripts. Each must show each difference.
	subjects []string
	// differences are written as the test reports them. A * stands for any text, and a ? for any without a dot.
	differences []string
	reason      string
}

var wildcards = strings.NewReplacer(`\*`, ".*", `\?`, "[^.]*")

// applyExceptions returns the failures of one comparison: differences that no exception accepts, and exceptions
// that accept nothing. The latter would hide a later break.
func applyExceptions(table []exception, subject string, found []string) (failures []string) {
	unexplained := slices.Clone(found)
	for _, e := range table {
		if !slices.Contains(e.subjects, subject) {
			continue
		}
		for _, accepted := range e.differences {
			pattern := regexp.MustCompile("^" + wildcards.Replace(regexp.QuoteMeta(accepted)) + "$")
			if !slices.ContainsFunc(found, pattern.MatchString) {
				failures = append(failures, "this exception no longer occurs: "+accepted)
			}
			unexplained = slices.DeleteFunc(unexplained, pattern.MatchString)
		}
	}
	return append(failures, unexplained...)
}

// report fails the test for each failure of the comparison with the release.
func report(t *testing.T, subject string, found []string) {
	t.Helper()
	if failures := applyExceptions(exceptions, subject, found); len(failures) > 0 {
		t.Errorf("programs for %s may break:\n%s", releaseName, strings.Join(failures, "\n"))
	}
}

// addJSON adds the type of each part of a JSON value, and its value unless that is volatile. path is the position of
// the value in its document.
func (f facts) addJSON(prefix, path string, value any) {
	name := strings.TrimSpace(prefix + " " + path)
	switch v := value.(type) {
	case map[string]any:
		f[name] = "object"
		for key, field := range v {
			f.addJSON(prefix, path+"."+key, field)
		}
	case []any:
		f[name] = fmt.Sprintf("array of %d", len(v))
		for i, element := range inStableOrder(path, v) {
			f.addJSON(prefix, fmt.Sprint(path, ".", i), element)
		}
	case nil:
		f[name] = "null"
	case string:
		f[name] = cmp.Or(typeIfVolatile(path, "string"), fmt.Sprintf("%q", v))
	case bool:
		f[name] = cmp.Or(typeIfVolatile(path, "boolean"), fmt.Sprint(v))
	default:
		f[name] = cmp.Or(typeIfVolatile(path, "number"), fmt.Sprint(v))
	}
}

func typeIfVolatile(path, typeName string) string {
	if volatile.MatchString(path) {
		return typeName
	}
	return ""
}

// volatile matches the paths of the fields of which only the type is compared.
var volatile = regexp.MustCompile(`(` + strings.Join([]string{
	// Texts for people.
	`\.(detail|title|message)`,
	// Times and measurements.
	`\.(\w+_ms|(\w+_)?at|last_used_since|time|(\w+_)?seconds|per_second|bytes|applied|term|operations\.\d+\.count)`,
	// A count that lags behind the changes of a group.
	`\.groups\.\d+\.namespaces`,
	// Random or opaque values. The scripts check most of them by using them in later steps.
	`\.(lease|id|token_id|request_id|change|next|(\w+_)?tokens?|(\w+_)?index|invitation|authorities)`,
	`\.nodes\.cluster`,
	// In audit lines: the client's port, and the id of an access token or a change.
	`/\w+\.(address|remote)`, `(_token|cancel_change)/\w+\.target`,
	// What each release changes.
	`\.([vV]ersion|format)`,
}, "|") + `)(\.\d+)?$`)

// inStableOrder returns the elements of an array in an order that is the same in each run. Access tokens are listed
// by their random ids.
func inStableOrder(path string, elements []any) []any {
	if path != ".tokens" {
		return elements
	}
	key := func(element any) string {
		token, _ := element.(map[string]any)
		return fmt.Sprint(token["name"], " ", token["made_by"])
	}
	return slices.SortedStableFunc(slices.Values(elements), func(a, b any) int { return cmp.Compare(key(a), key(b)) })
}
