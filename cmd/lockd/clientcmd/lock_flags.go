package clientcmd

import (
	"encoding/csv"
	"errors"
	"maps"
	"slices"
	"strings"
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
	return fields
}
