package connect

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/cmd/lockd/datadir"
)

func TestCommandsFindThePackagesNode(t *testing.T) {
	original := packageDataDir
	t.Cleanup(func() { packageDataDir = original })
	packageDataDir = t.TempDir()
	if err := datadir.WriteAdminToken(packageDataDir, "token"); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		addr, variable, token string
		ownNode               string
		isChosen, hasNotice   bool
	}{
		"default":         {addr: defaultAddr, isChosen: true},
		"another port":    {addr: "127.0.0.1:9000", ownNode: "stopped"},
		"another machine": {addr: "10.0.0.1:8080", ownNode: "stopped"},
		"named directory": {addr: defaultAddr, variable: "missing", ownNode: "stopped"},
		"own token":       {addr: defaultAddr, token: "own", ownNode: "stopped"},
		"running node":    {addr: defaultAddr, ownNode: "running"},
		"stopped node":    {addr: defaultAddr, ownNode: "stopped", isChosen: true, hasNotice: true},
		"killed node":     {addr: defaultAddr, ownNode: "killed", isChosen: true, hasNotice: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			t.Setenv("LOCKD_DATA_DIR", tt.variable)
			if tt.ownNode != "" {
				makeDefaultDataDir(t, tt.ownNode)
			}
			o := Options{AddrLists: []string{tt.addr}}
			o.Credentials.AccessToken = tt.token
			if err := o.parseAddrs(); err != nil {
				t.Fatal(err)
			}
			var notice string
			o.useLocalNode(func(text string) { notice += text })
			want := ""
			if tt.isChosen {
				want = filepath.Join(packageDataDir, datadir.AdminToken)
			}
			if got := o.Credentials.AccessTokenFile; got != want {
				t.Errorf("the token file is %q, want %q", got, want)
			}
			if strings.Contains(notice, datadir.Default) != tt.hasNotice {
				t.Errorf("the notice is %q, want one: %v", notice, tt.hasNotice)
			}
		})
	}
}

// makeDefaultDataDir creates the directory of a node that is "running", "stopped" or "killed".
func makeDefaultDataDir(t *testing.T, state string) {
	if err := os.Mkdir(datadir.Default, 0o700); err != nil {
		t.Fatal(err)
	}
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(datadir.Default, datadir.AdminSocket)})
	if err != nil {
		t.Fatal(err)
	}
	socket.SetUnlinkOnClose(state != "killed")
	if state == "running" {
		t.Cleanup(func() { socket.Close() })
	} else if err := socket.Close(); err != nil {
		t.Fatal(err)
	}
}
