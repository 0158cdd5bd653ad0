package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/cmd/lockd/datadir"
	"lockd/consulapi"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/sharding/routing"
)

// Config is the configuration of a node. bindFlags gives each field one name, which is
// its flag, its key in the file and, with LOCKD_ before it, its environment variable.
// loadConfig defines which of them takes precedence.
type Config struct {
	// Name is unique in the cluster. It is stored with the data: a node refuses data that
	// was written under another name.
	Name string
	// Zone names the nodes that can fail together. It may be empty.
	Zone string
	// DataDir is the directory of the node's data. Only one process may use it at a time.
	DataDir string
	Addrs   AddrConfig
	// ConsulNamespace is the namespace of the locks that clients of Consul use.
	ConsulNamespace string
	// ConsulDatacenter is the one datacenter that clients of Consul may name.
	ConsulDatacenter string
	Cluster          ClusterConfig
	// ReplaceAfter is how long a node must be silent until its replicas go to others; 0 means
	// never. The setting of the node that leads the system group counts.
	ReplaceAfter time.Duration
	// RemoveAfter is how long a node must be silent until it is removed, if the cluster does not need it; 0 means never.
	RemoveAfter time.Duration
	// DiskTimeout is how long one disk operation may take before the process exits; 0 means for ever.
	DiskTimeout time.Duration
	// HeartbeatInterval is the time between two heartbeats of a leader.
	HeartbeatInterval time.Duration
	// ElectionTimeout is the shortest time without a heartbeat after which a follower
	// starts an election; the longest is twice that. It must be a multiple of
	// HeartbeatInterval, because raft counts it in heartbeats.
	ElectionTimeout time.Duration
	// SnapshotBytes is the size of a group's log at which a snapshot replaces the log.
	SnapshotBytes ByteSize
	Quotas        QuotaConfig
	// Secure makes a new cluster ask every caller for a rule. The node refuses to serve a
	// cluster that is open.
	Secure bool
	// Insecure lifts the restrictions of listeners without encryption: see exposure.
	Insecure bool
	TLS      TLSConfig
	// AccessFile declares the issuers, the rules of names and additional access tokens. It may be empty.
	AccessFile string
	// AuditLog is the file of the audit log. If it is empty, audit lines go to the log of the
	// process.
	AuditLog string
	// MetricsNamespaces are the namespaces whose locks have metrics of their own.
	MetricsNamespaces []string
	// MetricsLocks are the single locks that have metrics of their own.
	MetricsLocks lockList
	// TimerSlack lets the kernel wake threads up to 5 ms late, which saves a quarter of
	// the process's CPU time. Linux only.
	TimerSlack bool
	// LogLevel is the lowest level that is logged.
	LogLevel string
	// LogFormat is "json", "console" or "auto", which means console on a terminal and
	// json otherwise.
	LogFormat string

	// confirmedCluster is the id of a cluster that this node has founded on purpose: see founding.Confirm.
	confirmedCluster string
	// callers are members of a running cluster that have called an earlier start of this node.
	callers []routing.Member
	// startPause delays a start that follows a refusal.
	startPause time.Duration
	// permissionFile is the result of findPermissionFile.
	permissionFile string
	// isPeerListenSet distinguishes a peer address that the operator has chosen from the default.
	isPeerListenSet bool
	// ignoredVariables are the names of the LOCKD_ variables that are not settings.
	ignoredVariables []string
	// warnings are about settings that work, but probably not as their author meant.
	warnings []string
}

// AddrConfig has the addresses and names under which a node is reached.
type AddrConfig struct {
	Listen     string // for clients of the REST API; port 0 selects a free port
	PeerListen string // for the other nodes
	// ConsulListen is for clients of Consul. If it is empty, the node does not serve them.
	ConsulListen string
	// AdvertiseListen and AdvertisePeer are the REST address that clients and other nodes
	// connect to, and the peer address. If they are empty, advertisedAddrs derives them.
	AdvertiseListen, AdvertisePeer string
	// AllowedHosts are additional host names under which clients reach this node, for
	// example that of a load balancer.
	AllowedHosts []string
}

