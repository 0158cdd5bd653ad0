package clientcmd

import (
	"cmp"
	"errors"
	"os"
	"runtime"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
)

// runFlagAliases maps the flags of flock(1) and lockd hold to those of lockd run that do the same.
var runFlagAliases = map[string]string{
	"nonblock": "no-wait", "nonblocking": "no-wait", "nb": "no-wait",
	"timeout": "wait", "conflict-exit-code": "held-exit",
	"min-hold": "hold",
}

// flockAdvice is for the flags of flock(1) that lockd run does not have.
var flockAdvice = map[string]string{
	"e": "leave it out: a lock is exclusive by default",
	"F": adviceNoFork, "no-fork": adviceNoFork,
	"u": adviceUnlock, "unlock": adviceUnlock,
	"verbose": "leave it out: lockd run always says when it waits or gives up",
}

const (
	adviceNoFork = "leave it out: lockd run has to stay, to renew the lock"
	adviceUnlock = `to hold a lock over several steps, use "lockd acquire" and "lockd release"`
	adviceDash   = "name a lock, and a command after --, as in: lockd run nightly -- ./report --all"
)

// bindFlockFlags defines the spellings that people bring along from flock(1).
func (o *runOptions) bindFlockFlags(f *pflag.FlagSet) {
	f.BoolVarP(&o.exclusive, "exclusive", "x", false, "hold the lock alone, which is the default")
	f.BoolVarP(&o.close, "close", "o", false,
		"for a command that starts a daemon: if the command exits by itself, release the lock, and leave "+
			"its other processes running instead of stopping them")
	f.StringVarP(&o.script, "command", "c", "",
		"run this `text` with $SHELL -c, instead of a command after --; works with only one lock")
	f.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(cmp.Or(runFlagAliases[name], name))
	})
}

// splitArgs returns the locks and the command of a command line. It refuses a command that could not be stopped.
func (o *runOptions) splitArgs(line *cli.Call) (names, command []string, err error) {
	names = line.Args
	if dash := line.Flags.ArgsLenAtDash(); dash >= 0 {
		names, command = line.Args[:dash], line.Args[dash:]
	}
	if line.Flags.Changed("command") {
		if len(command) > 0 {
			return nil, nil, cli.Usagef("-c and a command after -- exclude each other")
		}
		if len(names) > 1 { // most likely "LOCK sh -c TEXT", which would also take a lock named sh
			return nil, nil, cli.Usagef("-c goes with one lock; put -- before a command, as in: " +
				"lockd run nightly -- sh -c 'echo hello'")
		}
		if runtime.GOOS == "windows" && os.Getenv("SHELL") == "" { // cmd.exe has its own rules for quotes
			return nil, nil, cli.Usagef("-c needs SHELL; name the shell after --, as in: " +
				"lockd run nightly -- cmd /c job.cmd")
		}
		command = []string{cmp.Or(os.Getenv("SHELL"), "/bin/sh"), "-c", o.script}
	}
	if len(names) == 0 || len(command) == 0 {
		return nil, nil, cli.Usagef(adviceDash)
	}
	return names, command, checkSameUser(line, command, os.Geteuid())
}

// explainRunFlagError shows the form that works for a flag that is flock's, or was meant for the command.
func explainRunFlagError(cmd *cobra.Command, err error) error {
	unknown, isUnknown := errors.AsType[*pflag.NotExistError](err)
	if !isUnknown {
		return cli.ExplainFlagError(cmd, err)
	}
	const lockAndCommand = 2
	if cmd.Flags().NArg() >= lockAndCommand {
		return cli.Usagef("%v; %s", err, adviceDash)
	}
	if advice := flockAdvice[unknown.GetSpecifiedName()]; advice != "" {
		return cli.Usagef("%v; %s", err, advice)
	}
	return cli.ExplainFlagError(cmd, err)
}
