package clientcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
)

// rankValue is the value of --rank, or 0 without the flag. An empty value is an error: it comes from a variable that
// is not set, and without its rank an old job would replace a newer one.
type rankValue uint64

func (v *rankValue) Set(text string) error {
	rank, err := strconv.ParseUint(text, 10, 64)
	if err != nil || rank < 1 || rank > api.MaxRank {
		return fmt.Errorf("must be a whole number from 1 to %d, such as the number of a CI run", uint64(api.MaxRank))
	}
	*v = rankValue(rank)
	return nil
}

func (v *rankValue) String() string { return strconv.FormatUint(uint64(*v), 10) }

func (*rankValue) Type() string { return "number" }

// checkRank checks the flags beside --rank, which implies --latest.
func (o *lockOptions) checkRank(names []string) error {
	switch {
	case o.rank == 0:
		return nil
	case o.noWait:
		return cli.Usagef("--rank takes a place in the queue, so it excludes %s", o.noWaitFlag())
	case len(names) > 1:
		return cli.Usagef("--rank goes with one lock")
	case o.heldExit == 0:
		return cli.Usagef("--rank excludes --held-exit 0, with which the newest job could succeed without its lock; " +
			"a superseded lockd run exits with 0 anyway")
	}
	return nil
}

// isSupersededByRank reports whether a request with a rank has replaced this one. A successor without a rank may deploy
// an older commit, so the run that it has replaced must not look successful.
func isSupersededByRank(err error) bool {
	refusal, isRefused := errors.AsType[*client.Error](err)
	return isRefused && refusal.SupersededBy != nil && refusal.SupersededBy.Rank != 0
}

// isOutranked reports whether both this run and the one that has replaced it have a rank.
func (o *runOptions) isOutranked(err error) bool { return o.rank != 0 && isSupersededByRank(err) }

func (o *runOptions) reportOutranked(err error, report func(string)) {
	report(fmt.Sprintf("rank %d does not run: %s", o.rank, strings.TrimPrefix(err.Error(), "lockd: ")))
	report("if the newer run was cancelled, start it again; if the numbers have restarted, use lockd clear-rank")
}

// clearRankCall is a call of lockd clear-rank.
type clearRankCall struct {
	call
	reason string
}

// clearRankCommand is lockd clear-rank: it makes a lock accept smaller ranks again.
func clearRankCommand(f *pflag.FlagSet) cli.RunFunc {
	c := new(clearRankCall)
	f.StringVar(&c.reason, "reason", "", "`text` for the audit log (required)")
	c.BindFlags(f)
	return c.Runnable(c.clearRank)
}

func (c *clearRankCall) clearRank(ctx context.Context) error {
	if c.reason == "" {
		return cli.Usagef("--reason is required, because a run with a lower rank can then acquire the lock")
	}
	name, err := client.ParseName(c.Args[0])
	if err != nil {
		return cli.UsageError{Err: err}
	}
	request := client.Request{
		Method: http.MethodPost, Lock: name, Path: "/clear-rank", IdempotencyKey: rand.Text(),
		Body: &api.ClearRankRequest{Reason: c.reason},
	}
	var response api.ClearedRank
	if _, err := c.Ask(ctx, request, &response); err != nil {
		return err
	}
	if !response.Cleared { // its name may be misspelled
		return errors.New("the lock has no rank; \"lockd locks\" lists those that have one")
	}
	return c.Print(response, func(out io.Writer) { fmt.Fprintln(out, "the rank is cleared") })
}
