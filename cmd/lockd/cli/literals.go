package cli

import (
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cmdline"
	"lockd/internal/literal"
)

// literalValue lets a flag of pflag accept the forms of package literal: "90d" and "5.0".
type literalValue struct{ pflag.Value }

var _ cmdline.Wrapper = literalValue{}

func (v literalValue) Unwrap() pflag.Value { return v.Value }

func (v literalValue) Set(text string) error {
	if v.Type() == "duration" {
		d, err := literal.ParseDuration(text)
		if err == nil {
			return v.Value.Set(d.String())
		}
		if v.Value.Set(text) != nil { // a flag may have forms of its own
			return err
		}
		return nil
	}
	if n, ok := literal.ParseWhole(text); ok && strings.ContainsAny(text, ".eE") {
		text = strconv.FormatUint(n, 10)
	}
	return v.Value.Set(text)
}

// AcceptLiterals makes durations accept days, and integers a fraction of zero. Run does that for all commands.
func AcceptLiterals(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		switch f.Value.Type() {
		case "duration", "int", "int32", "int64", "uint", "uint32", "uint64":
			f.Value = literalValue{withoutLiterals(f.Value)}
		}
	})
}

// PlainValue undoes AcceptLiterals and all other wrapping of one value. pflag needs its own types to leave a default
// of zero out of the help.
func PlainValue(value pflag.Value) pflag.Value {
	if wrapper, ok := value.(cmdline.Wrapper); ok {
		return PlainValue(wrapper.Unwrap())
	}
	return value
}

func withoutLiterals(value pflag.Value) pflag.Value {
	if wrapped, ok := value.(literalValue); ok {
		return wrapped.Value
	}
	return value
}

func acceptLiteralsInTree(cmd *cobra.Command) {
	AcceptLiterals(cmd.Flags())
	AcceptLiterals(cmd.PersistentFlags())
	for _, child := range cmd.Commands() {
		acceptLiteralsInTree(child)
	}
}
