package cli

import (
	"fmt"

	"github.com/spf13/pflag"

	"lockd/internal/access"
)

// A command never ignores a flag silently. If that would give more or less access than the user has asked for, it
// refuses the flag. Otherwise it warns, so that scripts keep working. Only the command line counts: variables and
// configuration files are shared by many commands.

// Warnf prints a warning of one line.
func (c *Call) Warnf(format string, args ...any) {
	fmt.Fprintf(c.Stderr, "lockd: warning: %s\n", SanitizeText(access.HideCredentials(fmt.Sprintf(format, args...))))
}

// WarnUnused warns of each of the named flags that the command line has.
func (c *Call) WarnUnused(reason string, names ...string) {
	for _, name := range names {
		if c.Flags.Changed(name) {
			c.Warnf("--%s has no effect: %s", name, reason)
		}
	}
}

// RefuseUnused returns a UsageError if the command line has one of the named flags.
func (c *Call) RefuseUnused(reason string, names ...string) error {
	for _, name := range names {
		if c.Flags.Changed(name) {
			return Usagef("--%s would have no effect: %s", name, reason)
		}
	}
	return nil
}

// WarnEmpty warns of each flag whose empty value is taken for "not given". It is likely an unset shell variable.
func (c *Call) WarnEmpty() {
	c.Flags.Visit(func(f *pflag.Flag) {
		if f.Value.Type() == "string" && f.Value.String() == "" && f.DefValue == "" {
			c.WarnUnused("its value is empty", f.Name)
		}
	})
}
