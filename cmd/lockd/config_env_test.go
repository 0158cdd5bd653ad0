package main

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
)

func TestVariablesThatAreNoSettingsAreIgnored(t *testing.T) {
	for _, name := range []string{
		"PORT", "LISTEN_PORT", "HOST", "HOME", "NODE", "URL", "USER", "VERSION", "IMAGE", "OPTS", "BIN", "X", "",
		"CLIENT_ID", "LOG_DIR", "LOG_FILE", "NAMESPACE",
		// Service links:
		"SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP", "PORT_8080_TCP", "PORT_8080_TCP_ADDR", "PEER_PORT",
		"PEER_SERVICE_HOST", "CLUSTER_PORT", "ENV_PATH",
	} {
		variable := "LOCKD_" + name
		c, err := loadConfig(nil, []string{
			variable + "=9000", "PATH=/bin", "LOCKD_ADDR=n1:8080", "LOCKD_CLUSTER_ID=any", "LOCKD_NAME=n7",
		})
		if err != nil || c.Name != "n7" || !slices.Equal(c.ignoredVariables, []string{variable}) {
			t.Errorf("%s: name %q, ignored %v, error %v", variable, c.Name, c.ignoredVariables, err)
		}
	}
}

func TestMisspeltVariablesStopTheStart(t *testing.T) {
	meant := map[string]string{
		"LOCKD_DATADIR": "LOCKD_DATA_DIR", "LOCKD_DIR_DATA": "LOCKD_DATA_DIR", "LOCKD_data-dir": "LOCKD_DATA_DIR",
		"LOCKD_SECURED": "LOCKD_SECURE", "LOCKD_ADVERTIZE_PEERS": "LOCKD_ADVERTISE_PEER", "LOCKD_NMAE": "LOCKD_NAME",
	}
	configFlags().VisitAll(func(f *pflag.Flag) {
		setting := cli.EnvVariable(f.Name)
		last := len(setting) - 1
		for _, typo := range []string{setting[:last], setting[:last] + "Q", setting + "Q"} {
			meant[typo] = setting
		}
	})
	for variable, setting := range meant {
		_, err := loadConfig(nil, []string{variable + "=1"})
		if err == nil || !strings.Contains(err.Error(), variable) || !strings.HasSuffix(err.Error(), " "+setting) {
			t.Errorf("%s: got %v, want an error that names %s", variable, err, setting)
		}
	}
}

func TestNodeWarnsOfIgnoredVariables(t *testing.T) {
	t.Setenv("LOCKD_PORT", "9000")
	t.Setenv("LOCKD_PASSWORD", "top-secret")
	logs := new(bytes.Buffer)
	if status := start(t, logs, "--data-dir", t.TempDir()).Stop(); status != cli.ExitOK {
		t.Errorf("exit status %d", status)
	}
	warning, _, _ := strings.Cut(logs.String(), "\n")
	for _, part := range []string{`"level":"warn"`, `"LOCKD_PORT"`, `"LOCKD_PASSWORD"`} {
		if !strings.Contains(warning, part) {
			t.Errorf("no %s in %s", part, warning)
		}
	}
	if strings.Contains(logs.String(), "top-secret") {
		t.Errorf("the log has the value of a variable:\n%s", logs)
	}
}
