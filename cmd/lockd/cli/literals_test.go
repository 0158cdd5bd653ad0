package cli

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func TestFlagsAcceptDaysAndWholeFloats(t *testing.T) {
	var ttl time.Duration
	var uses int
	run := func(args ...string) (status int, stderr string) {
		root, child := &cobra.Command{Use: "root"}, &cobra.Command{Use: "child", Run: func(*cobra.Command, []string) {}}
		root.AddCommand(child)
		root.PersistentFlags().DurationVar(&ttl, "ttl", 0, "")
		child.Flags().IntVar(&uses, "uses", 0, "")
		var text strings.Builder
		status = Run(t.Context(), root, append([]string{"child"}, args...), io.Discard, &text)
		return status, text.String()
	}
	if status, stderr := run("--ttl", "1d12h", "--uses", "5.0"); status != ExitOK || ttl != 36*time.Hour || uses != 5 {
		t.Errorf("got %v and %d, status %d: %s", ttl, uses, status, stderr)
	}
	for arg, want := range map[string]string{"--ttl=1w": "90d", "--ttl=30": "30s", "--uses=5.5": "--uses"} {
		if status, stderr := run(arg); status != ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%s: status %d: %s", arg, status, stderr)
		}
	}
}

func TestNumbersAreDecimal(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.Int("limit", 0, "")
	flags.Uint16("port", 0, "")
	flags.Uint64("token", 0, "")
	AcceptLiterals(flags)
	const refused = ""
	for _, tt := range []struct{ flag, text, want string }{
		{"limit", "010", "10"}, {"limit", "08", "8"}, {"limit", "00", "0"}, {"limit", "010.0", "10"},
		{"limit", "+010", "10"}, {"limit", "-010", "-10"}, {"limit", "-0", "0"},
		{"limit", "100_000", "100000"}, {"limit", "0_10", "10"},
		{"limit", "0x10", refused}, {"limit", "0o10", refused}, {"limit", "0b10", refused}, {"limit", "", refused},
		{"port", "01234", "1234"}, {"port", "065536", refused},
		{"token", "018446744073709551615", "18446744073709551615"}, {"token", "018446744073709551616", refused},
		{"token", "-01", refused},
	} {
		got := refused
		err := flags.Set(tt.flag, tt.text)
		if err == nil {
			got = flags.Lookup(tt.flag).Value.String()
		}
		if got != tt.want {
			t.Errorf("--%s=%s: got %q (error: %v), want %q", tt.flag, tt.text, got, err, tt.want)
		}
	}
}
