package main

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
)

// writeFile writes a configuration file and returns its path.
func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "lockd.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// loadConfig reads a configuration as lockd serve does.
func loadConfig(args, environ []string) (Config, error) {
	c, cmd := defaultConfig(), new(cobra.Command)
	c.bindFlags(cmd.Flags())
	if err := cmd.ParseFlags(args); err != nil {
		return c, cli.ExplainFlagError(cmd, err)
	}
	return c, c.load(cmd.Flags(), environ)
}

// configFlags returns the flags of all settings.
func configFlags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(Config).bindFlags(flags)
	settings := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != configFlag {
			settings.AddFlag(f)
		}
	})
	return settings
}

func TestDefaultConfig(t *testing.T) {
	c, err := loadConfig(nil, []string{"PATH=/bin"})
	if err != nil {
		t.Fatal(err)
	}
	if want := defaultConfig(); !reflect.DeepEqual(c, want) {
		t.Errorf("got %+v\nwant %+v", c, want)
	}
}

func TestFlagWinsOverEnvironmentOverFileOverDefault(t *testing.T) {
	file := writeFile(t, "name: from-file\ngroups: 9\n")
	for name, tt := range map[string]struct {
		args, environ []string
		wantName      string
		wantGroups    int
	}{
		"default":           {nil, nil, "n1", 4},
		"file":              {[]string{"--config", file}, nil, "from-file", 9},
		"file by variable":  {nil, []string{"LOCKD_CONFIG=" + file}, "from-file", 9},
		"environment":       {[]string{"--config", file}, []string{"LOCKD_NAME=from-env"}, "from-env", 9},
		"flag":              {[]string{"--config", file, "--name=from-flag"}, []string{"LOCKD_NAME=from-env"}, "from-flag", 9},
		"flag as default":   {[]string{"--config", file, "--groups=4"}, nil, "from-file", 4},
		"empty environment": {[]string{"--config", file}, []string{"LOCKD_NAME="}, "from-file", 9},
		"clients' variable": {nil, []string{"LOCKD_ADDR=elsewhere:8080", "LOCKD_CACERT=ca.pem", "LOCKD_TOKEN=lockd_x", "LOCKD_TOKEN_FILE=t"}, "n1", 4},
		"set by lockd run":  {nil, []string{"LOCKD_LOCK=jobs/a", "LOCKD_FENCING_TOKEN=7", "LOCKD_TOKEN=7", "LOCKD_LEASE=x.y"}, "n1", 4},
		"set by Kubernetes": {nil, []string{"LOCKD_SERVICE_HOST=10.0.0.1", "LOCKD_PORT_8080_TCP_ADDR=10.0.0.1", "LOCKD_PEERS_PORT=tcp://10.0.0.1:7080", "LOCKD_SERVICE_PORT_HTTP=8080"}, "n1", 4},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := loadConfig(tt.args, tt.environ)
			if err != nil {
				t.Fatal(err)
			}
			if c.Name != tt.wantName || c.Cluster.GroupCount != tt.wantGroups {
				t.Errorf("name %s, groups %d", c.Name, c.Cluster.GroupCount)
			}
		})
	}
}

