package clientcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestMinHoldWaitsForTheCluster(t *testing.T) {
	for line, want := range map[string]time.Duration{
		"--hold 1h": 5 * time.Minute, "--hold 4m": 2 * time.Minute, "--hold 0": 0,
		"--hold 1h -n": 0, "--hold 1h -w 0": 0, "-n": 0,
	} {
		var o lockOptions
		flags := pflag.NewFlagSet("run", pflag.ContinueOnError)
		o.bindFlags(flags)
		hold := flags.Duration("hold", 0, "")
		if err := flags.Parse(strings.Fields(line)); err != nil {
			t.Fatal(err)
		}
		if err := o.checkMinHold(flags, "hold", *hold); err != nil {
			t.Fatal(err)
		}
		if err := o.check([]string{"nightly"}); err != nil || !o.noWait || o.maxOutage != want {
			t.Errorf("%s: waits for a holder: %v, for the cluster: %v, want %v (%v)", line, !o.noWait, o.maxOutage, want, err)
		}
	}
}
