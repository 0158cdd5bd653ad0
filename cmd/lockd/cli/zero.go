package cli

import (
	"slices"

	"github.com/spf13/pflag"
)

// zeroAdvice is the annotation of the flags that RefuseZero has marked.
const zeroAdvice = "zero-advice"

// RefuseZero makes 0 a usage error for a flag of a NewCommand. It is for flags whose 0 would otherwise be taken for
// "not given": a script that computes the value would silently get the default. advice says what to write instead.
func RefuseZero(flags *pflag.FlagSet, name, advice string) {
	flag := flags.Lookup(name)
	if flag.Annotations == nil {
		flag.Annotations = make(map[string][]string)
	}
	flag.Annotations[zeroAdvice] = []string{advice}
}

// checkZeros returns the error for a flag that RefuseZero has marked, and that was set to 0.
func checkZeros(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		if advice := f.Annotations[zeroAdvice]; advice != nil && slices.Contains([]string{"0", "0s"}, f.Value.String()) {
			err = Usagef("--%s cannot be 0: %s", f.Name, advice[0])
		}
	})
	return err
}
