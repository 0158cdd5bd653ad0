package connect

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
)

// Options are the flags of all commands that send requests to nodes. There is no flag
// for the access token itself, because every user of the machine can see the arguments of
// a process.
type Options struct {
	AddrLists         []string  // as the user gave them
	Addrs             []Address // set by NewClient
	addrErr           error
	hasAddrFlag       bool   // --addr names an address
	clientDir         string // from LOCKD_CLIENT_DIR
	addrsFile         string // in clientDir, if Addrs are from there
	localDir          string // data directory of the node that Addrs mean, unless the user has named credentials
	Credentials       client.Credentials
	githubAudience    string
	github            *githubLogin // nil unless NewClient has chosen it
	ClusterID         string
	IgnoreLeaderHints bool
	flags             *pflag.FlagSet // nil without a command line
}

const defaultAddr = "127.0.0.1:8080"

// FlagNames are the names of the flags in Options.
var FlagNames = []string{
	"addr", "cluster-id", "cacert", "client-cert", "client-key", "token-file", "ignore-leader-hints",
}

const clusterVariable = "LOCKD_CLUSTER_ID"

// IsVariable reports whether an environment variable is one of the options.
func IsVariable(name string) bool {
	return name == githubAudienceVariable || name == DirectoryVariable ||
		slices.ContainsFunc(FlagNames, func(flag string) bool { return cli.EnvVariable(flag) == name })
}

// BindFlags defines the flags, and reads the variables that have no flag.
func (o *Options) BindFlags(f *pflag.FlagSet) {
	o.flags = f
	// Flags that are the same in each command have the variables of package client as defaults.
	standard := client.CredentialsFromEnvironment()
	o.Credentials.AccessToken = standard.AccessToken
	o.githubAudience = os.Getenv(githubAudienceVariable)
	o.clientDir = client.DirectoryFromEnvironment()
	f.StringArrayVar(&o.AddrLists, "addr", []string{cmp.Or(os.Getenv("LOCKD_ADDR"), defaultAddr)},
		"REST `addresses` of nodes, tried in order (LOCKD_ADDR), in place of those in LOCKD_CLIENT_DIR")
	addr := f.Lookup("addr")
	addr.Value = addrValue{addr.Value.(listValue), &o.hasAddrFlag}
	addr.DefValue = "[" + defaultAddr + "]" // LOCKD_ADDR may have a password
	f.StringVar(&o.ClusterID, "cluster-id", os.Getenv(clusterVariable),
		"use only nodes of the cluster with this `id` (LOCKD_CLUSTER_ID), which lockd cluster status shows")
	f.Lookup("cluster-id").DefValue = "" // the variable may have a misplaced secret
	f.StringVar(&o.Credentials.CACertFile, "cacert", standard.CACertFile,
		"CA `file` for verifying the nodes' certificates (LOCKD_CACERT); default: the system's CAs")
	f.StringVar(&o.Credentials.ClientCertFile, "client-cert", standard.ClientCertFile,
		"client certificate `file` (LOCKD_CLIENT_CERT)")
	f.StringVar(&o.Credentials.ClientKeyFile, "client-key", standard.ClientKeyFile,
		"private key `file` for --client-cert (LOCKD_CLIENT_KEY)")
	f.StringVar(&o.Credentials.AccessTokenFile, "token-file", standard.AccessTokenFile,
		"`file` with an access token (LOCKD_TOKEN_FILE); or set LOCKD_TOKEN to the token itself")
	f.BoolVar(&o.IgnoreLeaderHints, "ignore-leader-hints", client.New(defaultAddr).IgnoreLeaderHints,
		"connect only to --addr, and never directly to a Raft leader at the address that it advertises "+
			"(LOCKD_IGNORE_LEADER_HINTS)")
}

