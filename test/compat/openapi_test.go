//go:build upgrade

package compat

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"lockd/internal/testing/proc"
)

// object is a part of an OpenAPI document.
type object = map[string]any

// TestOpenAPI compares the descriptions of the REST API. They also have the fields and values that no script can
// provoke, such as the states of a move. The tests of httpapi check that the description matches the server.
func TestOpenAPI(t *testing.T) {
	t.Parallel()
	current := openAPIFacts(t, readFile(t, "../../api/openapi.yaml"))
	report(t, "openapi", differences(releasedOpenAPIFacts(t), current))
}

func releasedOpenAPIFacts(t *testing.T) facts {
	return openAPIFacts(t, readFile(t, filepath.Join(proc.CommitSource(t, releaseCommit), "api/openapi.yaml")))
}

// Each route of the release is requested by a script.
func TestScriptsCoverAllRoutes(t *testing.T) {
	t.Parallel()
	scripts := readScripts(t)
	parameter := regexp.MustCompile(`\{\w+\}`)
	var actions strings.Builder
	for _, s := range scripts {
		for _, step := range s.steps {
			fmt.Fprintln(&actions, strings.Join(step.action, " "))
		}
	}
	for name, value := range releasedOpenAPIFacts(t) {
		if value != "a route" {
			continue
		}
		method, path, _ := strings.Cut(name, " ")
		pattern := method + ` (https?://[^/]+)?` + parameter.ReplaceAllString(path, `[^/\s]*`) + `[?\s]`
		if !regexp.MustCompile(pattern).MatchString(actions.String()) {
			t.Errorf("no script requests %s from %s", name, releaseName)
		}
	}
}

// openAPIFacts returns the routes, their parameters, and the types and enumerated values of all fields.
func openAPIFacts(t *testing.T, text string) facts {
	t.Helper()
	d := description{facts: facts{}}
	if err := yaml.Unmarshal([]byte(text), &d.root); err != nil {
		t.Fatal(err)
	}
	for path, item := range d.resolve(d.root["paths"]) {
		for method, operation := range d.resolve(item) {
			if method != "parameters" {
				d.addOperation(strings.ToUpper(method)+" "+path, d.resolve(operation))
			}
		}
	}
	if len(d.facts) == 0 {
		t.Fatal("the description has no routes")
	}
	return d.facts
}

type description struct {
	root  object
	facts facts
}

// resolve follows references. It returns nil for anything but an object.
func (d description) resolve(node any) object {
	o, _ := node.(object)
	ref, isReference := o["$ref"].(string)
	if !isReference {
		return o
	}
	o = d.root
	for key := range strings.SplitSeq(strings.TrimPrefix(ref, "#/"), "/") {
		o = d.resolve(o[key])
	}
	return o
}

func list(node any) []any {
	elements, _ := node.([]any)
	return elements
}

func (d description) addOperation(route string, operation object) {
	d.facts[route] = "a route"
	for _, node := range list(operation["parameters"]) {
		parameter := d.resolve(node)
		d.addSchema(fmt.Sprint(route, " parameter ", parameter["name"]), parameter["schema"])
	}
	d.addContent(route+" request ", operation["requestBody"])
	for status, response := range d.resolve(operation["responses"]) {
		d.addContent(route+" "+status+" ", response)
		for header := range d.resolve(d.resolve(response)["headers"]) {
			d.facts[route+" "+status+" header "+header] = "present"
		}
	}
}

func (d description) addContent(name string, message any) {
	for mediaType, content := range d.resolve(d.resolve(message)["content"]) {
		if mediaType == "application/problem+json" { // all routes share one schema
			d.addSchema("problem ", d.resolve(content)["schema"])
		} else {
			d.addSchema(name, d.resolve(content)["schema"])
		}
	}
}

func (d description) addSchema(name string, node any) {
	schema := d.resolve(node)
	if schema["type"] != nil {
		d.facts[strings.TrimSpace(name)] = fmt.Sprint(schema["type"])
	}
	for _, value := range list(schema["enum"]) {
		d.facts[fmt.Sprint(name, " value ", value)] = "present"
	}
	for field, property := range d.resolve(schema["properties"]) {
		d.addSchema(name+"."+field, property)
	}
	if schema["items"] != nil {
		d.addSchema(name+"[]", schema["items"])
	}
	for _, part := range list(schema["allOf"]) {
		d.addSchema(name, part)
	}
	for i, alternative := range slices.Concat(list(schema["anyOf"]), list(schema["oneOf"])) {
		d.addSchema(fmt.Sprint(name, "|", i), alternative)
	}
}