// ClusterConfig says of which cluster a node without data becomes a part. All of it is ignored
// once the node has data.
type ClusterConfig struct {
	// Nodes has the first nodes of a new cluster. If it is empty, the new cluster has one node. If it lacks this node,
	// see joiningIfUnlisted.
	Nodes PeerAddrs
	// AwaitAllNodes creates the cluster only when all of Nodes are connected, instead of a majority (R34).
	AwaitAllNodes bool
	// CreateUntil is the date or time until which empty nodes may create a cluster that clients would trust (R51).
	CreateUntil string
	// JoinAddrs are peer addresses of a running cluster that this node joins. It excludes Nodes.
	JoinAddrs []string
	// Invitation lets this node join a secured cluster.
	Invitation string
	// RejoinIfEmpty lets this node take its name back from the member that it was before it lost its data (R46).
	RejoinIfEmpty bool
	GroupCount    int // data groups of a new cluster
	// ReplicationFactor is the number of replicas of each group in a new cluster. While
	// the cluster has fewer nodes, each node has one.
	ReplicationFactor int
}

// QuotaConfig limits what clients may use.
type QuotaConfig struct {
	// GroupBytes is the memory of a group's records above which this node's clients get no
	// new leases and locks there; 0: defaultMaxGroupBytes.
	GroupBytes ByteSize
	// NodeBytes is the memory budget of all replicas on this node; 0: see Config.memoryBudget.
	NodeBytes ByteSize
	// NamespaceBytes is like GroupBytes for one namespace; 0: none.
	NamespaceBytes ByteSize
	// CallerLeases, CallerWaits and CallerRate are the quotas of callers with the same name:
	// leases in each group, requests that wait here, and requests per second. 0: none.
	CallerLeases, CallerWaits, CallerRate int
}

// TLSConfig names PEM files.
type TLSConfig struct {
	// PeerCert, PeerKey and PeerCA are for TLS between nodes. Without all three, these
	// connections are not encrypted.
	PeerCert, PeerKey, PeerCA string
	// PeerCAKey replaces PeerCert and PeerKey: the node signs its own certificate, for peers and for clients.
	PeerCAKey string
	// PeerNames are the patterns of names in certificates that stand for nodes, as in
	// transport.CertificateConfig.
	PeerNames []string
	// Cert and Key are the certificate and the key of the listeners for clients, both --listen and
	// --consul-listen. If they are empty, the node serves plain HTTP there.
	Cert, Key string
	// ClientCA has the authorities that sign certificates of clients. If it is empty, the node
	// asks clients for none.
	ClientCA string
}

// defaultConfig returns the configuration of a single node on the loopback interface.
func defaultConfig() Config {
	return Config{
		Name: "n1", DataDir: datadir.Default,
		Addrs:            AddrConfig{Listen: "127.0.0.1:8080", PeerListen: "127.0.0.1:7080"},
		ConsulNamespace:  "consul",
		ConsulDatacenter: consulapi.DefaultDatacenter,
		Cluster:          ClusterConfig{GroupCount: 4, ReplicationFactor: 3, AwaitAllNodes: true},
		ReplaceAfter:     10 * time.Minute, HeartbeatInterval: 100 * time.Millisecond, ElectionTimeout: 500 * time.Millisecond,
		SnapshotBytes: 4 << 20, TimerSlack: true, LogLevel: "info", LogFormat: "auto",
		DiskTimeout: 5 * time.Minute,
	}
}