// NewClient returns a client for the nodes. It reports once if the access token ends soon. Errors in the
// options are left to CheckClient. The caller calls LogIn before its first request, and Close.
func (o *Options) NewClient(report func(string)) *client.Client {
	// The audience is usually set for a whole workflow, so a token that one step names takes precedence.
	if o.githubAudience != "" && !o.hasToken() {
		o.github = &githubLogin{audience: o.githubAudience, report: report}
		o.Credentials.AccessTokenSource = o.github
	}
	if o.addrErr = o.resolveAddrs(); o.addrErr == nil {
		o.useLocalNode(report)
		o.addrErr = o.applyTLSFlags(report)
	}
	c := client.New(o.addrsForClient()...)
	c.Credentials = o.Credentials
	// A command sends so few requests that a connection to the leader costs more than the hops that it saves.
	c.IgnoreLeaderHints = true
	c.ClusterID = o.ClusterID
	if o.flags == nil {
		c.ClusterID = "" // like LOCKD_ADDR, it does not apply to an admin socket
	}
	c.ObserveWarning = func(text string) { report("warning: " + text) }
	var once sync.Once
	c.ObserveTokenExpiry = func(expiry time.Time) {
		once.Do(func() {
			report("the access token ends at " + expiry.Format(cli.ExpiryFormat) +
				"; \"lockd access rotate\" replaces it")
		})
	}
	return c
}

// HolderIgnoresHints reports whether a command that holds locks keeps to its addresses. With only one, the leader is
// worth a second connection, because the release has no other way if that node fails.
func (o *Options) HolderIgnoresHints() bool { return o.IgnoreLeaderHints || len(o.Addrs) > 1 }

func (o *Options) hasToken() bool {
	c := &o.Credentials
	return c.AccessToken != "" || c.AccessTokenFile != "" || c.AccessTokenSource != nil
}

func (o *Options) resolveAddrs() error {
	if err := o.useClientDir(); err != nil {
		return err
	}
	return o.parseAddrs()
}

// namesCredentials reports whether the user has chosen a caller, which the local node's admin must not replace. A
// client's directory counts even without a token.
func (o *Options) namesCredentials() bool {
	return o.hasToken() || o.Credentials.ClientCertFile != "" || o.clientDir != ""
}

// namesAddrs reports whether the addresses are from --addr or LOCKD_ADDR, even if they equal the default.
func (o *Options) namesAddrs() bool { return o.hasAddrFlag || namesAddr(os.Getenv("LOCKD_ADDR")) }

func (o *Options) parseAddrs() (err error) {
	if o.Addrs, err = parseAddresses(o.AddrLists...); err != nil {
		return cli.Usagef("--addr or LOCKD_ADDR: %w", err)
	}
	return nil
}

// AddrTexts returns the addresses as client.New takes them.
func (o *Options) AddrTexts() []string { return addressTexts(o.Addrs) }

// MayBeElsewhere reports whether the flags name a node that is not certainly on this machine. It needs no client.
func (o *Options) MayBeElsewhere() bool {
	addrs, err := parseAddresses(o.AddrLists...)
	return err != nil || slices.ContainsFunc(addrs, Address.IsElsewhere)
}

// IgnoreEmptyAddr takes an empty --addr for none, and warns. Package client has the same default, but the credentials
// and the variables of lockd run's command must match it.
func (o *Options) IgnoreEmptyAddr(report func(string)) {
	if !slices.ContainsFunc(o.AddrLists, namesAddr) {
		o.AddrLists = []string{cmp.Or(os.Getenv("LOCKD_ADDR"), defaultAddr)}
		report("warning: --addr has no effect: its value is empty")
	}
}

// applyTLSFlags selects HTTPS if the command line has a flag that plain HTTP would ignore: the node would not be
// verified, or the caller would be anonymous. An unverified node on this machine is harmless, and only reported.
func (o *Options) applyTLSFlags(report func(string)) error {
	for _, name := range []string{"client-cert", "cacert"} {
		if o.flags == nil || !o.flags.Changed(name) || o.flags.Lookup(name).Value.String() == "" {
			continue
		}
		isHarmless := name == "cacert" && !slices.ContainsFunc(o.Addrs, Address.IsElsewhere)
		if !isHarmless {
			preferHTTPS(o.Addrs)
		}
		switch {
		case slices.ContainsFunc(o.Addrs, Address.IsHTTPS):
		case isHarmless:
			report("warning: --cacert has no effect: name an https:// address")
		default:
			return cli.Usagef("--%s would have no effect: name an https:// address", name)
		}
	}
	return nil
}

// CheckClient returns the errors in the addresses and credentials of a client from NewClient. No retry would help.
func (o *Options) CheckClient(c *client.Client) error {
	if o.addrErr != nil {
		return o.addrErr
	}
	return c.Check()
}

