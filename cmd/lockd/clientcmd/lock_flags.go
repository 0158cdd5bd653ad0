package clientcmd

import (
	"encoding/csv"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/internal/literal"
)

// timeValue is the value of --wait or --max-time: a duration, or a number of seconds as in flock(1).
type timeValue struct {
	time.Duration
	isSet bool
}

func (v *timeValue) Type() string { return "duration" }

func (v *timeValue) String() string {
	if !v.isSet {
		return ""
	}
	return v.Duration.String()
}

func (v *timeValue) Set(text string) (err error) {
	if strings.Trim(text, "0123456789.") == "" {
		text += "s"
	}
	if v.Duration, err = literal.ParseDuration(text); err != nil {
		return errors.New("write a time such as 30s or 10m, or a number of seconds; the largest unit is d")
	}
	v.isSet = true
	return nil
}

// metadataValue is the value of --meta.
type metadataValue map[string]string

func (v *metadataValue) Type() string { return "stringToString" }

func (v *metadataValue) String() string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(*v)) {
		pairs = append(pairs, key+"="+(*v)[key])
	}
	return strings.Join(pairs, ",")
}

func (v *metadataValue) Set(text string) error {
	if !strings.Contains(text, "=") {
		return errors.New("write key=value")
	}
	if *v == nil {
		*v = make(metadataValue)
	}
	for _, pair := range splitPairs(text) {
		key, value, _ := strings.Cut(pair, "=")
		(*v)[key] = value
	}
	return nil
}

// splitPairs returns the pairs in one --meta. A line of CSV in which every field is a pair, such as a=1,b=2, is a
// list. Any other text is one pair, with all its commas and quotes.
func splitPairs(text string) []string {
	isQuoted := strings.HasPrefix(text, `"`)
	if isQuoted && strings.Count(text, "=") == 1 {
		return []string{strings.Trim(text, `"`)}
	}
	lines, err := csv.NewReader(strings.NewReader(text)).ReadAll()
	if err != nil || len(lines) != 1 {
		return []string{text}
	}
	fields := lines[0]
	isNoPair := func(field string) bool { return !strings.Contains(field, "=") }
	if slices.ContainsFunc(fields, isNoPair) || len(fields) == 1 && !isQuoted {
		return []string{text}
	}
	return rejoinLinks(fields)
}

var (
	linkPattern = regexp.MustCompile(`://|\?[\w.-]+=`)
	// pairStart does not match the rest of a link, such as "813&view=open".
	pairStart = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\s*[\pL_][\pL\d_./: -]*=`)
	})
)

// rejoinLinks gives a link back the fields after it that do not begin with a plausible key.
func rejoinLinks(fields []string) (pairs []string) {
	for _, field := range fields {
		if last := len(pairs) - 1; last >= 0 && linkPattern.MatchString(pairs[last]) && !pairStart().MatchString(field) {
			pairs[last] += "," + field
		} else {
			pairs = append(pairs, field)
		}
	}
	return pairs
}

// metadataFlag is --meta. It notes the keys of the links that a comma has ended, which may have been a part of them.
type metadataFlag struct {
	*metadataValue
	linksBeforeCommas *[]string
}

func (f metadataFlag) Set(text string) error {
	pairs := splitPairs(text)
	for _, pair := range pairs[:len(pairs)-1] {
		isQuoted := strings.Contains(text, `"`+pair+`"`)
		if key, value, _ := strings.Cut(pair, "="); linkPattern.MatchString(value) && !isQuoted {
			*f.linksBeforeCommas = append(*f.linksBeforeCommas, key)
		}
	}
	return f.metadataValue.Set(text)
}
