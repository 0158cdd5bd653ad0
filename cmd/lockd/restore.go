package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/cmd/lockd/datadir"
	"lockd/consensus/storage"
	"lockd/lease"
	"lockd/sharding"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

// restoreOptions are the flags of lockd restore: the configuration of the new node, and
// the backup, or the data directories of an earlier cluster.
type restoreOptions struct {
	config     Config
	backupPath string
	dataDirs   []string
	sharding.RestoreOptions
	closedFor time.Duration // becomes GrantPause if the flag is given
	// hasGroups and hasReplicas report whether a flag, a variable or the file has set them.
	hasGroups, hasReplicas bool
	wantsSecured           bool // the command line has --secure

	hasNode bool     // a node has accepted a connection on the data directory's admin socket
	loan    net.Conn // set once that node has lent the directory
}

const (
	fromFlag        = "from"
	fromDataDirFlag = "from-data-dir"
	lastTokenFlag   = "last-token"
)

// restoreCommand is lockd restore: it fills an empty data directory from a backup, or from
// those of an earlier cluster. The directory belongs to the first node of a new cluster, which
// other nodes can join. That node is stopped, or it waits for a cluster and lends its directory.
func restoreCommand(f *pflag.FlagSet) cli.RunFunc {
	r := &restoreOptions{config: defaultConfig()}
	f.StringVar(&r.backupPath, fromFlag, "",
		"backup `file` written by lockd cluster backup, or - for standard input; the same as the argument FILE")
	f.StringSliceVar(&r.dataDirs, fromDataDirFlag, nil,
		"instead of a backup, the data `directory` of a node that survived the loss of a majority; repeat for "+
			"each survivor")
	f.DurationVar(&r.closedFor, "closed-for", 0,
		"grant no lock for this `time`, because old clients may still use locks that the restored data lacks "+
			"(default: the longest TTL or minimum hold that the data knows of, and with --from at least 2h)")
	f.BoolVar(&r.KeepLeases, "keep-leases", false,
		"let old clients keep renewing their leases. If the data lacks their latest locks, they do not notice, "+
			"and those locks can get a second holder")
	bindGraceFlag(f, &r.LeaseKeyGrace)
	f.Func(lastTokenFlag,
		"highest fencing `token` that any client has seen; needed only if the clock is wrong, or was wrong when "+
			"the old cluster was created, restored or reset", r.setLastToken)
	r.config.bindFlags(f) // so that restore and serve can use the same configuration file
	r.adaptLayoutFlags(f)
	f.Lookup("join").Hidden = true
	cmdline.RecordUses(f, fromFlag, configFlag)
	return func(ctx context.Context, line *cli.Call) error {
		cmdline.WarnRepeated(line.Stderr, line.Flags, fromFlag)
		cmdline.WarnRepeated(line.Stderr, line.Flags, configFlag)
		if err := r.config.load(line.Flags, os.Environ()); err != nil {
			return err
		}
		if err := cmp.Or(r.takeOperand(line), r.checkSource(), r.choosePause(line.Flags)); err != nil {
			return cli.UsageError{Err: err}
		}
		warnOfOtherSettings(line, restoreSettings)
		r.wantsSecured = r.config.Secure && line.Flags.Changed("secure")
		return r.restoreCluster(ctx, line.Stdout, line.Stderr)
	}
}

// takeOperand takes the argument of the command for --from.
func (r *restoreOptions) takeOperand(line *cli.Call) error {
	if len(line.Args) == 0 {
		return nil
	}
	if line.Flags.Changed(fromFlag) || len(r.dataDirs) > 0 {
		return fmt.Errorf("unexpected argument %q: a flag has named the source already", line.Args[0])
	}
	path, _, err := datadir.ResolvePath(line.Args[0])
	r.backupPath = path
	return err
}

// choosePause sets the pause from --closed-for.
func (r *restoreOptions) choosePause(flags *pflag.FlagSet) error {
	if !flags.Changed("closed-for") {
		return nil
	}
	switch {
	case r.closedFor == 0 && len(r.dataDirs) > 0:
		return fmt.Errorf("--closed-for cannot be 0 with --%s: give at least 1s, or leave the flag out for the "+
			"longest TTL ever used", fromDataDirFlag)
	case r.closedFor != 0 && r.closedFor < time.Second:
		return errors.New("--closed-for: must be at least a second")
	}
	r.GrantPause = &r.closedFor
	return nil
}