// mayLackAdminToken reports whether a refused caller has no credentials, or uses a node's admin token. The holder of
// another token needs a new one of that kind instead.
func (o *Options) mayLackAdminToken() bool {
	return !o.namesCredentials() || filepath.Base(o.Credentials.AccessTokenFile) == datadir.AdminToken
}

// ExplainRefusal adds advice to an error that refuses an operator for lack of a token. Other errors and nil stay.
func (o *Options) ExplainRefusal(err error) error {
	problem, isProblem := errors.AsType[*client.Error](err)
	if isProblem && problem.Code == "unauthenticated" && o.mayLackAdminToken() {
		return errors.Join(err, errNoAdminToken)
	}
	// A user who may not read the local node's directory does not find its CA, and so sends plain HTTP.
	isPlainHTTPRefused := isProblem && problem.Status == http.StatusBadRequest && problem.Code == ""
	if isPlainHTTPRefused && o.localDir != "" && isForbidden(filepath.Join(o.localDir, datadir.Authorities)) {
		return errors.Join(err, fmt.Errorf("this user may not read %s: to manage the node on this machine, repeat the "+
			"command with sudo; to connect as a client, set %s", o.localDir, DirectoryVariable))
	}
	return err
}

// useLocalNode completes the options for nodes on this machine: their data directory has the
// admin token, and the authority for their certificates.
func (o *Options) useLocalNode(report func(string)) {
	if slices.ContainsFunc(o.Addrs, Address.IsElsewhere) {
		return
	}
	dir, notice := localDataDir(o.Addrs)
	// A node prefers a token to a certificate, so the admin token would replace the caller that the user has named.
	needsToken := !o.namesCredentials()
	needsCA := o.Credentials.CACertFile == ""
	// If neither directory has anything for this command, the choice has no effect, and cron must not send mail.
	isOffered := func(name string) bool {
		return LocalNodeFile(dir, name) != "" || LocalNodeFile(datadir.Default, name) != ""
	}
	if notice != "" && (needsToken && isOffered(datadir.AdminToken) || needsCA && isOffered(datadir.Authorities)) {
		report(notice)
	}
	if needsToken {
		o.Credentials.AccessTokenFile = LocalNodeFile(dir, datadir.AdminToken)
		// Another loopback port may be a tunnel to another cluster, unless the user has named the directory too.
		if isDefault(o.Addrs) || len(o.Addrs) == 1 && os.Getenv("LOCKD_DATA_DIR") != "" {
			o.localDir = dir
		}
	}
	authorities := LocalNodeFile(dir, datadir.Authorities)
	if authorities == "" || !needsCA {
		return
	}
	o.Credentials.CACertFile = authorities
	preferHTTPS(o.Addrs)
}

// LocalNodeFile returns the path of a file in the data directory of a node on this machine, if
// this user can read it, else "".
func LocalNodeFile(dir, name string) string {
	path, err := filepath.Abs(filepath.Join(dir, name))
	if err != nil {
		return ""
	}
	if f, err := os.Open(path); err == nil {
		f.Close()
		return path
	}
	return ""
}

// Environment returns the variables with which another program reaches the same nodes.
func (o *Options) Environment() []string {
	variables := []string{
		"LOCKD_ADDR=" + strings.Join(o.AddrTexts(), ","),
		"LOCKD_CACERT=" + o.Credentials.CACertFile,
		"LOCKD_CLIENT_CERT=" + o.Credentials.ClientCertFile,
		"LOCKD_CLIENT_KEY=" + o.Credentials.ClientKeyFile,
		"LOCKD_TOKEN_FILE=" + o.Credentials.AccessTokenFile,
	}
	if name := "LOCKD_IGNORE_LEADER_HINTS"; o.IgnoreLeaderHints || os.Getenv(name) != "" {
		variables = append(variables, name+"="+strconv.FormatBool(o.IgnoreLeaderHints))
	}
	if o.clientDir != "" { // the variables above replace it, and a flag may have switched one of its files off
		variables = append(variables, DirectoryVariable+"=")
	}
	if o.ClusterID != "" || os.Getenv(clusterVariable) != "" {
		variables = append(variables, clusterVariable+"="+o.ClusterID)
	}
	return variables
}