// Each source (flag, environment, file) must support each type of value. A list from the
// source with precedence replaces the other list, and is not appended to it.
func TestEverySourceSetsEveryValue(t *testing.T) {
	values := map[string]string{
		"name": "n2", "data-dir": "/d", "listen": "0.0.0.0:1", "peer-listen": "0.0.0.0:2", "consul-listen": "0.0.0.0:3", "consul-namespace": "old",
		"consul-datacenter": "west", "confirm-new-cluster": strings.Repeat("A", 24),
		"advertise-listen": "h:3", "advertise-peer": "h:4", "cluster": "n1=a:1,n2=b:2", "join": "a:1,b:2",
		"groups": "7", "replicas": "5", "replace-after": "3m", "await-all-nodes": "false",
		"heartbeat": "20ms", "election": "2s", "snapshot-after": "3MiB", "max-node-bytes": "9MiB", "disk-timeout": "4m",
		"max-group-bytes": "5MiB", "max-caller-leases": "11", "max-caller-waits": "12", "max-caller-rate": "13", "allowed-hosts": "a.example,b.example",
		"secure": "true", "insecure": "true", "invitation": testInvitation, "peer-cert": "/c", "peer-key": "/k", "peer-ca": "/a", "peer-names": "spiffe://a/*,*.b",
		"tls-cert": "cert.pem", "tls-key": "key.pem", "client-ca": "ca.pem", "audit-log": "audit.json", "metrics-namespaces": "jobs,deploy", "timer-slack": "false", "log-level": "debug", "log-format": "json",
		"metrics-locks": "jobs/a,b", "zone": "west-1a", "remove-after": "2h", "rejoin-if-empty": "true",
		"max-namespace-bytes": "2MiB", "peer-ca-key": "/s", "access-file": "/f", "create-until": "2027-01-08T17:00:00Z",
	}
	want := Config{
		Name:              "n2",
		Zone:              "west-1a",
		RemoveAfter:       2 * time.Hour,
		DataDir:           "/d",
		Addrs:             AddrConfig{Listen: "0.0.0.0:1", PeerListen: "0.0.0.0:2", ConsulListen: "0.0.0.0:3", AdvertiseListen: "h:3", AdvertisePeer: "h:4", AllowedHosts: []string{"a.example", "b.example"}},
		ConsulNamespace:   "old",
		ConsulDatacenter:  "west",
		Cluster:           ClusterConfig{Nodes: PeerAddrs{"n1": "a:1", "n2": "b:2"}, GroupCount: 7, ReplicationFactor: 5, Invitation: testInvitation},
		ReplaceAfter:      3 * time.Minute,
		HeartbeatInterval: 20 * time.Millisecond,
		ElectionTimeout:   2 * time.Second,
		SnapshotBytes:     3 << 20,
		DiskTimeout:       4 * time.Minute,
		Quotas: QuotaConfig{
			GroupBytes: 5 << 20, NodeBytes: 9 << 20, CallerLeases: 11, CallerWaits: 12, CallerRate: 13,
			NamespaceBytes: 2 << 20,
		},
		Secure:            true,
		Insecure:          true,
		TLS:               TLSConfig{PeerCert: "/c", PeerKey: "/k", PeerCA: "/a", PeerNames: []string{"spiffe://a/*", "*.b"}, Cert: "cert.pem", Key: "key.pem", ClientCA: "ca.pem"},
		AuditLog:          "audit.json",
		MetricsNamespaces: []string{"jobs", "deploy"},
		MetricsLocks:      lockList{"jobs/a", "b"},
		LogLevel:          "debug",
		LogFormat:         "json",
		confirmedCluster:  strings.Repeat("A", 24),
		isPeerListenSet:   true,
	}
	want.Cluster.RejoinIfEmpty, want.Cluster.CreateUntil, want.AccessFile = true, "2027-01-08T17:00:00Z", "/f"
	joining := want
	joining.Cluster.Nodes, joining.Cluster.JoinAddrs = nil, []string{"a:1", "b:2"}
	joining.TLS.PeerCert, joining.TLS.PeerKey, joining.TLS.PeerNames, joining.TLS.PeerCAKey = "", "", nil, "/s"
	// cluster and join exclude each other, and so do peer-ca-key and the settings of a node's own certificate.
	t.Run("cluster", func(t *testing.T) { fromEveryPlace(t, values, want, "join", "peer-ca-key") })
	t.Run("join", func(t *testing.T) {
		fromEveryPlace(t, values, joining, "cluster", "peer-cert", "peer-key", "peer-names")
	})
}

var testInvitation = access.NewInvitation([32]byte{1}, [access.InvitationRandomBytes]byte{2})

// fromEveryPlace loads all values but some from each source.
func fromEveryPlace(t *testing.T, values map[string]string, want Config, but ...string) {
	var args, environ []string
	var file, other strings.Builder
	others := map[string]string{
		"allowed-hosts": "[c.example, d.example]", "cluster": "{n1: x:1, n2: b:2}", "join": "[x:1]", "advertise-peer": "y:1",
	}
	configFlags().VisitAll(func(f *pflag.Flag) {
		value, listed := values[f.Name]
		if !listed {
			t.Errorf("this test does not set %s", f.Name)
		}
		if slices.Contains(but, f.Name) {
			return
		}
		args = append(args, "--"+f.Name+"="+value)
		environ = append(environ, cli.EnvVariable(f.Name)+"="+value)
		file.WriteString(f.Name + ": " + value + "\n")
		if others[f.Name] != "" {
			other.WriteString(f.Name + ": " + others[f.Name] + "\n")
		}
	})
	path, otherPath := writeFile(t, file.String()), writeFile(t, other.String())
	otherList := []string{"LOCKD_ALLOWED_HOSTS=c.example", "LOCKD_CLUSTER=n2=z:9"}
	if slices.Contains(but, "cluster") {
		otherList[1] = "LOCKD_JOIN=z:9"
	}
	for name, tt := range map[string]struct{ args, environ []string }{
		"flags":                     {args, nil},
		"environment":               {nil, environ},
		"file":                      {[]string{"--config", path}, nil},
		"flags over a file":         {append([]string{"--config", otherPath}, args...), nil},
		"environment over a file":   {[]string{"--config", otherPath}, environ},
		"flags over an environment": {args, otherList},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := loadConfig(tt.args, tt.environ)
			if err != nil {
				t.Fatal(err)
			}
			c.warnings = nil // of unused settings, which only flags cause
			if !reflect.DeepEqual(c, want) {
				t.Errorf("got  %+v\nwant %+v", c, want)
			}
		})
	}
}

