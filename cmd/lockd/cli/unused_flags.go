package cli

import "lockd/cmd/lockd/cmdline"

// A command never ignores a flag silently. If that would give more or less access than the user has asked for, it
// refuses the flag. Otherwise it warns, so that scripts keep working. Only the command line counts: variables and
// configuration files are shared by many commands.

// WarnUnused warns of each of the named flags that the command line has.
func (c *Call) WarnUnused(reason string, names ...string) {
	for _, name := range names {
		if c.Flags.Changed(name) {
			cmdline.Warnf(c.Stderr, "--%s has no effect: %s", name, reason)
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
