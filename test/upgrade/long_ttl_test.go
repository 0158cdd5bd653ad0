//go:build upgrade

package upgrade

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// ttlPrograms take a lock with a TTL of $seconds or $time. The commands also stand for their release's Go client.
var ttlPrograms = []struct {
	since  version
	script string
}{
	{v020, `"$lockd" run --ttl $time long/a -- true`},
	{v020, `python3 -B testdata/long_ttl.py "$source/client/python" lockd $seconds`},
	{v030, `python3 -B testdata/long_ttl.py "$source/client/python" lockd_asyncio $seconds`},
	{v030, `node testdata/long_ttl.mjs "$source/client/js/src/index.js" $seconds`},
	{v050, `sh testdata/hold_briefly.sh "$lockd" hold --ttl $time long/a`},
	{v060, `sh "$source/deploy/with-lock" --ttl $seconds long/a true`},
}

// R26: a client from before v0.7.0 could work for the whole TTL of a long lease, so none may get one. Later clients
// refuse it themselves.
func TestOnlyAcquireGetsALongLease(t *testing.T) {
	t.Parallel()
	c, current := newCluster(t, 1, "--groups", "1"), proc.BuildBinary(t)
	c.start(current, c.Nodes...)
	c.awaitFormat(lease.Format)
	c.must(post(lockPath("long", "control")+"/acquire", object{"ttl": "2d"}))

	check := func(t *testing.T, binary, source, script, message string) {
		run := func(ttl string) (string, error) {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			cmd := exec.CommandContext(ctx, "sh", "-c", ttl+"; "+script)
			cmd.Env = append(cmd.Environ(), "LOCKD_ADDR="+c.Nodes[0].URL, "lockd="+binary, "source="+source)
			output, err := cmd.CombinedOutput()
			return string(output), err
		}
		if output, err := run("seconds=86400 time=24h"); err != nil {
			t.Fatalf("%s, for a day: %v\n%s", script, err, output)
		}
		for _, ttl := range []string{"seconds=86401 time=25h", "seconds=172800 time=2d"} {
			if output, err := run(ttl); err == nil || !strings.Contains(output, message) {
				t.Errorf("%s, with %s: %v, want a refusal with %q\n%s", script, ttl, err, message, output)
			}
		}
		if holders := c.must(get(lockPath("long", "a"))).Body["holders"]; len(objects(holders)) > 0 {
			t.Fatalf("%s has left the holders %v", script, holders)
		}
	}
	checkRefusesItself := func(t *testing.T, binary, source string) {
		for _, p := range ttlPrograms {
			check(t, binary, source, p.script, "lockd acquire")
		}
		lock := "long/" + t.Name() // a run closes its lock for a day
		job := `sh "$source/deploy/run-job" --hold $time --max-time 1h --overdue-after 8d ` + lock + " true"
		check(t, binary, source, job, "lockd acquire")
	}
	t.Run("current", func(t *testing.T) { checkRefusesItself(t, current, inRepository(t, ".")) })
	for _, v := range versions[slices.Index(versions, v070):] {
		t.Run(v.name, func(t *testing.T) { checkRefusesItself(t, v.binary(t), proc.CommitSource(t, v.commit)) })
	}
	t.Run("java", func(t *testing.T) {
		for _, source := range sourcesSince(t, v080) {
			java := javaclient.CommandLineWith(t, source, "testdata/LongTtl.java")
			check(t, current, source, "'"+strings.Join(java, "' '")+"' $seconds", "lockd acquire")
		}
	})
	for _, v := range []version{v020, v030, v040, v050, v060} { // all that have clients, and know no long leases
		t.Run(v.name, func(t *testing.T) {
			binary, source := v.binary(t), proc.CommitSource(t, v.commit)
			check(t, binary, source,
				`l=$("$lockd" acquire --ttl $time long/a) && LOCKD_LEASE=$l "$lockd" release`, "ttl")
			for _, p := range ttlPrograms {
				if v.format >= p.since.format {
					check(t, binary, source, p.script, "ttl")
				}
			}
		})
	}
}
