package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
	"lockd/internal/misconfig"
	"lockd/internal/platform"
	"lockd/sharding"
)

// listenForAdmin opens the admin socket. A node works without it.
func listenForAdmin(dir string, logger zerolog.Logger) net.Listener {
	path := filepath.Join(dir, datadir.AdminSocket)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		logger.Warn().Err(err).Msg("cannot replace the admin socket of an earlier process")
		return nil
	}
	l, err := net.Listen("unix", path) // private by the umask; on Windows, as private as dir
	if err != nil {
		text := `there is no admin socket: commands need an admin token, and "lockd access recover" will not work`
		if limit := len(syscall.RawSockaddrUnix{}.Path) - 1; len(path) > limit {
			text += fmt.Sprintf("; the path of a socket is at most %d bytes long", limit)
		}
		logger.Warn().Err(err).Msg(text)
		return nil
	}
	return l
}

// firstToken returns the token with which a new secured cluster begins. It is stored in the
// data directory before the cluster can know it.
func firstToken(dir string) (*access.Token, error) {
	path := filepath.Join(dir, datadir.AdminToken)
	stored, err := os.ReadFile(path)
	text := strings.TrimSpace(string(stored))
	id, hash, ok := access.ParseToken(text)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		var random [access.TokenRandomBytes]byte
		rand.Read(random[:]) // never fails
		text, id, hash = access.NewToken(random)
		if err := datadir.WriteAdminToken(dir, text); err != nil {
			return nil, err
		}
	case err != nil:
		return nil, err
	case !ok:
		return nil, misconfig.Errorf("%s has no token of lockd: delete it", path)
	}
	if err := makeTokenPrivate(path); err != nil {
		return nil, err
	}
	token := &access.Token{
		ID: id, Name: access.NodeAdmin, Rules: access.Rules{{Verb: access.Admin}}, Hash: hash,
		MadeBy: "lockd serve --secure",
	}
	token.SetExpiry(time.Now())
	return token, nil
}

// makeTokenPrivate refuses a token file that strangers could read or write. A group of the process is no stranger:
// Kubernetes gives the pod's fsGroup access to all files whenever it mounts the volume.
func makeTokenPrivate(path string) error {
	info, err := os.Stat(path)
	if err != nil || !platform.HasFileModes || info.Mode().Perm()&0o077 == 0 {
		return err
	}
	groups, err := os.Getgroups()
	if err != nil {
		return err
	}
	user, group := platform.FileOwner(info)
	isOwn := user == os.Geteuid() && slices.Contains(append(groups, os.Getegid()), group)
	if !isOwn || info.Mode().Perm()&0o007 != 0 {
		return misconfig.Errorf("%s: others may know this token: delete the file", path)
	}
	return os.Chmod(path, 0o600)
}

// errOpenCluster is returned if a cluster is less safe than its node was told to be.
var errOpenCluster = misconfig.Errorf("--secure: the cluster exists, and is open to everybody: start the node " +
	"without --secure, and secure the cluster with \"lockd access enable\"")

// errNoOwnAuthority is returned for a secured cluster that began with certificates of the operator.
var errNoOwnAuthority = misconfig.Errorf("--secure: this cluster has no authority of its own, because it began " +
	"with certificates of yours: name them with --peer-ca, and either --peer-ca-key or --peer-cert and --peer-key")

// checkProtection waits until the node knows its cluster. If that is open, it warns of the
// listeners that other machines can reach, or returns errOpenCluster for a node with --secure.
// It deletes the admin token if the cluster does not know it: the cluster existed before,
// another of its first nodes has created it, or the token has expired. Without --secure, it then
// follows the policy until ctx ends.
func checkProtection(ctx context.Context, c Config, token *access.Token, reachable []net.Addr, node *sharding.Node, logger zerolog.Logger) error {
	p, err := node.AccessPolicy(ctx)
	for ; err != nil; p, err = node.AccessPolicy(ctx) {
		select {
		case <-time.After(readyPollInterval):
		case <-ctx.Done():
			return nil
		}
	}
	if token != nil && p.FindToken(token.ID) == nil {
		logger.Info().Msg("this machine has no admin token of the cluster, so administrative commands use the admin " +
			`socket; "lockd access recover" makes a token`)
		if err := os.Remove(filepath.Join(c.DataDir, datadir.AdminToken)); err != nil {
			logger.Warn().Err(err).Msg("cannot delete an admin token that the cluster does not know")
		}
	}
	switch {
	case p.Open && c.Secure:
		return errOpenCluster
	case !p.Open && c.servesIssuedCertificate() && c.TLS.PeerCAKey == "" && len(p.Authorities) == 0:
		return errNoOwnAuthority
	case !p.Open:
		if !c.Secure && c.TLS.Cert == "" {
			logger.Warn().Msg("the cluster is secured, but this node serves plain HTTP, where tokens and lease " +
				"secrets can be read on the network: restart it with --secure")
		}
	default:
		for _, addr := range reachable {
			logger.Warn().Stringer("address", addr).
				Msg("the cluster is open: every client that can connect to this address can acquire and release " +
					`all locks; secure it with "lockd access enable", or allow only trusted networks`)
		}
	}
	if !c.Secure {
		logGrantToAnyone(ctx, node, logger)
	}
	return nil
}
