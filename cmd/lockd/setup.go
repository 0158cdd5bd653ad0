package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/accesscmd"
	"lockd/cmd/lockd/nodesetup"
)

const setupHelpEnd = `

Run it as root, on a machine with lockd's package and systemd. It adds the settings that
/etc/lockd/lockd.yaml lacks, starts the service, and waits until the node is ready. Settings that
are in the file stay, so write any others that you need there first. It never changes a node's data,
and you can repeat it.`

const initHelp = `Create a cluster with TLS and access tokens, with this machine as its first node. The command prints
the command with which two more machines join.

To add or replace a node, always use lockd join, also for the first node. lockd init would create a
second cluster, and notices the mistake only if the other nodes call this machine's address.` + setupHelpEnd

const joinHelp = `Make this machine a node of a secured cluster. lockd init and lockd access invite print the whole
command. ADDRESS is the peer address of a node, or several with commas. The invitation is read from
standard input; at a terminal, the command asks for it. If the cluster does not admit this machine
within a minute, nothing is set up. If this machine's node is running, and a node at ADDRESS
confirms that it is a member, the command succeeds without reading an invitation.` + setupHelpEnd

// readyTimeout limits the wait for a started node. The node continues afterwards.
const readyTimeout = time.Minute

// findService is replaced by tests, which run every command, and must not set up the developer's machine.
var findService = nodesetup.FindService

// setup is a call of lockd init or lockd join.
//
// Whatever can fail is done first, in this process: inside the service, errors would only reach the journal, and the
// node would keep trying after the operator has given up. The file is completed and the service started only then, so a
// failed attempt leaves nothing to undo.
type setup struct {
	*cli.Call
	setupRequest
	setupPlan
	service *nodesetup.Service
}

func setupCommands() []*cobra.Command {
	first := cli.NewCommand("init [flags]", "make this machine the first node of a new cluster", cli.NoArgs,
		setupCommand("the machine's only private address"))
	first.Long = initHelp
	join := cli.NewCommand("join [flags] ADDRESS", "make this machine a node of a cluster",
		joinArgs, setupCommand("the private address from which it reaches ADDRESS"))
	join.Long = joinHelp
	return []*cobra.Command{first, join}
}

func setupCommand(defaultAddress string) func(*pflag.FlagSet) cli.RunFunc {
	return func(f *pflag.FlagSet) cli.RunFunc {
		s := new(setup)
		f.StringVar(&s.name, "name", "",
			"this node's `name`, unique in the cluster; default: the host name, up to its first dot")
		f.StringVar(&s.address, "address", "",
			"`IP` address at which the other nodes reach this machine; default: "+defaultAddress)
		f.StringVar(&s.zone, "zone", "", "`name` of this node's zone, rack or region")
		return func(ctx context.Context, line *cli.Call) error {
			s.Call = line
			return s.run(ctx)
		}
	}
}

func (s *setup) run(ctx context.Context) (err error) {
	if len(s.Args) > 0 {
		if s.peers, err = parsePeers(s.Args[0]); err != nil {
			return err
		}
	}
	if s.service, err = findService(); err != nil {
		return err
	}
	hostName, err := os.Hostname()
	if err != nil {
		return err
	}
	chooseAddr := func() (netip.Addr, error) { return s.chooseAddr(ctx) }
	if s.setupPlan, err = planSetup(s.setupRequest, packageConfig, hostName, chooseAddr); err != nil {
		return err
	}
	hasData, err := s.hasData()
	if err != nil {
		return err
	}
	if hasData {
		err = s.repeat(ctx)
	} else {
		err = s.createAndStart(ctx)
	}
	if err != nil {
		return err
	}
	if err := errors.Join(s.finishJoin(), s.config.withdrawPermission()); err != nil {
		return err
	}
	return accesscmd.ReportNewNode(ctx, s.Call, s.config.DataDir, !s.joins())
}

// createAndStart is the command on a machine without a node.
func (s *setup) createAndStart(ctx context.Context) error {
	if s.joins() {
		if err := s.takeInvitation(ctx); err != nil {
			return err
		}
	}
	if err := s.createNode(ctx); err != nil {
		return err
	}
	return s.startNode(ctx)
}