// bindFlags defines the flags of all fields, and that of the file. Their usage texts are the only
// list of the settings. The current values of c become the defaults.
func (c *Config) bindFlags(f *pflag.FlagSet) {
	f.StringVar(&c.Name, "name", c.Name, "this node's `name`, unique in the cluster")
	f.StringVar(&c.Zone, "zone", c.Zone,
		"`name` of this node's zone, rack or region; lockd spreads the replicas and votes of each Raft "+
			"group over the zones")
	f.StringVar(&c.DataDir, "data-dir", c.DataDir, "`directory` of this node's data")
	f.StringVar(&c.Addrs.Listen, "listen", c.Addrs.Listen,
		"`address` to listen on for the REST API; port 0 selects a free port")
	f.StringVar(&c.Addrs.PeerListen, "peer-listen", c.Addrs.PeerListen,
		"`address` to listen on for other nodes; port 0 selects a free port")
	f.StringVar(&c.Addrs.ConsulListen, "consul-listen", c.Addrs.ConsulListen,
		"`address` to listen on for Consul clients, such as 127.0.0.1:8500; default: none")
	f.StringVar(&c.ConsulNamespace, "consul-namespace", c.ConsulNamespace,
		"`namespace` for the locks of Consul clients; must be the same on all nodes")
	f.StringVar(&c.ConsulDatacenter, "consul-datacenter", c.ConsulDatacenter,
		"`name` of the one datacenter that Consul clients may ask for; must be the same on all nodes")
	f.StringVar(&c.Addrs.AdvertiseListen, "advertise-listen", c.Addrs.AdvertiseListen,
		"`address` under which clients reach this node; default: --listen, or, if that means all "+
			"interfaces, its port with the host of the peer address")
	f.StringVar(&c.Addrs.AdvertisePeer, "advertise-peer", c.Addrs.AdvertisePeer,
		"`address` under which other nodes reach this node; default: this node's entry in --cluster, else "+
			"--peer-listen")
	f.Var(&c.Cluster.Nodes, "cluster",
		"the `nodes` that form a new cluster, with their peer addresses, as n1=host:port,n2=…; if they have "+
			"formed it already, a node without data joins it; with --peer-ca, so does a node that is not listed; "+
			"default: this node alone")
	f.BoolVar(&c.Cluster.AwaitAllNodes, "await-all-nodes", c.Cluster.AwaitAllNodes,
		"create a cluster only when all nodes of --cluster are connected; with false a majority is enough, so "+
			"nodes that have lost their disks can create a second one")
	f.StringVar(&c.Cluster.CreateUntil, "create-until", c.Cluster.CreateUntil,
		"with --peer-ca or --access-file, empty nodes create a cluster only until this `time`, such as "+
			"2027-01-08T17:00:00Z, and otherwise wait; a date means the end of that day in UTC; a time that is "+
			"more than a day ahead permits nothing; reloaded when it changes in the configuration file")
	f.StringSliceVar(&c.Cluster.JoinAddrs, "join", c.Cluster.JoinAddrs,
		"join the running cluster that has nodes at these peer `addresses`, as host:port,…; one reachable "+
			"node is enough, and every address of a DNS name is tried")
	f.BoolVar(&c.Cluster.RejoinIfEmpty, "rejoin-if-empty", c.Cluster.RejoinIfEmpty,
		"if this node has lost its disk, let it join again under its old name; its old data is then "+
			"useless, even if the disk was only not mounted; needs --join or --cluster")
	f.StringVar(&c.confirmedCluster, "confirm-new-cluster", c.confirmedCluster,
		"if this node refuses to serve because members of an earlier cluster still call it, and you do want "+
			"a new cluster, give the `id` from its log")
	f.IntVar(&c.Cluster.GroupCount, "groups", c.Cluster.GroupCount,
		"`number` of Raft groups over which a new cluster spreads its locks; 1 is faster if most requests "+
			"acquire several locks at once")
	f.IntVar(&c.Cluster.ReplicationFactor, "replicas", c.Cluster.ReplicationFactor,
		"`number` of nodes that keep a copy (a replica) of each Raft group in a new cluster; 1, 3 or 5 of "+
			"the replicas vote")
	f.DurationVar(&c.ReplaceAfter, "replace-after", c.ReplaceAfter,
		"if a node is unreachable for this `time`, move its replicas to other nodes; it gets new replicas "+
			"when it returns; 0: never")
	f.DurationVar(&c.RemoveAfter, "remove-after", c.RemoveAfter,
		"where replaced machines get new names: remove a node for good if it is unreachable for this "+
			"`time`, at least 10s, and the cluster can do without it; 0: never")
	f.DurationVar(&c.DiskTimeout, "disk-timeout", c.DiskTimeout,
		"`time` after which the node exits if a disk operation has not returned; 0: never")
	f.DurationVar(&c.HeartbeatInterval, "heartbeat", c.HeartbeatInterval,
		"`time` between a Raft leader's heartbeats")
	f.DurationVar(&c.ElectionTimeout, "election", c.ElectionTimeout,
		"start an election if a Raft leader is silent for this `time`, randomized up to twice as long; must "+
			"be a multiple of --heartbeat")
	f.Var(&c.SnapshotBytes, "snapshot-after",
		"replace a Raft group's log with a snapshot when it reaches this `size` (bytes, KiB, MiB, GiB), or "+
			"the size of the last snapshot if that is more")
	f.Var(&c.Quotas.GroupBytes, "max-group-bytes",
		"refuse new leases and locks in a Raft group once they take this `size` in memory, at most 2GiB; "+
			"the group's idempotency keys may take as much again; 0: 1/16 of the machine's or container's "+
			"memory")
	f.Var(&c.Quotas.NodeBytes, "max-node-bytes",
		"maximum `size` in memory of all replicas on this node, with their leases, locks, idempotency keys, "+
			"events and cached logs, at least 1MiB; 0: 7/16 of the machine's or container's memory, or 7 times "+
			"--max-group-bytes if that is more")
	f.Var(&c.Quotas.NamespaceBytes, "max-namespace-bytes",
		"refuse new leases and locks in a namespace some seconds after they take this `size` in memory, at least "+
			"64KiB; applies to the ten largest namespaces of each Raft group; 0: only its share of a "+
			"nearly full group limits a namespace")
	f.IntVar(&c.Quotas.CallerLeases, "max-caller-leases", c.Quotas.CallerLeases,
		"maximum `number` of leases that callers with the same name may have in each Raft group; 0: "+
			"unlimited")
	f.IntVar(&c.Quotas.CallerWaits, "max-caller-waits", c.Quotas.CallerWaits,
		"maximum `number` of requests that callers with the same name may have waiting on this node; if a "+
			"client continues one wait with overlapping requests, they count as one; 0: unlimited")
	f.IntVar(&c.Quotas.CallerRate, "max-caller-rate", c.Quotas.CallerRate,
		"maximum `number` of requests per second that callers with the same name may send to this node, not "+
			"counting renewals and releases; 0: unlimited")
	f.StringSliceVar(&c.Addrs.AllowedHosts, "allowed-hosts", c.Addrs.AllowedHosts,
		"DNS `names` under which browsers and backups may reach this node; localhost, IP addresses and the "+
			"host of --advertise-listen need no entry; the names are also added to certificates that the "+
			"cluster issues")
	f.BoolVar(&c.Secure, "secure", c.Secure,
		"create or join a cluster that uses TLS and requires access tokens; the first access token is "+
			"written to DATA-DIR/admin.token, and the CA certificate to DATA-DIR/ca.pem")
	f.BoolVar(&c.Insecure, "insecure", c.Insecure,
		"allow this node to listen on public addresses without TLS, and to accept backups, access changes "+
			"and cluster changes from other machines; anyone who can connect can then read and change all locks")
	f.StringVar(&c.Cluster.Invitation, "invitation", c.Cluster.Invitation,
		"`text` from lockd access invite that lets this node join a secured cluster")
	f.StringVar(&c.TLS.PeerCert, "peer-cert", c.TLS.PeerCert,
		"PEM `file` with this node's certificate for TLS between nodes; requires --peer-key and --peer-ca")
	f.StringVar(&c.TLS.PeerKey, "peer-key", c.TLS.PeerKey, "PEM `file` with the private key of --peer-cert")
	f.StringVar(&c.TLS.PeerCA, "peer-ca", c.TLS.PeerCA, "PEM `file` with the CAs that sign the nodes' certificates")
	f.StringVar(&c.TLS.PeerCAKey, "peer-ca-key", c.TLS.PeerCAKey,
		"PEM `file` with the private key of a CA in --peer-ca, with which this node signs its own certificate, "+
			"for other nodes and for clients; replaces --peer-cert and --peer-key; reloaded when it changes")
	f.StringSliceVar(&c.TLS.PeerNames, "peer-names", c.TLS.PeerNames,
		"`patterns` for the DNS names or URIs in the nodes' certificates, such as spiffe://prod/lockd/*, where * "+
			"is the node's name; default: *")
	f.StringVar(&c.TLS.Cert, "tls-cert", c.TLS.Cert,
		"PEM `file` with the certificate chain for serving HTTPS; reloaded when it changes")
	f.StringVar(&c.TLS.Key, "tls-key", c.TLS.Key, "PEM `file` with the private key of --tls-cert")
	f.StringVar(&c.TLS.ClientCA, "client-ca", c.TLS.ClientCA,
		"PEM `file` with the CAs for client certificates; a cluster without access control then requires a "+
			"certificate from every client")
	f.StringVar(&c.AccessFile, "access-file", c.AccessFile,
		"YAML `file` with the issuers of JWTs and the rules of names, which replace those that the cluster "+
			"stores, and with additional access tokens; reloaded when it changes")
	f.StringVar(&c.AuditLog, "audit-log", c.AuditLog,
		"`file` that records forced releases, cluster changes, backups and denied requests; default: the node's "+
			"log, with at most 10 denied requests a minute")
	f.StringSliceVar(&c.MetricsNamespaces, "metrics-namespaces", c.MetricsNamespaces,
		"`namespaces` that get their own lock metrics, with a namespace label; each adds about 40 time series")
	f.Var(&c.MetricsLocks, "metrics-locks",
		"up to 100 `locks` that get their own metrics, such as services/leader,pools/gpus; patterns are not "+
			"allowed; if a name contains a comma, put \\ before it, except in a YAML list")
	f.BoolVar(&c.TimerSlack, "timer-slack", c.TimerSlack,
		"on Linux, save CPU time by letting the kernel wake threads up to 5 ms late; no effect in a build with cgo")
	f.StringVar(&c.LogLevel, "log-level", c.LogLevel, "minimum log `level`: debug, info, warn or error")
	f.StringVar(&c.LogFormat, "log-format", c.LogFormat, "log `format`: json, console, or auto (console on a terminal)")
	f.String(configFlag, "", "YAML configuration `file`, with flag names as keys")
}

