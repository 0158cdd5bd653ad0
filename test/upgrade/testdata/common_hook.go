package PACKAGE

import (
	"os"
	"testing"

	"lockd/internal/testing/recording"
)

var (
	isCapturing = os.Getenv("CAPTURE_FILE") != ""
	deletedRule = os.Getenv("DELETED_RULE")
)

// FuzzWriteCapture is a fuzz target because those run after all tests, including the parallel ones.
func FuzzWriteCapture(f *testing.F) {
	if isCapturing {
		if err := recording.Write(os.Getenv("CAPTURE_FILE"), capture.Logs()); err != nil {
			f.Fatal(err)
		}
	}
	f.Fuzz(func(*testing.T, int) {})
}
