package metrics

import (
	"strings"
	"testing"

	"github.com/russross/blackfriday/v2"

	"lockd/internal/testing/manual"
)

// Alerts link to a section of the runbook, and a browser finds sections only in HTML.
func TestGeneratedRunbookPage(t *testing.T) {
	extensions := blackfriday.WithExtensions(blackfriday.CommonExtensions | blackfriday.AutoHeadingIDs)
	renderer := blackfriday.WithRenderer(blackfriday.NewHTMLRenderer(blackfriday.HTMLRendererParameters{}))
	page := string(blackfriday.Run([]byte(manual.Read(t, "docs/runbook.md")), extensions, renderer))
	for _, r := range readAlertRules(t) {
		if !strings.Contains(page, `<h2 id="`+strings.ToLower(r.Alert)+`">`) {
			t.Errorf("the link of %s leads to no section", r.Alert)
		}
	}
	manual.Generated(t, "docs/runbook.html", "runbook", page)
}
