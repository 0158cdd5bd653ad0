//go:build soak

package sim

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/soak"
)

// shortDays has, by file, the replacements that make a day last three seconds, and an hour one. The limits are part of
// the API and of the data format, so the product has no setting for them.
var shortDays = map[string][]string{
	"api/long_lease.go":                    {"= 24 * time.Hour\n", "= 3 * time.Second\n", "= time.Hour\n", "= time.Second\n"},
	"test/internal/history/long_leases.go": {"= 24 * time.Hour\n", "= 3 * time.Second\n", "= time.Hour\n", "= time.Second\n"},
	"lease/lease_long.go":                  {"= 24 * 60 * 60 * 1000\n", "= 3000\n", "= 60 * 60 * 1000\n", "= 1000\n"},

	// A minimum hold is at most a day.
	"test/internal/sim/client_minimum_holds.go": {"= 5 * time.Second\n", "= 3 * time.Second\n"},
}

// Random users draw TTLs of one to four seconds. With short days, a third of their leases are thus long, and expire
// under the usual faults.
func TestRandomUsersWithLongLeases(t *testing.T) {
	cmd := exec.Command("go", "test", "-overlay", writeOverlay(t, shortDays), "-count=1", "-timeout=0", "-v",
		"-run", "^TestSeeds$", ".", "-sim.runs=40", fmt.Sprint("-sim.seed=", soak.Seed(1)))
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, output)
	}
	count := regexp.MustCompile(`[1-9]\d* ` + longLeaseCounter).Find(output)
	if count == nil {
		t.Fatalf("no run had: %s\n%s", longLeaseCounter, output)
	}
	t.Logf("%s", count)
}

// writeOverlay returns a file for the go command's -overlay. Each list has pairs of a text and its replacement.
func writeOverlay(t *testing.T, replacements map[string][]string) string {
	dir, copies := t.TempDir(), make(map[string]string)
	write := func(name string, text []byte) string {
		path := filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for file, pairs := range replacements {
		text := manual.Read(t, file)
		for i := 0; i < len(pairs); i += 2 {
			if strings.Count(text, pairs[i]) != 1 {
				t.Fatalf("%s must have %q once", file, pairs[i])
			}
			text = strings.Replace(text, pairs[i], pairs[i+1], 1)
		}
		copies[filepath.Join(manual.Root(t), file)] = write(file, []byte(text))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		t.Fatal(err)
	}
	return write("overlay.json", overlay)
}