var (
	logLevels  = []string{"debug", "info", "warn", "error"}
	logFormats = []string{"auto", "json", "console"}
)

const (
	minReplaceAfter      = 10 * time.Second // a restart takes a few
	minHeartbeat         = 10 * time.Millisecond
	maxElection          = time.Minute
	maxMissedHeartbeats  = 4 // more missed heartbeats may start an election
	minSnapshotAfter     = 1 << 20
	minMaxGroupBytes     = 1 << 20
	minMaxNamespaceBytes = 64 << 10
	minMaxNodeBytes      = 1 << 20
)

// Validate returns all problems of c at once, each with the name of the setting.
func (c Config) Validate() error {
	var problems []error
	report := func(setting, format string, args ...any) {
		problems = append(problems, fmt.Errorf("%s: %s", setting, fmt.Sprintf(format, args...)))
	}
	address := func(setting, value string, isListener bool) {
		if err := checkAddress(value, isListener); err != nil {
			report(setting, "%v", err)
		}
	}

	if !api.IsName(c.Name, api.MaxNodeNameBytes) {
		report("name", "%q is not a name: 1 to 63 of A-Z a-z 0-9 . _ -, beginning with a letter or digit", c.Name)
	}
	if c.Zone != "" && !api.IsName(c.Zone, api.MaxNodeNameBytes) {
		report("zone", "%q is not a name: 1 to 63 of A-Z a-z 0-9 . _ -, beginning with a letter or digit", c.Zone)
	}
	if c.DataDir == "" {
		report("data-dir", "must name a directory")
	}
	address("listen", c.Addrs.Listen, true)
	address("peer-listen", c.Addrs.PeerListen, true)
	if c.Addrs.ConsulListen != "" {
		address("consul-listen", c.Addrs.ConsulListen, true)
	}
	if !api.IsName(c.ConsulDatacenter, lease.MaxNamespaceBytes) {
		report("consul-datacenter", "%q is not the name of one datacenter, such as dc1", c.ConsulDatacenter)
	}
	if !api.IsName(c.ConsulNamespace, lease.MaxNamespaceBytes) {
		report("consul-namespace", "%q is not a namespace: 1 to 128 of A-Z a-z 0-9 . _ -, beginning with a letter or digit", c.ConsulNamespace)
	}
	if c.Addrs.AdvertiseListen != "" {
		address("advertise-listen", c.Addrs.AdvertiseListen, false)
	}
	if c.Addrs.AdvertisePeer != "" {
		address("advertise-peer", c.Addrs.AdvertisePeer, false)
	}
	c.checkCluster(report)
	c.checkJoin(report)
	c.checkAccessFile(report)
	c.checkCreateUntil(report)
	if c.confirmedCluster != "" && !clusterIDPattern.MatchString(c.confirmedCluster) {
		report("confirm-new-cluster", "%q is not a cluster's id; copy it from this node's log", c.confirmedCluster)
	}
	if c.Cluster.GroupCount < 1 || c.Cluster.GroupCount > api.MaxGroups {
		report("groups", "%d is not from 1 to %d", c.Cluster.GroupCount, api.MaxGroups)
	}
	if c.Cluster.ReplicationFactor < 1 || c.Cluster.ReplicationFactor > api.MaxReplicas {
		report("replicas", "%d is not from 1 to %d", c.Cluster.ReplicationFactor, api.MaxReplicas)
	}
	if c.ReplaceAfter != 0 && c.ReplaceAfter < minReplaceAfter {
		report("replace-after", "%v is neither 0 nor at least %v", c.ReplaceAfter, minReplaceAfter)
	}
	if c.RemoveAfter != 0 && c.RemoveAfter < minReplaceAfter {
		report("remove-after", "%v is neither 0 nor at least %v", c.RemoveAfter, minReplaceAfter)
	}
	if c.DiskTimeout != 0 && c.DiskTimeout < minDiskTimeout {
		report("disk-timeout", "%v is neither 0 nor at least %v", c.DiskTimeout, minDiskTimeout)
	}
	if c.HeartbeatInterval < minHeartbeat {
		report("heartbeat", "%v is under %v", c.HeartbeatInterval, minHeartbeat)
	}
	if c.ElectionTimeout > maxElection {
		report("election", "%v is over %v", c.ElectionTimeout, maxElection)
	}
	if least := (maxMissedHeartbeats + 1) * c.HeartbeatInterval; c.ElectionTimeout < least {
		report("election", "%v is under %d heartbeats (%v): a short delay would depose a healthy leader", c.ElectionTimeout, maxMissedHeartbeats+1, least)
	} else if c.HeartbeatInterval > 0 && c.ElectionTimeout%c.HeartbeatInterval != 0 {
		report("election", "%v is not a multiple of the heartbeat, %v", c.ElectionTimeout, c.HeartbeatInterval)
	}
	if c.SnapshotBytes < minSnapshotAfter {
		report("snapshot-after", "%v is under %v", c.SnapshotBytes, ByteSize(minSnapshotAfter))
	}
	if c.Quotas.GroupBytes > lease.MaxGroupBytes || c.Quotas.GroupBytes != 0 && c.Quotas.GroupBytes < minMaxGroupBytes {
		report("max-group-bytes", "%v is neither 0 nor from %v to %v", c.Quotas.GroupBytes, ByteSize(minMaxGroupBytes), ByteSize(lease.MaxGroupBytes))
	}
	if c.Quotas.NodeBytes != 0 && c.Quotas.NodeBytes < minMaxNodeBytes {
		report("max-node-bytes", "%v is neither 0 nor at least %v", c.Quotas.NodeBytes, ByteSize(minMaxNodeBytes))
	}
	if size := c.Quotas.NamespaceBytes; size != 0 && size < minMaxNamespaceBytes {
		report("max-namespace-bytes", "%v is neither 0 nor at least %v", size, ByteSize(minMaxNamespaceBytes))
	}
	for _, quota := range []struct {
		setting string
		most    int
	}{{"max-caller-leases", c.Quotas.CallerLeases}, {"max-caller-waits", c.Quotas.CallerWaits}, {"max-caller-rate", c.Quotas.CallerRate}} {
		if quota.most < 0 {
			report(quota.setting, "%d is under 0", quota.most)
		}
	}
	for _, host := range c.Addrs.AllowedHosts {
		if host == "" || strings.ContainsAny(host, ":/ ") || !isASCII(host) {
			report("allowed-hosts", "%q is not a host name; write it without scheme and port", host)
		}
	}
	if _, err := access.ParseInvitation(c.Cluster.Invitation); c.Cluster.Invitation != "" && err != nil {
		report("invitation", "%v", err)
	}
	c.checkPeerCertificate(report)
	isEncrypted := c.TLS.Cert != "" && c.TLS.Key != "" || c.servesIssuedCertificate()
	if c.TLS.Cert == "" && (c.TLS.Key != "" || c.TLS.ClientCA != "" && !isEncrypted) {
		report("tls-cert", "must name the file with the certificate of tls-key")
	}
	if c.TLS.Key == "" && (c.TLS.Cert != "" || c.TLS.ClientCA != "" && !isEncrypted) {
		report("tls-key", "must name the file with the key of tls-cert")
	}
	if c.TLS.ClientCA != "" && !isEncrypted {
		report("client-ca", "clients can show certificates over TLS only: set tls-cert and tls-key, or secure")
	}
	for _, namespace := range c.MetricsNamespaces {
		if !api.IsName(namespace, lease.MaxNamespaceBytes) {
			report("metrics-namespaces", "%q is not a namespace: 1 to 128 of A-Z a-z 0-9 . _ -, beginning with a letter or digit", namespace)
		}
	}
	_, lockProblems := c.MetricsLocks.parse()
	for _, err := range lockProblems {
		report("metrics-locks", "%v", err)
	}
	if strings.HasSuffix(c.AuditLog, "/") {
		report("audit-log", "%q is a directory; name a file in it", c.AuditLog)
	}
	if !slices.Contains(logLevels, c.LogLevel) {
		report("log-level", "%q is none of %s", c.LogLevel, strings.Join(logLevels, ", "))
	}
	if !slices.Contains(logFormats, c.LogFormat) {
		report("log-format", "%q is none of %s", c.LogFormat, strings.Join(logFormats, ", "))
	}
	return errors.Join(problems...)
}