// takeInvitation reads the invitation from standard input.
func (s *setup) takeInvitation(ctx context.Context) (err error) {
	s.config.Cluster.Invitation, err = readInvitation(ctx, os.Stdin, cli.IsTerminal(os.Stdin), s.Stderr)
	return err
}

func (s *setup) printNode(name, clientAddr, peerAddr string) {
	fmt.Fprintf(s.Stderr, "node %s: clients connect to %s, and other nodes to %s; its settings are in %s\n",
		name, clientAddr, peerAddr, packageConfig)
	if variables := s.config.localVariables(); variables != "" {
		fmt.Fprintf(s.Stderr, "so that root's commands on this machine find the node, set: export %s\n", variables)
	}
}

// chooseAddr returns the address at which the node listens for its peers.
func (s *setup) chooseAddr(ctx context.Context) (netip.Addr, error) {
	if s.address == "" && s.joins() {
		ctx, cancel := context.WithTimeout(ctx, readyTimeout)
		defer cancel()
		return nodesetup.PrivateSourceAddr(ctx, s.peers)
	}
	links, err := nodesetup.Links()
	if err != nil {
		return netip.Addr{}, err
	}
	if s.address != "" {
		return nodesetup.ParseOwnAddr(s.address, links)
	}
	return nodesetup.OnlyPrivateAddr(links)
}

// createNode completes the configuration file, if the node may found its cluster or was admitted to it.
func (s *setup) createNode(ctx context.Context) error {
	// After the admission, it would be too late to learn that the service cannot use the directory, or that nothing can
	// be appended to the file.
	if err := s.service.CheckDataDir(ctx, s.config.DataDir); err != nil {
		return err
	}
	if err := s.service.AppendConfig(packageConfig, ""); err != nil {
		return err
	}
	if err := s.service.AsUser(func() error { return s.prepareNode(ctx) }); err != nil {
		if ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		return fmt.Errorf("%s\nnothing was set up, so you can repeat this command; the node's settings are in %s",
			flagsAsSettings(err.Error(), s.Flags), packageConfig)
	}
	if err := s.service.AppendConfig(packageConfig, s.addition); err != nil {
		return fmt.Errorf("%w\nadd these settings yourself, and repeat this command:%s", err,
			strings.TrimSuffix(s.addition, "\n"))
	}
	return nil
}

// startNode starts the service, and waits until the node is ready.
func (s *setup) startNode(ctx context.Context) error {
	if !s.joins() && s.config.needsPermission() {
		if err := s.config.permitCreation(); err != nil {
			return fmt.Errorf("cannot permit the node to create a cluster: %w", err)
		}
	}
	clientAddr, peerAddr := s.config.advertisedAddrs(s.config.Addrs.Listen, s.config.Addrs.PeerListen)
	s.printNode(s.config.Name, clientAddr, peerAddr)
	progress := cli.StartProgress(s.Stderr)
	defer progress.Close()
	progress.ReportTimed("waiting until the node is ready", readyTimeout)
	limited, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := s.service.Start(limited); err != nil && limited.Err() == nil {
		return fmt.Errorf("%s\ncorrect that, and repeat this command; \"journalctl -u lockd\" shows the node's log",
			flagsAsSettings(err.Error(), s.Flags))
	}
	for !s.isReady(limited) {
		select {
		case <-time.After(10 * readyPollInterval):
		case <-limited.Done():
			if ctx.Err() != nil {
				return errors.New("interrupted; the node is set up, and repeating this command waits until it is ready")
			}
			return s.unreadyError(ctx, peerAddr)
		}
	}
	return nil
}

// unreadyError has the node's own reason too, because no wait helps a founder that its former peers have stopped.
func (s *setup) unreadyError(ctx context.Context, peerAddr string) error {
	return errors.Join(
		errors.New("the node is set up, but is not ready; repeat this command to wait again"),
		checkHealth(ctx, s.config, io.Discard, io.Discard),
		fmt.Errorf(`if the node waits for other nodes, check that no firewall keeps them from %s; `+
			`"journalctl -u lockd" shows the node's log`, peerAddr))
}
