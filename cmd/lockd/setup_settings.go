package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/nodesetup"
)

// The settings that lockd init and lockd join choose, if the file has none.
const (
	setupListen   = ":8080"
	setupPeerPort = 7080
)

// setupRequest is the command line of lockd init or lockd join.
type setupRequest struct {
	name, address, zone string
	// peers is the argument of lockd join, and nil for lockd init.
	peers []string
}

func (r setupRequest) joins() bool { return r.peers != nil }

// setupPlan is the node that a request and a configuration file describe together.
type setupPlan struct {
	// config is what the service will read from the completed file, and the request's peers.
	config Config
	// addition is the text that the file lacks.
	addition string
	// needsMoreThanJoin is set if the file lacks a setting other than join, which a cluster's first node does not have.
	needsMoreThanJoin bool
}

// planSetup completes the settings in a file. Written settings win, and a flag that contradicts one is an error.
// chooseAddr is only called if the file lacks the peer address, or the request has one.
func planSetup(r setupRequest, path, hostName string, chooseAddr func() (netip.Addr, error)) (setupPlan, error) {
	raw, err := readConfigFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return setupPlan{}, err
	}
	config, written, err := parseSettings(path, raw)
	if err != nil {
		return setupPlan{}, err
	}
	if err := r.checkWritten(config, written); err != nil {
		return setupPlan{}, err
	}

	hostName, _, _ = strings.Cut(hostName, ".")
	isUsable := hostName != "localhost" && api.IsName(hostName, api.MaxNodeNameBytes)
	if _, hasName := written["name"]; !hasName && r.name == "" && !isUsable {
		return setupPlan{}, cli.Usagef("the host name %q cannot name a node: choose a name with --name", hostName)
	}
	var peerListen string
	if _, hasAddr := written["peer-listen"]; !hasAddr || r.address != "" {
		addr, err := chooseAddr()
		if err != nil {
			return setupPlan{}, err
		}
		peerListen = netip.AddrPortFrom(addr, setupPeerPort).String()
	}

	var plan setupPlan
	added := map[string]string{}
	for _, s := range []struct{ key, current, required, usual string }{
		{key: "name", current: config.Name, required: r.name, usual: hostName},
		{key: "zone", current: config.Zone, required: r.zone},
		{key: "data-dir", usual: nodesetup.DataDir},
		{key: "listen", usual: setupListen},
		{key: "peer-listen", current: config.Addrs.PeerListen, required: peerListen},
		{key: "secure", current: fmt.Sprint(config.Secure), required: "true"},
		{key: "join", usual: strings.Join(r.peers, ",")},
	} {
		old, isWritten := written[s.key]
		if isWritten && s.required != "" && s.current != s.required {
			return setupPlan{}, fmt.Errorf("%s: %s is %q, but this command needs %q, and overwrites no setting",
				old.source, s.key, s.current, s.required)
		}
		if value := cmp.Or(s.required, s.usual); !isWritten && value != "" {
			added[s.key] = value
			plan.needsMoreThanJoin = plan.needsMoreThanJoin || s.key != "join"
			plan.addition += s.key + ": " + quoteYAML(value) + "\n"
		}
	}
	if plan.addition != "" {
		plan.addition = "\n" + plan.addition // the last line may lack its end
	}

	// The service will read the whole file. Lines do not count at the end of one that is in braces.
	plan.config, written, err = parseSettings(path, append(raw, plan.addition...))
	isLost := func(key string) bool { return written[key].value != added[key] }
	if err != nil || slices.ContainsFunc(slices.Collect(maps.Keys(added)), isLost) {
		return setupPlan{}, fmt.Errorf("cannot append to %s: add these settings yourself, and repeat this command:%s",
			path, strings.TrimSuffix(plan.addition, "\n"))
	}
	if r.joins() {
		plan.config.Cluster.JoinAddrs = r.peers
	}
	maps.DeleteFunc(written, func(key string, _ configSetting) bool { return added[key] != "" })
	if err := plan.config.Validate(); err != nil {
		return setupPlan{}, cli.UsageError{Err: written.addSources(err)}
	}
	return plan, nil
}

