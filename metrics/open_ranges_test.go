//go:build promtool

package metrics

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/prometheus/common/model"
)

// promRange matches the range of a selector or a subquery, as in [5m] and [1h:1m].
var promRange = regexp.MustCompile(`\[(\d+[smhd])([\]:])`)

// withOpenRanges copies the rules and their tests, and returns the path of one copy. Prometheus 3 leaves a sample at the
// start of a range out, and real scrapes never land there. So each range in the copies is a millisecond shorter.
func withOpenRanges(t *testing.T, file string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "metrics")
	for _, name := range []string{file, rulesFile, examplesFile} {
		text := promRange.ReplaceAllStringFunc(string(readFile(t, name)), func(match string) string {
			parts := promRange.FindStringSubmatch(match)
			length, err := model.ParseDuration(parts[1])
			if err != nil {
				t.Fatal(err)
			}
			return fmt.Sprintf("[%dms%s", time.Duration(length).Milliseconds()-1, parts[2])
		})
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, file)
}