func TestFileMayHoldListsAndMappings(t *testing.T) {
	path := writeFile(t, "cluster:\n  n1: 127.0.0.1:7080\n  n2: b:7080\nallowed-hosts:\n  - a.example\n  - b.example\n")
	c, err := loadConfig([]string{"--config", path}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := c.Cluster.Nodes.String(); got != "n1=127.0.0.1:7080,n2=b:7080" {
		t.Errorf("cluster %s", got)
	}
	if len(c.Addrs.AllowedHosts) != 2 || c.Addrs.AllowedHosts[1] != "b.example" {
		t.Errorf("allowed hosts %q", c.Addrs.AllowedHosts)
	}
}

func TestUnknownNamesAreErrorsThatNameTheNearest(t *testing.T) {
	for name, tt := range map[string]struct {
		args, environ []string
		file          string
		want          []string
	}{
		"flag":                  {args: []string{"--data-dri", "x"}, want: []string{"unknown flag --data-dri", "--data-dir"}},
		"flag as in a file":     {args: []string{"--data_dir", "x"}, want: []string{"--data-dir"}},
		"variable":              {environ: []string{"LOCKD_DATADIR=x"}, want: []string{"LOCKD_DATADIR", "LOCKD_DATA_DIR"}},
		"empty variable":        {environ: []string{"LOCKD_NAMEN="}, want: []string{"LOCKD_NAMEN", "LOCKD_NAME"}},
		"key":                   {file: "name: n1\nelecton: 1s\n", want: []string{"line 2", "electon", "election"}},
		"key config":            {file: "config: other.yaml\n", want: []string{"unknown key config"}},
		"two at once":           {environ: []string{"LOCKD_JOINS=1", "LOCKD_GROUP=2"}, want: []string{"LOCKD_JOINS", "LOCKD_GROUP"}},
		"key twice":             {file: "name: a\nname: b\n", want: []string{"name"}},
		"no such file":          {args: []string{"--config", "/does/not/exist"}, want: []string{"/does/not/exist"}},
		"bad flag":              {args: []string{"--heartbeat", "fast"}, want: []string{"fast", "--heartbeat"}},
		"bad variable":          {environ: []string{"LOCKD_GROUPS=many"}, want: []string{"LOCKD_GROUPS", "many"}},
		"bad key":               {file: "groups: many\n", want: []string{"lockd.yaml", "groups", "many"}},
		"a key without a value": {file: "groups:\n", want: []string{"groups"}},
		"bad size":              {args: []string{"--snapshot-after", "64 MB"}, want: []string{"64 MB", "64MiB"}},
	} {
		t.Run(name, func(t *testing.T) {
			args := tt.args
			if tt.file != "" {
				args = append(args, "--config", writeFile(t, tt.file))
			}
			_, err := loadConfig(args, tt.environ)
			if !errors.As(err, new(cli.UsageError)) {
				t.Fatalf("err = %v", err)
			}
			for _, part := range tt.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%q does not mention %q", err, part)
				}
			}
		})
	}
}

