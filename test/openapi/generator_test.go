package openapi

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	// The generated client and its tests import these. "go mod tidy" sees neither, and would drop the modules.
	_ "github.com/oapi-codegen/runtime"
	_ "go.yaml.in/yaml/v3"

	_ "lockd/internal/testing/proc"
)

// TestClientFromGenerator generates a client with the default options of oapi-codegen, and runs the tests in
// testdata/client with it. An overlay adds the client to their package, so the source tree stays unchanged.
func TestClientFromGenerator(t *testing.T) {
	dir := t.TempDir()
	generated, overlayPath := filepath.Join(dir, "client.go"), filepath.Join(dir, "overlay.json")
	runGo(t, "tool", "oapi-codegen", "-generate", "types,client", "-package", "client", "-o", generated, documentPath)

	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{"testdata/client/client.go": generated}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(overlayPath, overlay, 0o600); err != nil {
		t.Fatal(err)
	}
	runGo(t, "test", "-count=1", "-v", "-overlay", overlayPath, "./testdata/client")
}

func runGo(t *testing.T, args ...string) {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", args, err, output)
	}
	t.Logf("%s", output)
}
