package httpapi

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// everyRoute returns the routes of a server with all optional pages.
func everyRoute() []*route {
	return New(Config{MetricsPage: http.NotFoundHandler(), WebPages: webPages}, new(fakeService)).allRoutes()
}

// errorRow matches the statuses and the codes in a row of the manual's table of errors.
var errorRow = regexp.MustCompile(`(?m)^\| (\d{3}(?:, \d{3})*) \| (.*?) \|`)

// The manual says what to do about every error that the server sends, and about no other.
func TestTheManualCoversEveryError(t *testing.T) {
	statuses := make(map[string][]string) // by code
	for _, row := range errorRow.FindAllStringSubmatch(manual.Read(t, "docs/api.md"), -1) {
		for code := range strings.SplitSeq(row[2], ", ") {
			statuses[strings.Trim(code, "`")] = strings.Split(row[1], ", ")
		}
	}
	for _, p := range problemMappings {
		if !slices.Contains(statuses[p.code], strconv.Itoa(p.statusCode)) {
			t.Errorf("docs/api.md has no row for %d %s", p.statusCode, p.code)
		}
	}
	for code := range statuses {
		if !slices.ContainsFunc(problemMappings, func(p problemMapping) bool { return p.code == code }) {
			t.Errorf("docs/api.md has %s, which the server never sends", code)
		}
	}
}
