package cli

import (
	"regexp"
	"runtime"
	"strings"
)

var unquotedWord = regexp.MustCompile(`^[\w./:,=@+-]+$`)

// QuoteWord returns a word in the form that the user can paste into a shell, for a command in a message.
func QuoteWord(word string) string {
	switch {
	case unquotedWord.MatchString(word):
		return word
	case runtime.GOOS == "windows":
		return `"` + strings.ReplaceAll(word, `"`, `""`) + `"`
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
