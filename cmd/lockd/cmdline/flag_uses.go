// Package cmdline finds out how a command line was typed, and warns if it probably does not mean what it says.
package cmdline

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

// Wrapper is a value of a flag that adds behaviour to another value.
type Wrapper interface{ Unwrap() pflag.Value }

type recordedValue struct {
	pflag.Value
	flags *pflag.FlagSet
	uses  FlagUses
}

var _ Wrapper = (*recordedValue)(nil)

func (v *recordedValue) Unwrap() pflag.Value { return v.Value }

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
func Uses(flags *pflag.FlagSet, name string) FlagUses {
	flag := flags.Lookup(name)
	if flag == nil {
		return nil
	}
	for value := flag.Value; ; value = value.(Wrapper).Unwrap() {
		if recorded, ok := value.(*recordedValue); ok {
			return recorded.uses
		}
	}
}

// Operands returns the words that are neither flags nor their values. It sets no flag.
func Operands(words []string, flagSets ...*pflag.FlagSet) ([]string, error) {
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	all.Usage = func() {}
	all.SetNormalizeFunc(flagSets[0].GetNormalizeFunc())
	for _, flags := range flagSets {
		all.AddFlagSet(flags)
	}
	err := all.ParseAll(words, func(*pflag.Flag, string) error { return nil })
	return all.Args(), err
}
