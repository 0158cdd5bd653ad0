package main

// A playbook runs lockd init and lockd join again on machines that have a node. That node may be the wanted one, but it
// may also have been removed, be left over from before a restore, or belong to another cluster. Starting such a node
// can stop the founder that has taken its peer's address (R34).
//
// Only the running node has the key with which to query a peer. But it has done so already: it has a link only to a
// peer that is in the same cluster, and accepts it as a member. So the command reads the node's links from its admin
// socket, and sends nothing to the peers.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
)

// confirmTimeout is how long a running node gets to become ready and to reach its peers, as after a restart.
const confirmTimeout = 10 * time.Second

// invitationID returns the id by which lockd access list shows the invitation, and which is no secret.
func (s *setup) invitationID() string {
	return string(access.IDOfInvitation(access.HashInvitation(s.config.Cluster.Invitation)))
}

func (s *setup) joinedWithPath() string { return filepath.Join(s.config.DataDir, datadir.JoinedWith) }

// unfinishedJoin returns the invitation's id if lockd join has set up the node but has not seen it ready, or else "".
func (s *setup) unfinishedJoin() (invitationID string, err error) {
	id, err := os.ReadFile(s.joinedWithPath())
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(id), err
}

// finishJoin keeps later commands from starting the node.
func (s *setup) finishJoin() error {
	if err := os.Remove(s.joinedWithPath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// hasNodeError refuses a command for a reason that concerns the machine's node.
func (s *setup) hasNodeError(reason string) error {
	return fmt.Errorf("this machine has a node already, %s\n"+
		"\"lockd cluster status\" shows that node's cluster; if the node is stopped and still belongs to yours, "+
		"\"systemctl start lockd\" starts it\n"+
		"only if that cluster has removed it, was replaced by a restore, or has no other node and no users, "+
		"start again: run \"dpkg --purge lockd\", check that %s is empty or gone, and install the package",
		reason, s.config.DataDir)
}

// repeat is the command on a machine that has a node. It changes neither the node's data nor its settings.
func (s *setup) repeat(ctx context.Context) error {
	if s.needsMoreThanJoin {
		return s.hasNodeError("with other settings; nothing was changed")
	}
	if s.joins() {
		return s.repeatJoin(ctx)
	}
	if !s.isReady(ctx) {
		return s.resume(ctx)
	}
	view, err := s.readCluster(ctx)
	if err != nil {
		return err
	}
	if err := s.printRunningNode(view); err != nil {
		return err
	}
	return s.service.Start(ctx) // only enables it
}

func (s *setup) repeatJoin(ctx context.Context) error {
	usedID, err := s.unfinishedJoin()
	if err != nil {
		return err
	}
	if usedID != "" && s.addition == "" && !s.isReady(ctx) {
		// Only the same invitation proves that this is the same join. A cluster that was restored from data directories
		// has the CA of the old one, whose nodes must never run again.
		if err := s.takeInvitation(ctx); err != nil {
			return err
		}
		if s.invitationID() != usedID {
			return s.hasNodeError("from another invitation; to finish its set-up, repeat the command that began it")
		}
		if err := s.resume(ctx); err != nil {
			return err
		}
		_, err := s.awaitConfirmation(ctx)
		return err
	}
	if !datadir.MayBeInUse(s.config.DataDir) {
		return s.hasNodeError("which is not running; nothing was changed")
	}
	view, err := s.awaitConfirmation(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Stderr, "this machine's node is already a member of the cluster at %s\n", strings.Join(s.peers, ","))
	return s.printRunningNode(view)
}

// resume starts a node that is not ready. If it runs with settings that have since been corrected, it is restarted.
// Otherwise it keeps running, because it may be in the middle of receiving its replicas.
func (s *setup) resume(ctx context.Context) error {
	isOutdated, err := s.hasOutdatedSettings()
	if err != nil {
		return err
	}
	if isOutdated {
		if err := s.service.Stop(ctx); err != nil {
			return err
		}
	}
	return s.startNode(ctx)
}

// hasOutdatedSettings reports whether the file has changed since the node has started and created its admin socket.
func (s *setup) hasOutdatedSettings() (bool, error) {
	socket, err := os.Stat(filepath.Join(s.config.DataDir, datadir.AdminSocket))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	file, err := os.Stat(packageConfig)
	if err != nil {
		return false, err
	}
	return file.ModTime().After(socket.ModTime()), nil
}

// printRunningNode prints the addresses that the node uses, which may not be those in the file.
func (s *setup) printRunningNode(view *api.Cluster) error {
	for _, n := range view.Nodes {
		if n.Name == view.Node {
			s.printNode(n.Name, n.Listen, n.PeerListen)
		}
	}
	isOutdated, err := s.hasOutdatedSettings()
	if isOutdated {
		fmt.Fprintln(s.Stderr, `that file has changed since the node started; "systemctl restart lockd" applies it`)
	}
	return err
}

// awaitConfirmation returns the node's view of its cluster, once it is ready and the named peers have confirmed it.
func (s *setup) awaitConfirmation(ctx context.Context) (*api.Cluster, error) {
	deadline := time.Now().Add(confirmTimeout)
	for {
		view, err := s.confirm(ctx)
		if err == nil {
			return view, nil
		}
		if ctx.Err() != nil {
			return nil, errors.New("interrupted")
		}
		if time.Now().After(deadline) {
			return nil, s.hasNodeError("but " + err.Error())
		}
		select {
		case <-time.After(confirmTimeout / 20):
		case <-ctx.Done():
		}
	}
}

func (s *setup) confirm(ctx context.Context) (*api.Cluster, error) {
	view, err := s.readCluster(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkPeers(ctx, view, s.peers); err != nil {
		return nil, err
	}
	// Without a majority, the node and its peer may both have missed its removal.
	if err := s.queryNode(ctx, "/readyz", nil); err != nil {
		return nil, fmt.Errorf("it is not ready: %w", err)
	}
	return view, nil
}

// checkPeers returns an error unless the node with this view has a link to one of the peers, and the others are down.
// A peer that listens but has no link may be the restored cluster, beside which the old nodes still confirm each other.
func checkPeers(ctx context.Context, view *api.Cluster, peers []string) error {
	var own, linked []string
	var problems []error
	for _, n := range view.Nodes {
		addrs, err := resolvePeer(ctx, n.PeerListen)
		problems = append(problems, err)
		if n.Name == view.Node {
			own = addrs
		} else if n.Up {
			linked = append(linked, addrs...)
		}
	}
	var isConfirmed bool
	var unlinked []string
	for _, peer := range peers {
		addrs, err := resolvePeer(ctx, peer)
		problems = append(problems, err)
		for _, addr := range addrs {
			if slices.Contains(linked, addr) {
				isConfirmed = true
			} else if !slices.Contains(own, addr) {
				unlinked = append(unlinked, addr)
			}
		}
	}
	if !isConfirmed {
		err := fmt.Errorf("no other node at %s confirms that it is a member; name a running node by the address that "+
			"\"lockd cluster status\" shows as PEER", strings.Join(peers, ","))
		return errors.Join(err, errors.Join(problems...))
	}
	for _, addr := range unlinked {
		dialer := net.Dialer{Timeout: healthTimeout}
		if conn, err := dialer.DialContext(ctx, "tcp", addr); err == nil {
			conn.Close()
			return fmt.Errorf("the process at %s does not confirm that it is a member", addr)
		}
	}
	return ctx.Err()
}

// resolvePeer returns a peer address with each IP address of its host.
func resolvePeer(ctx context.Context, peer string) (addrs []string, err error) {
	host, port, err := net.SplitHostPort(peer)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.String(), port))
	}
	return addrs, err
}

func (s *setup) isReady(ctx context.Context) bool { return s.queryNode(ctx, "/readyz", nil) == nil }

func (s *setup) readCluster(ctx context.Context) (*api.Cluster, error) {
	var view api.Cluster
	if err := s.queryNode(ctx, "/v1/cluster", &view); err != nil {
		return nil, fmt.Errorf("the node does not report its cluster: %w", err)
	}
	return &view, nil
}

// queryNode sends one request to the admin socket. Unlike the node's port, that does not move when the file is edited.
func (s *setup) queryNode(ctx context.Context, path string, result any) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout/2)
	defer cancel()
	return connect.QueryAdminSocket(ctx, s.config.DataDir, path, result)
}