func (r *restoreOptions) setLastToken(text string) error {
	token, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return errors.New("must be a token: a whole number that is not negative")
	}
	if r.LastToken != nil {
		token = max(token, *r.LastToken) // one flag for each client
	}
	r.LastToken = &token
	return nil
}

func (r *restoreOptions) restoreCluster(ctx context.Context, stdout, stderr io.Writer) error {
	logger, logs := newLogger(r.config, stderr, func() {})
	defer logs.Close()
	logger = logger.Level(max(logger.GetLevel(), zerolog.WarnLevel))
	r.config.logIgnoredVariables(logger)
	// This precedes the plan, whose fencing tokens must follow from a time at which the old cluster has stopped.
	if err := r.awaitWaitingNode(ctx, stderr); err != nil {
		return err
	}
	defer r.returnDirectory() // only after the admin token is written, which the node reads at its start
	progress := cli.StartProgress(stderr)
	restored, err := r.restore(ctx, progress, stderr, logger)
	progress.Close()
	if err != nil {
		return err
	}
	if len(r.dataDirs) > 0 {
		fmt.Fprintf(stdout, "%s has what the logs of the cluster have: %d leases with %d locks.\n",
			r.config.DataDir, restored.Leases, restored.Locks)
		printDecisions(stdout, &restored)
	} else {
		fmt.Fprintf(stdout, "%s has the cluster as it was at %s: %d leases with %d locks.\n",
			r.config.DataDir, restored.TakenAt.Format(time.RFC3339), restored.Leases, restored.Locks)
	}
	err = errors.Join(r.reportCA(stdout, restored.RestoreSummary), r.reportAdminToken(stdout, restored.RestoreSummary))
	fmt.Fprintln(stdout, "The cluster has a new id. Change LOCKD_CLUSTER_ID wherever it is set, or those clients "+
		"refuse the cluster. Once it is served, this shows the id: LOCKD_CLUSTER_ID= lockd cluster status")
	r.printGrantPause(stdout, restored.RestoreSummary)
	r.printLeaseRules(stdout, restored.RestoreSummary)
	printLongLeases(stdout, restored.RestoreSummary)
	r.printJobRules(stdout)
	printTokenRules(stdout, restored.RestoreSummary)
	printLeaseKeyRules(stdout, restored.RestoreSummary)
	r.printLayout(stdout, restored.RestoreSummary)
	r.printRestoredAccess(stdout, restored.RestoreSummary)
	r.printNextSteps(stdout, restored.RestoreSummary)
	return err
}

// printLeaseRules says what clients can do with the restored leases, and what that risks.
func (r *restoreOptions) printLeaseRules(stdout io.Writer, restored sharding.RestoreSummary) {
	if restored.FencedLeases > 0 {
		fmt.Fprintf(stdout, "%d restored leases can neither be renewed nor acquire: their clients need new ones. "+
			"Their locks stay held until they are released or their TTL runs out.\n", restored.FencedLeases)
	}
	renewable := restored.Leases - restored.FencedLeases
	if renewable == 0 {
		return
	}
	if len(r.dataDirs) > 0 {
		fmt.Fprintf(stdout, "%d leases can be renewed and released. If the directories are copies or volume "+
			"snapshots, that can give a lock a second holder: restore again without --keep-leases.\n", renewable)
		return
	}
	fmt.Fprintf(stdout, "Warning: %d leases stay renewable. A client that acquired a lock after the backup is not told "+
		"that it has lost it, so the lock can have two holders. To prevent that, restore again without "+
		"--keep-leases.\n", renewable)
}

// printJobRules warns even if the source has no jobs, because the first run of one may be among what it lacks.
func (r *restoreOptions) printJobRules(stdout io.Writer) {
	lost := "runs after the backup are missing"
	if len(r.dataDirs) > 0 {
		lost = "runs that the directories lack are missing"
	}
	fmt.Fprintf(stdout, "Warning: %s from lockd jobs, the histories and the alerts. A job can show as failed or "+
		"overdue although it is done, or as succeeded although it has failed. Do not repeat a job on that evidence: "+
		"check its own log first.\n", lost)
}

