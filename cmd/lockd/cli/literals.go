package cli

import (
	"errors"
	"regexp"
	"strconv"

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
	number, err := plainDecimal(text)
	if err != nil {
		return err
	}
	return v.Value.Set(number)
}

// decimalPattern captures the sign of an integer, and its digits without leading zeros.
var decimalPattern = regexp.MustCompile(`^([+-]?)[0_]*([0-9][0-9_]*)$`)

// plainDecimal returns an integer in a form that pflag reads as decimal. pflag takes the base from a prefix, so the
// "010" of a script that pads its numbers would be 8.
func plainDecimal(text string) (string, error) {
	if n, ok := literal.ParseWhole(text); ok {
		return strconv.FormatUint(n, 10), nil
	}
	if parts := decimalPattern.FindStringSubmatch(text); parts != nil {
		return parts[1] + parts[2], nil
	}
	return "", errors.New("write a whole decimal number, such as 10")
}

// AcceptLiterals makes durations accept days, and makes integers decimal, with an optional fraction of zero. Run does
// that for all commands.
func AcceptLiterals(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		switch f.Value.Type() {
		case "duration", "int", "int8", "int16", "int32", "int64", "uint", "uint8", "uint16", "uint32", "uint64":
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