func TestValidateReportsEveryProblem(t *testing.T) {
	c := Config{
		Name:              "-",
		Zone:              "west 1",
		RemoveAfter:       time.Second,
		Addrs:             AddrConfig{Listen: "8080", PeerListen: "h:x", ConsulListen: "8500", AdvertiseListen: "0.0.0.0:80", AdvertisePeer: "h:0", AllowedHosts: []string{"http://x"}},
		Cluster:           ClusterConfig{Nodes: PeerAddrs{"n1": "h:1"}, JoinAddrs: []string{"h:1"}, GroupCount: 0, Invitation: "lockdj_"},
		ReplaceAfter:      time.Second,
		HeartbeatInterval: time.Millisecond,
		ElectionTimeout:   time.Hour,
		SnapshotBytes:     1,
		DiskTimeout:       time.Millisecond,
		Quotas: QuotaConfig{
			GroupBytes: 1, NodeBytes: 1, NamespaceBytes: 1, CallerLeases: -1, CallerWaits: -1, CallerRate: -1,
		},
		TLS:               TLSConfig{PeerCAKey: "k", PeerCert: "c", PeerKey: "k", PeerNames: []string{"n1"}, ClientCA: "ca.pem"},
		AuditLog:          "/var/log/",
		MetricsNamespaces: []string{"a/b"},
		MetricsLocks:      lockList{"a/"},
		LogLevel:          "loud",
		LogFormat:         "xml",
		confirmedCluster:  "yes",
	}
	c.Cluster.CreateUntil, c.AccessFile = "soon", "access.yaml"
	err := c.Validate()
	if err == nil {
		t.Fatal("no error")
	}
	configFlags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			return // both values of a boolean are valid
		}
		if !strings.Contains("\n"+err.Error(), "\n"+f.Name+": ") {
			t.Errorf("nothing about %s in:\n%v", f.Name, err)
		}
	})
}

func TestValidate(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*Config)
		want   string // "" is valid
	}{
		"default":                   {func(*Config) {}, ""},
		"any port":                  {func(c *Config) { c.Addrs.Listen, c.Addrs.PeerListen = "127.0.0.1:0", "[::1]:0" }, ""},
		"election of five beats":    {func(c *Config) { c.HeartbeatInterval, c.ElectionTimeout = 200*time.Millisecond, time.Second }, ""},
		"election under five beats": {func(c *Config) { c.HeartbeatInterval = 101 * time.Millisecond }, "election: 500ms is under 5 heartbeats (505ms)"},
		"election of 7.1 beats":     {func(c *Config) { c.HeartbeatInterval = 70 * time.Millisecond }, "election: 500ms is not a multiple"},
		"cluster with this node":    {func(c *Config) { c.Cluster.Nodes = PeerAddrs{"n1": "127.0.0.1:7080", "n2": "b:7080"} }, ""},
		"cluster without this node": {func(c *Config) { c.Cluster.Nodes = PeerAddrs{"n2": "b:7080", "n3": "c:7080"} }, "cluster: this node, n1, is not among n2, n3"},
		"cluster with other port":   {func(c *Config) { c.Cluster.Nodes = PeerAddrs{"n1": "127.0.0.1:7081"} }, "peer-listen is 127.0.0.1:7080"},
		"other port, as meant":      {func(c *Config) { c.Cluster.Nodes, c.Addrs.AdvertisePeer = PeerAddrs{"n1": "a:7081"}, "a:7081" }, ""},
		"two nodes at one address":  {func(c *Config) { c.Cluster.Nodes = PeerAddrs{"n1": "a:7080", "n2": "a:7080"} }, "n1 and n2 have the same address"},
		"a node without a host":     {func(c *Config) { c.Cluster.Nodes = PeerAddrs{"n1": "a:7080", "n2": ":7080"} }, "other nodes need one"},
		"a node that joins":         {func(c *Config) { c.Cluster.JoinAddrs = []string{"a:7080", "[::1]:7080"} }, ""},
		"join and cluster": {func(c *Config) {
			c.Cluster.JoinAddrs, c.Cluster.Nodes = []string{"a:7080"}, PeerAddrs{"n1": "127.0.0.1:7080"}
		}, "join: a node either joins"},
		"join without a port":      {func(c *Config) { c.Cluster.JoinAddrs = []string{"a"} }, `join: "a" is not of the form host:port`},
		"join nobody":              {func(c *Config) { c.Cluster.JoinAddrs = []string{":7080"} }, "join: \":7080\" has no host"},
		"join by name":             {func(c *Config) { c.Cluster.JoinAddrs = []string{"n1=a:7080"} }, "join: \"n1=a:7080\": write the address alone"},
		"join and not to be found": {func(c *Config) { c.Cluster.JoinAddrs, c.Addrs.PeerListen = []string{"a:7080"}, "0.0.0.0:7080" }, "join: other nodes cannot connect"},
		"join and to be found": {func(c *Config) {
			c.Cluster.JoinAddrs, c.Addrs.PeerListen, c.Addrs.AdvertisePeer = []string{"a:7080"}, ":7080", "b:7080"
		}, ""},
		"no replica":                 {func(c *Config) { c.Cluster.ReplicationFactor = 0 }, "replicas: 0 is not from 1 to 9"},
		"too many replicas":          {func(c *Config) { c.Cluster.ReplicationFactor = 10 }, "replicas: 10"},
		"an allowed host with port":  {func(c *Config) { c.Addrs.AllowedHosts = []string{"a:80"} }, "without scheme and port"},
		"a certificate without key":  {func(c *Config) { c.TLS.PeerCert, c.TLS.PeerCA = "c", "a" }, "peer-key: no file"},
		"a peer name for no node":    {func(c *Config) { c.TLS.PeerNames = []string{"n1"} }, `peer-names: "n1" needs one *`},
		"a certificate alone":        {func(c *Config) { c.TLS.Cert = "cert.pem" }, "tls-key: must name the file with the key of tls-cert"},
		"a key alone":                {func(c *Config) { c.TLS.Key = "key.pem" }, "tls-cert: must name the file with the certificate of tls-key"},
		"TLS":                        {func(c *Config) { c.TLS.Cert, c.TLS.Key = "cert.pem", "key.pem" }, ""},
		"more groups than there are": {func(c *Config) { c.Cluster.GroupCount = api.MaxGroups + 1 }, "groups: 1025"},
	} {
		t.Run(name, func(t *testing.T) {
			c := defaultConfig()
			tt.change(&c)
			err := c.Validate()
			if tt.want == "" && err != nil {
				t.Error(err)
			}
			if tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("err = %v, want %q", err, tt.want)
			}
		})
	}
}

