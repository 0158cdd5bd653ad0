package main

// The permission to create a cluster (R51): which nodes need it, and where it comes from.

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/datadir"
	"lockd/consensus/founding"
	"lockd/internal/pki"
)

const (
	createUntilFlag = "create-until"
	// initPermissionTime is how long the permission of lockd init lasts, if the command does not live to withdraw it.
	initPermissionTime = 10 * time.Minute
	initPermissionPoll = time.Second
)

// needsPermission reports whether clients would trust a second cluster of nodes with these settings, because their CA
// or their rules outlive the data.
func (c Config) needsPermission() bool { return c.TLS.PeerCA != "" || c.AccessFile != "" }

func (c Config) checkCreateUntil(report reportFunc) {
	if _, err := founding.ParsePermission(c.Cluster.CreateUntil); err != nil {
		report(createUntilFlag, "%v", err)
	}
}

// findPermissionFile returns the configuration file in which a running node looks for a new create-until. It returns ""
// if there is none, if a flag or a variable overrides it, or if it is a pipe, which can be read only once.
func findPermissionFile(flags *pflag.FlagSet, environ []string) (string, error) {
	variables, _, err := readEnvironment(flags, environ)
	if _, isSet := variables[createUntilFlag]; err != nil || isSet || flags.Changed(createUntilFlag) {
		return "", err
	}
	path, err := configPath(flags, variables[configFlag].value)
	if err != nil || path == "" {
		return "", err
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return "", err
	}
	return path, nil
}

// parsePermissionIn returns the create-until in the text of a configuration file.
func parsePermissionIn(path string, raw []byte) (founding.Permission, error) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(Config).bindFlags(flags)
	settings, err := parseFile(flags, path, raw)
	if err != nil {
		return founding.Permission{}, err
	}
	return founding.ParsePermission(flagText(flags.Lookup(createUntilFlag), settings[createUntilFlag].value))
}

// permissions are those that a node has at the moment.
type permissions struct {
	configured, byInit atomic.Pointer[founding.Permission]
	initFailure        sync.Once // the file of lockd init is read every second
}

// current is sharding.Config.Permission.
func (p *permissions) current() founding.Permission {
	if byInit := p.byInit.Load(); byInit != nil && byInit.Check(time.Now()) == nil {
		return *byInit
	}
	if configured := p.configured.Load(); configured != nil {
		return *configured
	}
	return founding.Permission{}
}

// followPermission returns sharding.Config.Permission, which follows the configuration file until ctx is done.
func (r *nodeRun) followPermission(ctx context.Context) (func() founding.Permission, error) {
	c := r.config
	if !c.needsPermission() {
		if c.Cluster.CreateUntil != "" {
			r.logger.Warn().Msg("create-until has no effect: only a node with peer-ca or access-file needs it")
		}
		return nil, nil
	}
	r.readInitPermission()
	if c.permissionFile == "" {
		p, err := founding.ParsePermission(c.Cluster.CreateUntil)
		r.usePermission(p)
		return r.permissions.current, err
	}
	file := &pki.WatchedFiles{Files: []pki.NamedFile{{Path: c.permissionFile}}, Use: func(contents [][]byte) error {
		p, err := parsePermissionIn(c.permissionFile, contents[0])
		if err == nil {
			r.usePermission(p)
		}
		return err
	}}
	logFailure := func(err error) {
		r.logger.Error().Err(err).Str("file", c.permissionFile).Msg("cannot read create-until again from the " +
			"configuration file; correct the file, which would also stop this node at its next start")
	}
	// The value in c is outdated if the node has started again within this process.
	if _, err := file.Reload(); err != nil {
		logFailure(err)
	}
	r.background.Go(func() { file.Follow(ctx, logFailure) })
	return r.permissions.current, nil
}

func (r *nodeRun) usePermission(p founding.Permission) {
	old := r.permissions.configured.Swap(&p)
	switch now := time.Now(); {
	case old != nil && old.Until.Equal(p.Until):
	case p.IsPremature(now):
		r.logger.Warn().Stringer("until", p).Msg("create-until is more than a day ahead, so it permits nothing " +
			"now, but lets empty nodes create a cluster during its last day")
	case p.Check(now) == nil:
		r.logger.Info().Stringer("until", p).Msg("create-until lets empty nodes create a cluster")
	case old != nil:
		r.logger.Info().Msg("create-until has changed, and permits nothing")
	}
}

func (c Config) initPermissionPath() string { return filepath.Join(c.DataDir, datadir.InitPermission) }

// followInitPermission looks for the permission of lockd init until the node has a cluster. The command may find a node
// that is waiting already.
func (r *nodeRun) followInitPermission(ctx context.Context) {
	defer r.permissions.byInit.Store(nil)
	for r.config.needsPermission() && r.node.IsFounding() {
		select {
		case <-time.After(initPermissionPoll):
			r.readInitPermission()
		case <-ctx.Done():
			return
		}
	}
}

func (r *nodeRun) readInitPermission() {
	var p founding.Permission
	text, err := os.ReadFile(r.config.initPermissionPath())
	if err == nil {
		p, err = founding.ParsePermission(string(text))
	}
	r.permissions.byInit.Store(&p)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.permissions.initFailure.Do(func() {
			r.logger.Error().Err(err).Msg("cannot read the permission of lockd init")
		})
	}
}

// permitCreation is the permission of lockd init. It is in the data directory, so that it is lost with the data.
func (c Config) permitCreation() error {
	p := founding.Permission{Until: time.Now().Add(initPermissionTime)}
	return datadir.ReplaceFile(c.initPermissionPath(), []byte(p.String()+"\n"))
}

func (c Config) withdrawPermission() error {
	if err := os.Remove(c.initPermissionPath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
