package main

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/datadir"
)

func TestHealthAcceptsSettingsThatItsHelpOmits(t *testing.T) {
	health, _, err := program().Find([]string{"health"})
	if err != nil {
		t.Fatal(err)
	}
	help := helpOf(t, health)
	for flag, want := range map[string]bool{"--listen": true, "--tls-key": true, "--groups": false, "--name": false} {
		if strings.Contains(help, "  "+flag+" ") != want {
			t.Errorf("the help should list %s: %v\n%s", flag, want, help)
		}
		if err := health.ParseFlags([]string{flag, "1"}); err != nil {
			t.Error(err)
		}
	}
}

func TestHealthFindsThePackagesConfiguration(t *testing.T) {
	for name, tt := range map[string]struct {
		args, environ, files []string
		want                 string
	}{
		"bare":                     {files: []string{"package.yaml"}, want: "package.yaml"},
		"a client's variables":     {nil, []string{"LOCKD_ADDR=n2", "LOCKD_LISTEN="}, []string{"package.yaml"}, "package.yaml"},
		"without the package":      {},
		"another file":             {[]string{"--config=own.yaml"}, nil, []string{"package.yaml"}, "own.yaml"},
		"another node by flag":     {args: []string{"--listen=:1"}, files: []string{"package.yaml"}},
		"another node by variable": {environ: []string{"LOCKD_SECURE=true"}, files: []string{"package.yaml"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			for _, file := range tt.files {
				if err := os.WriteFile(file, nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			flags := pflag.NewFlagSet("", pflag.ContinueOnError)
			healthCommand(flags)
			if err := flags.Parse(tt.args); err != nil {
				t.Fatal(err)
			}
			isUsed, err := usePackageConfig(flags, tt.environ, "package.yaml", io.Discard)
			got := flags.Lookup(configFlag).Value.String()
			if err != nil || got != tt.want || isUsed != (tt.want == "package.yaml") {
				t.Errorf("--config is %q (%v, %v), want %q", got, isUsed, err, tt.want)
			}
		})
	}
}

func TestHealthPassesOverAStoppedNode(t *testing.T) {
	t.Chdir(t.TempDir())
	config := writeFile(t, "")
	check := func(state string, wantsPackage, wantsNotice bool) {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		healthCommand(flags)
		var stderr strings.Builder
		isUsed, err := usePackageConfig(flags, nil, config, &stderr)
		if err != nil || isUsed != wantsPackage || strings.Contains(stderr.String(), datadir.Default) != wantsNotice {
			t.Errorf("%s: uses the package's file: %v, %v, %q", state, isUsed, err, &stderr)
		}
	}
	check("no directory", true, false)
	if err := os.Mkdir(datadir.Default, 0o700); err != nil {
		t.Fatal(err)
	}
	check("stopped", true, true)
	socket, err := net.Listen("unix", filepath.Join(datadir.Default, datadir.AdminSocket))
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	check("running", false, false)
}