// reportFunc reports a problem of a setting.
type reportFunc func(setting, format string, args ...any)

func (c Config) checkCluster(report reportFunc) {
	if len(c.Cluster.Nodes) == 0 {
		return
	}
	nodeAt := map[string]string{}
	for _, name := range c.Cluster.Nodes.NodeNames() {
		addr := c.Cluster.Nodes[name]
		if !api.IsName(name, api.MaxNodeNameBytes) {
			report("cluster", "%q is not a name", name)
		}
		if err := checkAddress(addr, false); err != nil {
			report("cluster", "%s: %v", name, err)
		}
		if other, taken := nodeAt[addr]; taken {
			report("cluster", "%s and %s have the same address %s", other, name, addr)
		}
		nodeAt[addr] = name
	}
	own, listed := c.Cluster.Nodes[c.Name]
	if !listed {
		c.checkUnlisted(report)
		return
	}
	// The common mistake in a cluster on one machine is to forget --peer-listen.
	if c.Addrs.AdvertisePeer == "" && portOf(own) != portOf(c.Addrs.PeerListen) {
		report("cluster", "the other nodes would connect to %s at %s, but peer-listen is %s; change peer-listen, or set advertise-peer if the addresses differ on purpose",
			c.Name, own, c.Addrs.PeerListen)
	}
}

