package cli

import (
	"slices"

	"github.com/spf13/pflag"
)

// FlagUse is one occurrence of a flag on a command line.
type FlagUse struct {
	Value      string // of the flag afterwards
	ArgsBefore int
}

// FlagUses are the occurrences of one flag, in order.
type FlagUses []FlagUse

// Differ reports whether a later use has changed the value.
func (uses FlagUses) Differ() bool {
	return slices.ContainsFunc(uses, func(u FlagUse) bool { return u.Value != uses[0].Value })
}

type recordedValue struct {
	pflag.Value
	flags *pflag.FlagSet
	uses  FlagUses
}

func (v *recordedValue) Set(text string) error {
	if err := v.Value.Set(text); err != nil {
		return err
	}
	v.uses = append(v.uses, FlagUse{v.String(), v.flags.NArg()})
	return nil
}

// RecordUses makes the named flags remember their occurrences. pflag keeps only the last value, and no position.
func RecordUses(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flag := flags.Lookup(name)
		flag.Value = &recordedValue{Value: flag.Value, flags: flags}
	}
}

// Uses returns the occurrences of a flag, or nil if the command has no such flag. It panics without RecordUses.
func (c *Call) Uses(name string) FlagUses {
	flag := c.Flags.Lookup(name)
	if flag == nil {
		return nil
	}
	return withoutLiterals(flag.Value).(*recordedValue).uses
}

// WarnRepeated warns if a flag has lost a value to a later one. It is for flags that look as if they could add up.
func (c *Call) WarnRepeated(name string) {
	if c.Uses(name).Differ() {
		c.Warnf("--%s takes one value, so only the last one counts", name)
	}
}
