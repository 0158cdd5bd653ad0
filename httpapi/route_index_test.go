package httpapi

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"lockd/api"
	"lockd/internal/testing/manual"
)

// The manual lists every route of the OpenAPI document, by tag and then in the document's order.
func TestGeneratedRouteIndex(t *testing.T) {
	var document struct {
		Tags  []struct{ Name string }
		Paths yaml.Node // a map would lose the order
	}
	if err := yaml.Unmarshal(api.OpenAPI, &document); err != nil {
		t.Fatal(err)
	}
	rowsByTag := make(map[string][][]string)
	for i := 0; i < len(document.Paths.Content); i += 2 {
		path, item := document.Paths.Content[i].Value, document.Paths.Content[i+1].Content
		for j := 0; j < len(item); j += 2 {
			if item[j].Value == "parameters" {
				continue
			}
			route := strings.ToUpper(item[j].Value) + " " + path
			var operation struct {
				Summary string
				Tags    []string
			}
			if err := item[j+1].Decode(&operation); err != nil || operation.Summary == "" || len(operation.Tags) != 1 {
				t.Fatalf("%s needs a summary and one tag: %+v, %v", route, operation, err)
			}
			route = strings.Replace(route, "/v1/namespaces/{namespace}/locks/{lock}", "LOCK", 1)
			tag := operation.Tags[0]
			rowsByTag[tag] = append(rowsByTag[tag], []string{"`" + route + "`", operation.Summary})
		}
	}
	rows := [][]string{{"route", "purpose"}}
	for _, tag := range document.Tags {
		rows = append(rows, rowsByTag[tag.Name]...)
		delete(rowsByTag, tag.Name)
	}
	if len(rowsByTag) > 0 {
		t.Errorf("the document does not declare the tags of %v", rowsByTag)
	}
	manual.Generated(t, "docs/api.md", "routes", manual.Table(rows...))
}
