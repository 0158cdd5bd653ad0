package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// FlagNames returns the names of all flags.
func FlagNames(flags *pflag.FlagSet) []string {
	var names []string
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}

// EnvPrefix begins the environment variables of all flags.
const EnvPrefix = "LOCKD_"

// EnvVariable returns the environment variable of a flag: LOCKD_DATA_DIR for data-dir.
func EnvVariable(flag string) string {
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// DidYouMean returns the end of an error message about an unknown name: the known name that it nearly is, or "".
func DidYouMean(unknown, prefix string, known []string) string {
	name := nearestName(unknown, known)
	if name == "" {
		return ""
	}
	return fmt.Sprintf("; the nearest known is %s%s", prefix, name)
}

// In shorter names, that many typos make other words: revoke is no misspelling of remove.
const (
	minLettersForOneTypo  = 3
	minLettersForTwoTypos = 8
)

// nearestName returns the known name that differs only in case, separators, the order of its words, or typos.
// Otherwise it returns the only name that unknown abbreviates, or "".
func nearestName(unknown string, known []string) string {
	words := wordsOf(unknown)
	letters := strings.Join(words, "")
	if len(letters) < minLettersForOneTypo {
		return ""
	}
	maxTypos := 1
	if len(letters) >= minLettersForTwoTypos {
		maxTypos = 2
	}
	slices.Sort(words)
	nearest := ""
	var abbreviated []string
	for _, name := range slices.Sorted(slices.Values(known)) {
		nameWords := wordsOf(name)
		nameLetters := strings.Join(nameWords, "")
		slices.Sort(nameWords)
		if slices.Equal(words, nameWords) {
			return name
		}
		if typos := editDistance(letters, nameLetters); typos <= maxTypos {
			nearest, maxTypos = name, typos-1
		}
		if strings.HasPrefix(nameLetters, letters) || slices.Contains(nameWords, letters) {
			abbreviated = append(abbreviated, name)
		}
	}
	if nearest == "" && len(abbreviated) == 1 {
		return abbreviated[0]
	}
	return nearest
}

func wordsOf(name string) []string {
	return strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return r == '_' || r == '-' })
}

// editDistance returns how many typos turn a into b. A typo adds, drops or replaces a byte, or swaps two neighbours.
func editDistance(a, b string) int {
	d := make([][]int, len(a)+1) // from a[:i] to b[:j]
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			case i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]:
				d[i][j] = 1 + min(d[i-2][j-2], d[i-1][j], d[i][j-1])
			default:
				d[i][j] = 1 + min(d[i-1][j-1], d[i-1][j], d[i][j-1])
			}
		}
	}
	return d[len(a)][len(b)]
}