func TestAdvertisedAddresses(t *testing.T) {
	for name, tt := range map[string]struct {
		c          Config
		rest, peer string
	}{
		"as listened on":    {Config{Name: "n1"}, "127.0.0.1:8080", "127.0.0.1:7080"},
		"peer from cluster": {Config{Name: "n1", Cluster: ClusterConfig{Nodes: PeerAddrs{"n1": "n1.local:7080"}}}, "127.0.0.1:8080", "n1.local:7080"},
		"as configured": {Config{
			Name:    "n1",
			Addrs:   AddrConfig{AdvertiseListen: "x:1", AdvertisePeer: "y:2"},
			Cluster: ClusterConfig{Nodes: PeerAddrs{"n1": "z:3"}},
		}, "x:1", "y:2"},
		"rest on every host": {Config{Name: "n1", Addrs: AddrConfig{AdvertisePeer: "n1.local:7080", Listen: "all"}}, "n1.local:8080", "n1.local:7080"},
	} {
		t.Run(name, func(t *testing.T) {
			listen := "127.0.0.1:8080"
			if tt.c.Addrs.Listen == "all" {
				listen = "[::]:8080"
			}
			if rest, peer := tt.c.advertisedAddrs(listen, "127.0.0.1:7080"); rest != tt.rest || peer != tt.peer {
				t.Errorf("got %s and %s", rest, peer)
			}
		})
	}
}

func TestOwnHosts(t *testing.T) {
	for name, tt := range map[string]struct {
		c    Config
		want []string
	}{
		"docker-compose.yml": {Config{
			Name:    "n1",
			Addrs:   AddrConfig{Listen: "0.0.0.0:8080", AdvertiseListen: "n1:8080"},
			Cluster: ClusterConfig{Nodes: PeerAddrs{"n1": "n1:7080"}},
		}, []string{"n1", "0.0.0.0"}},
		"not advertised":   {Config{Name: "n1", Addrs: AddrConfig{Listen: "0.0.0.0:8080"}, Cluster: ClusterConfig{Nodes: PeerAddrs{"n1": "n1:7080"}}}, []string{"n1", "0.0.0.0"}},
		"a name to listen": {Config{Name: "n1", Addrs: AddrConfig{Listen: "n1.local:8080"}}, []string{"10.0.0.1", "n1.local"}},
	} {
		t.Run(name, func(t *testing.T) {
			listen := "10.0.0.1:8080"
			if strings.HasPrefix(tt.c.Addrs.Listen, "0.0.0.0") {
				listen = "[::]:8080"
			}
			if got := tt.c.ownHostnames(listen); !slices.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