func (c Config) checkJoin(report reportFunc) {
	if len(c.Cluster.JoinAddrs) == 0 {
		return
	}
	if len(c.Cluster.Nodes) > 0 {
		report("join", "a node either joins a running cluster or is one of the first of a new one: set join or cluster, not both")
	}
	for _, addr := range c.Cluster.JoinAddrs {
		if strings.Contains(addr, "=") {
			report("join", "%q: write the address alone; names are for cluster", addr)
		} else if err := checkAddress(addr, false); err != nil {
			report("join", "%v", err)
		}
	}
	if host, _, err := net.SplitHostPort(c.Addrs.PeerListen); err == nil && isWildcard(host) && c.Addrs.AdvertisePeer == "" {
		report("join", "other nodes cannot connect to the peer-listen address %s; set advertise-peer", c.Addrs.PeerListen)
	}
}

// advertisedAddrs returns the addresses that others connect to. Its arguments are the
// addresses on which the node listens.
func (c Config) advertisedAddrs(listen, peerListen string) (rest, peer string) {
	peer = cmp.Or(c.Addrs.AdvertisePeer, c.Cluster.Nodes[c.Name], peerListen)
	rest = cmp.Or(c.Addrs.AdvertiseListen, listen)
	if host, port, err := net.SplitHostPort(rest); err == nil && isWildcard(host) {
		peerHost, _, _ := net.SplitHostPort(peer)
		rest = net.JoinHostPort(peerHost, port)
	}
	return rest, peer
}

// ownHostnames returns the host names, without port, that clients may use for this node:
// those of the advertised address, of Listen and of ConsulListen.
func (c Config) ownHostnames(listen string) []string {
	advertised, _ := c.advertisedAddrs(listen, c.Addrs.PeerListen)
	var hosts []string
	for _, addr := range []string{advertised, c.Addrs.Listen, c.Addrs.ConsulListen} {
		if host, _, err := net.SplitHostPort(addr); err == nil {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// restURL returns the URL of a REST address of this node.
func (c Config) restURL(addr string) string {
	if c.TLS.Cert != "" || c.servesIssuedCertificate() {
		return "https://" + addr
	}
	return "http://" + addr
}
