package clientcmd

import (
	"os"
	"path/filepath"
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
		addr, variable      string
		hasOwnDir, isChosen bool
	}{
		"default":         {addr: defaultAddr, isChosen: true},
		"another port":    {addr: "127.0.0.1:9000"},
		"another machine": {addr: "10.0.0.1:8080"},
		"named directory": {addr: defaultAddr, variable: "missing"},
		"own directory":   {addr: defaultAddr, hasOwnDir: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			t.Setenv("LOCKD_DATA_DIR", tt.variable)
			if tt.hasOwnDir {
				if err := os.Mkdir(datadir.Default, 0o700); err != nil {
					t.Fatal(err)
				}
			}
			o := nodeOptions{addrs: []string{tt.addr}}
			if err := o.parseAddrs(); err != nil {
				t.Fatal(err)
			}
			o.useLocalNode()
			want := ""
			if tt.isChosen {
				want = filepath.Join(packageDataDir, datadir.AdminToken)
			}
			if got := o.credentials.AccessTokenFile; got != want {
				t.Errorf("the token file is %q, want %q", got, want)
			}
		})
	}
}
