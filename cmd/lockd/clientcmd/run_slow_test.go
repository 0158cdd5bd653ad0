//go:build slow

package clientcmd_test

import (
	"sync/atomic"
	"testing"
)

// When its request has failed for some seconds, lockd run says why and continues to wait.
func TestRunReportsThatItWaitsForTheCluster(t *testing.T) {
	t.Parallel()
	var hasMajority atomic.Bool
	cmd := runBehindProxy(t, hasMajority.Load)
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	waitForLine(t, stderr, "no leader answers")
	hasMajority.Store(true)
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
