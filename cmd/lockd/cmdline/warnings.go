package cmdline

import (
	"fmt"
	"io"

	"github.com/spf13/pflag"

	"lockd/internal/printable"
	"lockd/internal/redact"
)

// Warnf prints a warning of one line, without credentials.
func Warnf(stderr io.Writer, format string, args ...any) {
	fmt.Fprintf(stderr, "lockd: warning: %s\n", printable.Line(redact.Secrets(fmt.Sprintf(format, args...))))
}

// WarnRepeated warns if a flag has lost a value to a later one. It is for flags that look as if they could add up.
func WarnRepeated(stderr io.Writer, flags *pflag.FlagSet, name string) {
	if Uses(flags, name).Differ() {
		Warnf(stderr, "--%s takes one value, so only the last one counts", name)
	}
}

// WarnEmpty warns of each flag whose empty value is taken for "not given". It is likely an unset shell variable.
func WarnEmpty(stderr io.Writer, flags *pflag.FlagSet) {
	flags.Visit(func(f *pflag.Flag) {
		if f.Value.Type() == "string" && f.Value.String() == "" && f.DefValue == "" {
			Warnf(stderr, "--%s has no effect: its value is empty", f.Name)
		}
	})
}
