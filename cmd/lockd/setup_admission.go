package main

// The steps of lockd init and lockd join that act as the node would, before its service exists.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/consensus/storage"
	"lockd/lease"
	"lockd/metrics"
	"lockd/sharding"
)

// minInitListenTime is for how long lockd init listens for the nodes of an existing cluster. With the default timing,
// each of them calls a lost peer every second.
const minInitListenTime = 3 * time.Second

// hasData reports whether the data directory belongs to a member of a cluster. The files that a failed join leaves do
// not count. It gives an empty directory to the service's user, and changes no other.
func (s *setup) hasData() (hasData bool, err error) {
	dir := s.config.DataDir
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("data-dir: %w", err)
	}
	isOfNode := func(e fs.DirEntry) bool { return e.Name() != "lost+found" && e.Name() != datadir.InitPermission }
	if !slices.ContainsFunc(entries, isOfNode) {
		return false, s.service.GiveDir(dir)
	}
	if datadir.MayBeInUse(dir) {
		return true, nil
	}
	store, err := storage.OpenReadOnly(storage.PebbleConfig{
		FS: vfs.Default, Dir: dir, NewestFormat: lease.Format, Logger: zerolog.Nop(),
	})
	if err != nil {
		return false, fmt.Errorf("%s is not empty, and cannot be used; nothing was changed: %w", dir, err)
	}
	isEmpty, err := sharding.IsEmpty(store)
	return !isEmpty, errors.Join(err, store.Close())
}

// prepareNode opens the node's ports, and checks that it may found a cluster, or gets it admitted to one.
func (s *setup) prepareNode(ctx context.Context) error {
	r := &nodeRun{config: s.config, logger: zerolog.Nop(), metrics: metrics.New(prometheus.NewRegistry())}
	defer r.background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := r.openListeners(ctx); err != nil {
		return err
	}
	defer r.closeListeners()
	if !s.joins() {
		return refuseIfCalled(ctx, r.peers, max(minInitListenTime, s.config.founderListenTime()))
	}
	store, err := openStore(s.config.DataDir, r.logger, func(error) {}) // each write returns its error too
	if err != nil {
		return err
	}
	if err := datadir.ReplaceFile(s.joinedWithPath(), []byte(s.invitationID())); err != nil {
		return errors.Join(err, store.Close())
	}
	config := r.shardingConfig(store)
	config.Logger = firstWarningLogger(s.Stderr)
	if err = sharding.Join(ctx, config); err != nil {
		err = errors.New(plainJoinText(err.Error()))
	}
	return errors.Join(err, store.Close())
}

// refuseIfCalled returns an error if anybody connects to the peer port within a time. It closes the listener.
//
// The machine may replace a dead first node, whose cluster still runs. A founder would stop at their call (R34), but
// only after this command has changed the machine, and only if it has the dead node's name.
func refuseIfCalled(ctx context.Context, peers net.Listener, listenTime time.Duration) error {
	listening, cancel := context.WithTimeout(ctx, listenTime)
	defer cancel()
	context.AfterFunc(listening, func() { peers.Close() })
	conn, err := peers.Accept()
	if err != nil && listening.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	caller, _, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err != nil {
		return err
	}
	return fmt.Errorf("%s calls %s, so a running cluster probably has a node at this address, and this would be a "+
		"second cluster\nto replace that node, use \"lockd join\", as in \"Replace a node\" on the manual's page "+
		"Operations (docs/operations.md)", caller, peers.Addr())
}

// joinRewordings turn the errors of a join, which are written for a node's log, into messages of a command. Neither gRPC
// nor the refusing node passes on more than a text.
var joinRewordings = []struct {
	logged  *regexp.Regexp
	printed string
}{
	{regexp.MustCompile(`^join: `), ""},
	{regexp.MustCompile(`join through (\S+): context deadline exceeded.*`), "$1 does not respond"},
	{regexp.MustCompile(`join through (\S+): .*desc = "transport: (?:Error while dialing: )?(.*)"`), "$1: $2"},
	// Machines from one image often share their host name, so the node with that name is probably healthy.
	{
		regexp.MustCompile(`give this one another name, or remove that one first`),
		"give this one another name with --name\nif that node is dead and this machine replaces it, see " +
			`"Replace a node" on the manual's page Operations (docs/operations.md)`,
	},
}

func plainJoinText(text string) string {
	for _, r := range joinRewordings {
		text = r.logged.ReplaceAllString(text, r.printed)
	}
	return text
}

// firstWarningLogger returns a logger that prints only its first warning. A joining node repeats why it must wait, which
// suits a log, but would bury the outcome of a command.
func firstWarningLogger(out io.Writer) zerolog.Logger {
	console := zerolog.ConsoleWriter{
		Out: out, NoColor: true, PartsOrder: []string{zerolog.MessageFieldName},
		FormatPrepare: func(fields map[string]any) error {
			cause := plainJoinText(fmt.Sprint(fields[zerolog.ErrorFieldName]))
			clear(fields)
			fields[zerolog.MessageFieldName] = "still trying to join: " + cli.SanitizeText(cause)
			return nil
		},
	}
	return zerolog.New(console).Level(zerolog.WarnLevel).Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Hour})
}
