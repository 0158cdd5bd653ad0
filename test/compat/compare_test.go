//go:build upgrade

package compat

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// This file tests the comparisons themselves.

func checkLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func resultDifferences(released, current result) []string {
	before, after := facts{}, facts{}
	before.addResult("x", released)
	after.addResult("x", current)
	return differences(before, after)
}

func TestOutputDifferences(t *testing.T) {
	const counter = "# TYPE lockd_a counter\n"
	for _, c := range []struct{ name, released, current, want string }{
		{"added field", `{"a":1}`, `{"a":1,"b":2}`, ""},
		{"removed field", `{"a":{"b":1}}`, `{"a":{}}`, "x .a.b: 1 -> removed"},
		{"changed value", `{"mode":"a"}`, `{"mode":"b"}`, `x .mode: "a" -> "b"`},
		{"changed type", `{"a":1}`, `{"a":"1"}`, `x .a: 1 -> "1"`},
		{"volatile value", `{"token":1}`, `{"token":2}`, ""},
		{"volatile type", `{"token":1}`, `{"token":"1"}`, "x .token: number -> string"},
		{"null for an array", `{"a":[]}`, `{"a":null}`, "x .a: array of 0 -> null"},
		{"longer array", `[1]`, `[1,2]`, "x: array of 1 -> array of 2"},
		{"order of tokens", `{"tokens":[{"name":"a"},{"name":"b"}]}`, `{"tokens":[{"name":"b"},{"name":"a"}]}`, ""},
		{"lines of JSON", "1\n2\n", "1\n3\n", "x .1: 2 -> 3"},
		{"no JSON any more", `{}`, `done`, "x: object -> removed"},
		{"text for people", "1 lock", "one lock", ""},
		{"added metric", counter, counter + "# TYPE lockd_b gauge\n", ""},
		{"removed metric", counter, "", "metric lockd_a: counter -> removed"},
		{"type of a metric", counter, "# TYPE lockd_a gauge\n", "metric lockd_a: counter -> gauge"},
		{"removed label", `lockd_a{b="1",c="2"} 1`, `lockd_a{b="c="} 2`, "metric lockd_a label c: present -> removed"},
	} {
		got := strings.Join(resultDifferences(textResult(c.released), textResult(c.current)), "\n")
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestStatusAndHeaderDifferences(t *testing.T) {
	released := result{status: 200, header: http.Header{
		"Allow": {"GET"}, "Date": {"today"}, "Lockd-Lease": {"a"}, "Lockd-Token": {"1"},
	}}
	current := result{status: 201, header: http.Header{"Allow": {"PUT"}, "Lockd-Lease": {"b"}}}
	checkLines(t, resultDifferences(released, current),
		"x header Allow: GET -> PUT", "x header Lockd-Token: present -> removed", "x status: 200 -> 201")
}

func TestAuditDifferences(t *testing.T) {
	released := auditResult(`{"message":"ready"}` + "\n" + `{"action":"backup","outcome":"done","remote":"a:1"}`)
	current := auditResult(`{"action":"backup","outcome":"done","address":"a:2"}`)
	checkLines(t, resultDifferences(released, current), "x .backup/done.remote: string -> removed")
}

func TestExpectations(t *testing.T) {
	r := textResult(`{"holders":[{"token":7}]}`)
	for expectation, want := range map[string]bool{
		"0": true, "0,holders.0.token=7": true,
		"1": false, "1,holders.0.token=7": false, "0,holders.0.token=8": false, "0,holders.1.token=": false,
	} {
		if r.meets(expectation) != want {
			t.Errorf("%s: want %v", expectation, want)
		}
	}
}

func TestApplyExceptions(t *testing.T) {
	table := []exception{{subjects: []string{"locks"}, differences: []string{"a.b: 1 -> *"}}}
	found := []string{"a.b: 1 -> 2", "aXb: 1 -> 2", "c a.b: 1 -> 2"}
	checkLines(t, applyExceptions(table, "locks", found), found[1:]...)
	checkLines(t, applyExceptions(table, "flags", found), found...)
	checkLines(t, applyExceptions(table, "locks", nil), "this exception no longer occurs: a.b: 1 -> *")
}

// An exception for a comparison that never runs could not be reported as unused.
func TestExceptionsBelongToComparisons(t *testing.T) {
	subjects := []string{"api", "java", "flags", "settings", "openapi"}
	for _, s := range readScripts(t) {
		subjects = append(subjects, s.name)
	}
	for _, e := range exceptions {
		if e.reason == "" || len(e.subjects) == 0 || len(e.differences) == 0 {
			t.Errorf("%+v is incomplete", e)
		}
		for _, subject := range e.subjects {
			if !slices.Contains(subjects, subject) {
				t.Errorf("%s is not compared", subject)
			}
		}
	}
}

func TestAPIDifferences(t *testing.T) {
	check := func(source string) *types.Package {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, "p.go", "package p;"+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := new(types.Config).Check("p", files, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	released := map[string]*types.Package{"p": check("var Kept, Gone, Changed, private int"), "q": check("")}
	current := map[string]*types.Package{"p": check("var Kept, Added int; var Changed bool"), "r": check("")}
	checkLines(t, apiDifferences(released, current),
		"p: Changed: changed from int to bool", "p: Gone: removed", "q: removed")
}

func TestOpenAPIDifferences(t *testing.T) {
	const released = `
paths: {/a: {get: {responses: {"200": {content: {application/json: {schema: {$ref: "#/list"}}}}}}}}
list: {type: array, items: {properties: {state: {type: string, enum: [old, kept]}}}}`
	current := strings.NewReplacer("old", "new", "string", "integer").Replace(released)
	checkLines(t, differences(openAPIFacts(t, released), openAPIFacts(t, current)),
		"GET /a 200 [].state: string -> integer", "GET /a 200 [].state value old: present -> removed")
}

func TestParseHelp(t *testing.T) {
	subcommands, options := parseHelp(`Available Commands:
  add         add a node

Server Commands:
  rotate-key  replace the key

Flags:
  -n, --no-wait[=true|false]   fail
      --quiet                  print nothing
      --ttl time               time of the lease, see
                               --no-wait (default
                               30s)
`)
	checkLines(t, subcommands, "add", "rotate-key")
	want := map[string]option{
		"--no-wait": {shorthand: "-n", kind: isSwitch},
		"--quiet":   {kind: isSwitch},
		"--ttl":     {kind: takesValue, defaultValue: "30s"},
	}
	if !reflect.DeepEqual(options, want) {
		t.Errorf("got %v, want %v", options, want)
	}
}