// printTokenRules shows the time from which the tokens are derived, because only the operator can tell that a
// plausible time is wrong.
func printTokenRules(stdout io.Writer, restored sharding.RestoreSummary) {
	if restored.AheadOfClockUntil.IsZero() {
		fmt.Fprintf(stdout, "New fencing tokens are greater than %d, which follows from the time, %s. "+
			"If that is wrong, correct the clock and restore again.\n",
			restored.Counter, time.Now().Format(time.RFC3339))
		return
	}
	fmt.Fprintf(stdout, "New fencing tokens are greater than %d. Warning: that is ahead of the clock. "+
		"Until %s, every further restore needs --%s too.\n",
		restored.Counter, restored.AheadOfClockUntil.Format(time.RFC3339), lastTokenFlag)
}

func (r *restoreOptions) checkSource() error {
	switch {
	case (r.backupPath == "") == (len(r.dataDirs) == 0):
		return fmt.Errorf("name either a backup with --%s, or data directories with --%s", fromFlag, fromDataDirFlag)
	case len(r.config.Cluster.JoinAddrs) > 0:
		return errors.New("a restore makes a cluster of this node alone: leave out join, here and when it is served; " +
			"the other nodes join it, with empty directories")
	}
	// If each node of --cluster could be restored, they would become separate clusters that grant the same locks.
	if names := r.config.Cluster.Nodes.NodeNames(); len(names) > 0 && r.config.Name != slices.Min(names) {
		return fmt.Errorf("a restore makes a cluster of one node alone: restore only %s, or leave out cluster, here "+
			"and when it is served; the other nodes join it, with empty directories", slices.Min(names))
	}
	return nil
}

// restore reads the whole source before it creates the data directory, so that a refusal leaves nothing behind.
func (r *restoreOptions) restore(
	ctx context.Context, progress *cli.Progress, stderr io.Writer, logger zerolog.Logger,
) (sharding.SurvivorsSummary, error) {
	r.Progress, r.MaxBackupBytes = progress, maxBackupBytes()
	var restored sharding.SurvivorsSummary // after a failure of the store, Write may still set it
	var plan *sharding.RestorePlan
	var err error
	if len(r.dataDirs) > 0 {
		plan, err = r.planFromDataDirs(logger)
	} else {
		plan, err = r.planFromBackup(ctx, progress)
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return restored, err
	}
	if r.wantsSecured && !plan.IsSecured() {
		return restored, cli.Usagef("--secure would have no effect: the data is from an open cluster; " +
			`restore it without the flag, serve it on loopback, and run "lockd access enable"`)
	}
	if r.hasNode && r.config.Secure && !plan.IsSecured() {
		return restored, errors.New("nothing was restored: the data is from an open cluster, which the waiting node " +
			`would refuse to serve; start the nodes without secure, restore again, and run "lockd access enable"`)
	}
	r.inheritLayout(plan.SourceLayout())
	if err := r.borrowDirectory(ctx, stderr); err != nil {
		return restored, err
	}
	if r.loan == nil {
		if err := r.config.checkPeersStopped(ctx, logger); err != nil {
			return restored, fmt.Errorf("nothing was restored: %w", err)
		}
	}
	rootFiles, err := datadir.ListRootFiles(r.config.DataDir)
	if err != nil {
		return restored, fmt.Errorf("restore into %s: %w", r.config.DataDir, err)
	}
	err = r.withStore(logger, func(store storage.Store, c systemgroup.Config) (err error) {
		restored, err = plan.Write(ctx, store, c)
		if err != nil || len(r.config.Cluster.Nodes) <= 1 {
			return err
		}
		return sharding.ExpectMembers(store, r.config.initialMembers(c.InitialMembers[0].PeerAddr))
	})
	// A refused restore has opened the store too, and has left new files among those of the node that lives there.
	if err := errors.Join(err, datadir.GiveNewFilesToOwner(r.config.DataDir, rootFiles)); err != nil {
		return sharding.SurvivorsSummary{}, fmt.Errorf("restore into %s: %w", r.config.DataDir, err)
	}
	return restored, nil
}

