package cli

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/spf13/pflag"
)

// longDashes are what editors, chats and typeset manuals make of "-" and "--": the hyphens and dashes of typography,
// the minus sign, and the small and full-width forms.
const longDashes = "\u2010\u2011\u2012\u2013\u2014\u2015\u2212\ufe58\ufe63\uff0d"

// checkLongDash refuses the first argument before -- that begins with a long dash. It was a flag before it was pasted,
// and would become the name of a lock, while the command ran without that flag.
func checkLongDash(flags *pflag.FlagSet) error {
	args := flags.Args()
	if end := flags.ArgsLenAtDash(); end >= 0 {
		args = args[:end]
	}
	for _, arg := range args {
		first, _ := utf8.DecodeRuneInString(arg)
		if !strings.ContainsRune(longDashes, first) {
			continue
		}
		word, _, _ := strings.Cut(arg, "=") // the value may be a secret
		return fmt.Errorf("%q begins with a long dash (%U), so it is an argument and not a flag; did you mean %s? "+
			"If it is the name of a lock, write the namespace and a slash before it",
			word, first, withHyphens(flags, word))
	}
	return nil
}

// withHyphens returns a word as it was before its hyphens were replaced.
func withHyphens(flags *pflag.FlagSet, word string) string {
	name := strings.TrimLeft(word, longDashes+"-")
	if name != "" && flags.Lookup(name) == nil && flags.ShorthandLookup(name[:1]) != nil {
		return "-" + name
	}
	return "--" + name
}
