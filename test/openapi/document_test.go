// Package openapi checks api/openapi.yaml with the tools that its users have: a validator and a client generator. The
// tests of httpapi check that the document agrees with the server.
package openapi

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"go.yaml.in/yaml/v4"
)

const documentPath = "../../api/openapi.yaml"

func readDocument(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(documentPath)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func validate(t *testing.T, text string) error {
	document, err := openapi3.NewLoader().LoadFromData([]byte(text))
	if err != nil {
		return err
	}
	return document.Validate(t.Context(), openapi3.EnableSchemaFormatValidation(), openapi3.EnableMultiError())
}

func TestDocumentIsValid(t *testing.T) {
	if err := validate(t, readDocument(t)); err != nil {
		t.Error(err)
	}
}

func TestValidatorFindsMistakes(t *testing.T) {
	text := readDocument(t)
	for _, mistake := range []struct{ old, new string }{
		{"operationId: release\n", "operationId: acquire\n"},
		{"schemas/Grant\"", "schemas/Missing\""},
		{"type: http\n", "type: nonsense\n"},
		{"{name: locks, ", "{name: locks, stray, "},
	} {
		if validate(t, strings.Replace(text, mistake.old, mistake.new, 1)) == nil {
			t.Errorf("the document is valid with %q in place of %q", mistake.new, mistake.old)
		}
	}
}

// walkDocument calls visit for each mapping of the document.
func walkDocument(t *testing.T, visit func(path string, mapping map[string]any)) {
	t.Helper()
	var root any
	if err := yaml.Unmarshal([]byte(readDocument(t)), &root); err != nil {
		t.Fatal(err)
	}
	var walk func(path string, node any)
	walk = func(path string, node any) {
		switch node := node.(type) {
		case map[string]any:
			visit(path, node)
			for key, child := range node {
				walk(path+"/"+key, child)
			}
		case []any:
			for i, child := range node {
				walk(fmt.Sprint(path, "/", i), child)
			}
		}
	}
	walk("#", root)
}

// Without a format, many generators choose 32 bits. Tokens exceed 2^47 after a restore.
func TestIntegersAreInt64(t *testing.T) {
	integers := 0
	walkDocument(t, func(path string, schema map[string]any) {
		if schema["type"] != "integer" {
			return
		}
		integers++
		if schema["format"] != "int64" {
			t.Errorf("%s needs format: int64", path)
		}
	})
	if integers == 0 {
		t.Error("found no integers")
	}
}

// Between braces, a comma ends an unquoted description, and the rest becomes a key without a value. A validator must
// accept that in a schema, which may have any keys.
func TestNoStrayKeys(t *testing.T) {
	walkDocument(t, func(path string, mapping map[string]any) {
		for key, value := range mapping {
			if value == nil {
				t.Errorf("%s has the key %q without a value; quote the text before it", path, key)
			}
		}
	})
}