func (r *restoreOptions) planFromBackup(ctx context.Context, progress *cli.Progress) (*sharding.RestorePlan, error) {
	backup, err := r.openBackup(ctx, progress)
	if err != nil {
		return nil, err
	}
	defer backup.Close()
	info, err := backup.Stat()
	if err != nil {
		return nil, err
	}
	plan, err := sharding.PlanRestore(ctx, backup, info.Size(), r.RestoreOptions)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.backupName(), err)
	}
	return plan, nil
}

func (r *restoreOptions) planFromDataDirs(logger zerolog.Logger) (*sharding.RestorePlan, error) {
	var from []sharding.DataDir
	for _, path := range r.dataDirs {
		store, err := storage.OpenReadOnly(storage.PebbleConfig{
			FS: vfs.Default, Dir: path, NewestFormat: lease.Format, Logger: logger,
		})
		if err != nil {
			return nil, err
		}
		defer store.Close() // it was only read
		from = append(from, sharding.DataDir{Path: path, Store: store})
	}
	return sharding.PlanRestoreFromDataDirs(from, r.RestoreOptions)
}

func printDecisions(stdout io.Writer, s *sharding.SurvivorsSummary) {
	for _, dir := range s.IncompleteDirs {
		fmt.Fprintf(stdout, "%s lacks changes that its node had acknowledged: the disk is damaged, or went back to an earlier state.\n", dir)
	}
	if s.AreLeasesEnded {
		outcome := "No lease is restored"
		if len(s.LongLeases) > 0 {
			outcome = "Only long leases are restored"
		}
		fmt.Fprintf(stdout, "%s: the complete directories of a majority are missing, and with them perhaps the last "+
			"locks. Their holders would not notice. --keep-leases restores the leases all the same.\n", outcome)
	} else if s.MayLackEntries && s.Leases > 0 {
		fmt.Fprintln(stdout, "Warning: the complete directories of a majority are missing, and with them perhaps the "+
			"last locks of the restored leases. Their holders will not notice, so a lock can have two holders. To "+
			"prevent that, restore again without --keep-leases.")
	}
	for _, g := range s.LostGroups {
		fmt.Fprintf(stdout, "Group %d is in none of the directories.\n", g)
	}
	if s.LostShare > 0 {
		fmt.Fprintf(stdout, "The locks and leases of %.2g %% of all namespaces are lost.\n", 100*s.LostShare)
		fmt.Fprintln(stdout, "That includes their long leases, with the locks that those held in other namespaces.")
	}
	for _, m := range s.Moves {
		fmt.Fprintf(stdout, "Move %d was under way: its namespaces are as group %d had them.\n", m.Number, m.Group)
	}
	if s.FinishedTransactions+s.AbortedTransactions > 0 {
		fmt.Fprintf(stdout, "Of the multi-locks in doubt, %d were granted and %d were not.\n", s.FinishedTransactions, s.AbortedTransactions)
	}
	fmt.Fprintln(stdout, "Switch the other nodes of the earlier cluster off for good: a majority that is only cut off goes on granting locks.")
}

// withStore calls restore with the new store and the configuration of its cluster. It does not wait for
// restore when the store has failed, because a write may then never return.
func (r *restoreOptions) withStore(logger zerolog.Logger, restore func(storage.Store, systemgroup.Config) error) error {
	ended := make(chan error, 2)
	store, err := openStore(r.config.DataDir, logger, func(err error) { ended <- err })
	if errors.Is(err, storage.ErrInUse) {
		return fmt.Errorf("%w. If that is a node, it is starting, or it joins a cluster that another node still has: "+
			"see its log, and repeat this command when it waits", err)
	}
	if err != nil {
		return err
	}
	_, peerListen := r.config.advertisedAddrs(r.config.Addrs.Listen, r.config.Addrs.PeerListen)
	cluster := systemgroup.Config{
		InitialMembers: []routing.Member{{Name: r.config.Name, PeerAddr: peerListen}}, GroupCount: r.config.Cluster.GroupCount, ReplicationFactor: r.config.Cluster.ReplicationFactor,
		OwnCertificates: r.config.TLS.PeerCA != "",
	}
	write := func() error {
		if r.loan != nil {
			return sharding.ReplaceWaiting(store, func() error { return restore(store, cluster) })
		}
		if err := sharding.DiscardWaiting(store); err != nil {
			return err
		}
		return restore(store, cluster)
	}
	go func() { ended <- errors.Join(write(), store.Close()) }()
	return <-ended
}
