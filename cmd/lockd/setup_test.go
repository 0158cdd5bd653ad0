package main

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/cmd/lockd/nodesetup"
	"lockd/internal/testing/manual"
)

// The commands themselves are tested in test/packaging, on machines of its own.
func init() {
	findService = func() (*nodesetup.Service, error) { return nil, errors.New("tests do not set up this machine") }
}

func TestPlanSetup(t *testing.T) {
	const usual = "name: db-1\ndata-dir: /var/lib/lockd\nlisten: :8080\npeer-listen: 10.0.0.2:7080\nsecure: true\n"
	join := setupRequest{peers: []string{"10.0.0.1:7080", "10.0.0.3:7080"}}
	for name, c := range map[string]struct {
		request          setupRequest
		file, host, addr string
		want, wantErr    string
	}{
		"empty file": {want: usual},
		"packaged file": {
			file: manual.Read(t, "deploy/debian/lockd.yaml"),
			want: strings.Replace(usual, "data-dir: /var/lib/lockd\n", "", 1),
		},
		"join":     {request: join, want: usual + "join: 10.0.0.1:7080,10.0.0.3:7080\n"},
		"repeated": {file: usual, host: "localhost", addr: "none"},
		"repeated with the same flags": {
			request: setupRequest{name: "db-1", address: "10.0.0.2"}, file: usual,
		},
		"repeated through another node": {request: join, file: usual + "join: [10.0.0.9:7080]\n"},
		"written settings win": {
			file: "\ufeffname: a\r\nsecure: yes\r\ndata-dir: /srv/lockd\r\nlisten: 10.0.0.2:80 # no end",
			want: "peer-listen: 10.0.0.2:7080\n",
		},
		"values that need quotes": {
			request: setupRequest{name: "null", zone: "a", peers: []string{"[fd00::1]:7080"}}, addr: "fd00::2",
			file: "data-dir: /d\nlisten: :1\nsecure: true\n",
			want: "name: \"null\"\nzone: a\npeer-listen: \"[fd00::2]:7080\"\njoin: \"[fd00::1]:7080\"\n",
		},

		"no host name":   {host: "localhost.localdomain", wantErr: "--name"},
		"no address":     {addr: "none", wantErr: "no address"},
		"invalid name":   {request: setupRequest{name: "a\nsecure: false"}, wantErr: "is not a name"},
		"another name":   {request: setupRequest{name: "b"}, file: "name: a", wantErr: `line 1: name is "a"`},
		"another zone":   {request: setupRequest{zone: "b"}, file: "zone: a", wantErr: `line 1: zone is "a"`},
		"another peer":   {request: setupRequest{address: "10.0.0.7"}, addr: "10.0.0.7", file: usual, wantErr: "line 4"},
		"not secure":     {file: "secure: no", wantErr: `secure is "false"`},
		"unknown key":    {file: "grups: 1", wantErr: "unknown key grups"},
		"invalid value":  {file: "\ngroups: 0", wantErr: "line 2: groups"},
		"list":           {request: join, file: "cluster: {a: 10.0.0.1:7080}", wantErr: "by hand"},
		"own CA":         {file: "peer-cert: /a.pem", wantErr: "by hand"},
		"shared CA":      {file: "cluster: {a: 10.0.0.1:7080}\npeer-ca-key: /a.key", wantErr: "line 2: peer-ca-key lets"},
		"join with a CA": {request: join, file: "peer-ca-key: /a.key", wantErr: "line 1: peer-ca-key lets"},
		"init with join": {file: "join: [10.0.0.1:7080]", wantErr: `use "lockd join"`},
		"init, invited":  {file: "invitation: lockdj_x", wantErr: `use "lockd join"`},
		"empty join":     {request: join, file: "join: []", wantErr: "join is empty"},
		"JSON":           {file: `{"name": "a"}`, wantErr: "add these settings yourself"},
		"UTF-16":         {file: "\xff\xfe#\x00", wantErr: "save the file as UTF-8"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "lockd.yaml")
			if err := os.WriteFile(path, []byte(c.file), 0o600); err != nil {
				t.Fatal(err)
			}
			if c.host == "" {
				c.host = "db-1.example.com"
			}
			plan, err := planSetup(c.request, path, c.host, func() (netip.Addr, error) {
				switch c.addr {
				case "none":
					return netip.Addr{}, errors.New("no address")
				case "":
					return netip.ParseAddr("10.0.0.2")
				}
				return netip.ParseAddr(c.addr)
			})
			if (err != nil) != (c.wantErr != "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
				t.Fatalf("got the error %v, want %q", err, c.wantErr)
			}
			if got := strings.TrimPrefix(plan.addition, "\n"); got != c.want {
				t.Errorf("adds\n%s\nwant\n%s", got, c.want)
			}
			if err == nil && (!plan.config.Secure || !slices.Equal(plan.config.Cluster.JoinAddrs, c.request.peers)) {
				t.Errorf("the node is not the requested one: %+v", plan.config)
			}
		})
	}
}

func TestParsePeers(t *testing.T) {
	got, err := parsePeers("10.0.0.1:7081, n2,[fd00::3],fd00::4")
	if want := []string{"10.0.0.1:7081", "n2:7080", "[fd00::3]:7080", "[fd00::4]:7080"}; !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	for _, list := range []string{"", "n1,", ":7080", "n1:http", "https://10.0.0.1:8080"} {
		if got, err := parsePeers(list); err == nil {
			t.Errorf("%q is accepted as %q", list, got)
		}
	}
}

func TestSetupNamesOnlyItsOwnFlags(t *testing.T) {
	got := flagsAsSettings("--config: use --name, or --peer-listen, or --force", setupCommands()[0].Flags())
	if want := `--config: use --name, or the setting "peer-listen", or --force`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestR34InitRefusesIfItIsCalled(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	if err := refuseIfCalled(t.Context(), listen(), time.Millisecond); err != nil {
		t.Error("without a call:", err)
	}

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := refuseIfCalled(cancelled, listen(), time.Hour); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted wait proves nothing, but returns %v", err)
	}

	called := listen()
	conn, err := net.Dial("tcp", called.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := refuseIfCalled(t.Context(), called, time.Hour); err == nil || !strings.Contains(err.Error(), "lockd join") {
		t.Errorf("after a call: %v", err)
	}
}
