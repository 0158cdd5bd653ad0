package clientcmd_test

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"lockd/bench/load"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/noop"
)

func TestBench(t *testing.T) {
	server := httptest.NewServer(noop.New())
	defer server.Close()
	t.Setenv("LOCKD_ADDR", server.URL+", "+server.Listener.Addr().String())
	args := []string{"bench", "--clients=2", "--duration=20ms", "--warmup=0s"}

	status, stdout, stderr := lockd(t, append(args, "--workload=pair-oneshot")...)
	if status != cli.ExitOK || !strings.Contains(stdout, "acquire") || !strings.Contains(stdout, "lost exclusions: 0") {
		t.Errorf("status %d\n%s%s", status, stdout, stderr)
	}

	status, stdout, stderr = lockd(t, append(args, "--output=json")...)
	var reports []load.Report
	if err := json.Unmarshal([]byte(stdout), &reports); status != cli.ExitOK || err != nil {
		t.Fatalf("status %d, %v\n%s%s", status, err, stdout, stderr)
	}
	if len(reports) != 1 || reports[0].Operations[0].Name != "pair" || reports[0].ClientCount != 2 {
		t.Errorf("%s", stdout)
	}
}
