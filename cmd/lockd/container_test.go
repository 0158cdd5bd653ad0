package main

import (
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

func TestContainerChangesOnlyTheDefaultAddress(t *testing.T) {
	interfaces := t.TempDir()
	defer func(pattern string) { bridgePattern = pattern }(bridgePattern)
	bridgePattern = filepath.Join(interfaces, "*", "bridge")
	check := func(want string, args []string, environ ...string) {
		t.Helper()
		c, err := loadConfig(args, append(environ, containerVariable+"=true"))
		if err != nil || c.Addrs.Listen != want || len(c.ignoredVariables) > 0 {
			t.Errorf("listen %s, want %s; ignored %v, error %v", c.Addrs.Listen, want, c.ignoredVariables, err)
		}
	}
	check("0.0.0.0:8080", nil)
	check("0.0.0.0:8080", []string{"--groups=1", "--config", writeFile(t, "name: a\n")})
	check("127.0.0.1:8080", []string{"--listen=127.0.0.1:8080"})
	check("127.0.0.1:2", nil, "LOCKD_LISTEN=127.0.0.1:2")
	check("127.0.0.1:3", []string{"--config", writeFile(t, "listen: 127.0.0.1:3\n")})
	fillDir(t, filepath.Join(interfaces, "docker0", "bridge")) // --network host
	check("127.0.0.1:8080", nil)
}

func TestManifestNamesThisVersion(t *testing.T) {
	want := "image: lockd:" + version + "\n"
	if !strings.Contains(manual.Read(t, "deploy/kubernetes/lockd.yaml"), want) {
		t.Errorf("deploy/kubernetes/lockd.yaml has no %q", want)
	}
}