// parseSettings returns the configuration that a file's text gives to a node, without validating it.
func parseSettings(path string, raw []byte) (Config, configSettings, error) {
	config, flags := defaultConfig(), pflag.NewFlagSet("", pflag.ContinueOnError)
	config.bindFlags(flags)
	written, err := parseFile(flags, path, raw)
	if err != nil {
		return Config{}, nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := cmp.Or(written.applyToFlags(flags), config.normalize(flags)); err != nil {
		return Config{}, nil, written.addSources(err)
	}
	_, config.isPeerListenSet = written["peer-listen"]
	return config, written, nil
}

// checkWritten refuses a file that describes another way to become a node.
func (r setupRequest) checkWritten(c Config, written configSettings) error {
	const byHand = `set this node up by hand, and start it with "systemctl enable --now lockd"`
	const useJoin = `so this node is meant for an existing cluster: use "lockd join"`
	_, hasJoin := written["join"]
	for _, conflict := range []struct {
		exists    bool
		key, text string
	}{
		{c.TLS.PeerCAKey != "", "peer-ca-key", "lets nodes create and join a cluster without this command: " + byHand},
		{len(c.Cluster.Nodes) > 0, "cluster", "lists the nodes already: " + byHand},
		{c.TLS.PeerCert != "", "peer-cert", "replaces the cluster's CA and its invitations: " + byHand},
		{!r.joins() && len(c.Cluster.JoinAddrs) > 0, "join", "is set, " + useJoin},
		{!r.joins() && c.Cluster.Invitation != "", "invitation", "is set, " + useJoin},
		{!r.joins() && c.Cluster.RejoinIfEmpty, "rejoin-if-empty", "is set, " + useJoin},
		// After the loss of its disk, the node would create a second cluster.
		{r.joins() && hasJoin && len(c.Cluster.JoinAddrs) == 0, "join", "is empty: remove that line"},
	} {
		if conflict.exists {
			return fmt.Errorf("%s: %s %s", written[conflict.key].source, conflict.key, conflict.text)
		}
	}
	return nil
}

// localVariables returns the variables that lead commands to the node, or "" if they find it by themselves.
func (c Config) localVariables() string {
	var variables []string
	addr := localAddress(c.Addrs.Listen)
	parsed, err := netip.ParseAddrPort(addr)
	if err == nil && parsed.Addr().IsLoopback() && addr != defaultConfig().Addrs.Listen {
		variables = append(variables, "LOCKD_ADDR="+cli.QuoteWord(c.restURL(addr)))
	}
	if len(variables) > 0 || c.DataDir != nodesetup.DataDir {
		variables = append(variables, "LOCKD_DATA_DIR="+cli.QuoteWord(c.DataDir))
	}
	return strings.Join(variables, " ")
}

// quoteYAML quotes a value that YAML would otherwise not read as that text, such as an IPv6 address in brackets.
func quoteYAML(value string) string {
	var mapping map[string]yaml.Node
	err := yaml.Unmarshal([]byte("key: "+value), &mapping)
	if node := mapping["key"]; err == nil && node.Value == value && !isNull(&node) {
		return value
	}
	return fmt.Sprintf("%q", value)
}

// parsePeers parses the argument of lockd join. An address without a port gets the usual one.
func parsePeers(list string) ([]string, error) {
	var peers []string
	for peer := range strings.SplitSeq(list, ",") {
		peer = strings.TrimSpace(peer)
		if _, _, err := net.SplitHostPort(peer); err != nil && peer != "" && !strings.Contains(peer, "/") {
			peer = net.JoinHostPort(strings.Trim(peer, "[]"), fmt.Sprint(setupPeerPort))
		}
		if err := checkAddress(peer, false); err != nil {
			return nil, cli.Usagef("ADDRESS: %w", err)
		}
		peers = append(peers, peer)
	}
	return peers, nil
}

var flagMention = regexp.MustCompile(`--[a-z][a-z-]*`)

// flagsAsSettings rewrites a message that was written for lockd serve. own are the flags of the command that prints it.
// The other flags of a node become the names of their settings in the file.
func flagsAsSettings(message string, own *pflag.FlagSet) string {
	config, settings := defaultConfig(), pflag.NewFlagSet("", pflag.ContinueOnError)
	config.bindFlags(settings)
	return flagMention.ReplaceAllStringFunc(message, func(flag string) string {
		name := strings.TrimPrefix(flag, "--")
		if settings.Lookup(name) == nil || name == configFlag || own.Lookup(name) != nil {
			return flag
		}
		return fmt.Sprintf("the setting %q", name)
	})
}
