// Package literal parses durations and whole numbers as people and their programs write them, for requests, flags and
// configuration alike.
package literal

import (
	"errors"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

var (
	daysPattern   = regexp.MustCompile(`^([+-]?)([0-9.]+)d([0-9.].*)?$`)
	numberPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[0-9]{1,32}(\.[0-9]{1,32})?([eE][+-]?[0-9]{1,2})?$`)
	})

	errDuration = errors.New("write a time with its unit, such as 30s, 10m, 12h or 90d; the largest unit is d")
)

// ParseDuration is time.ParseDuration that also accepts days of 24 hours as the first unit: "90d", "1d12h".
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	parts := daysPattern.FindStringSubmatch(text)
	if parts == nil {
		return 0, errDuration
	}
	const hoursPerDay = 24
	sign, days, rest := parts[1], parts[2], parts[3]
	daysAsHours, err := time.ParseDuration(days + "h")
	if err != nil {
		return 0, errDuration
	}
	remainder, err := time.ParseDuration("0s" + rest)
	if err != nil || daysAsHours > (math.MaxInt64-remainder)/hoursPerDay {
		return 0, errDuration
	}
	d := daysAsHours*hoursPerDay + remainder
	if sign == "-" {
		return -d, nil
	}
	return d, nil
}

// ParseWhole parses a decimal number that is exactly whole and not negative: "5", "5.0" or "1e3". Languages that have
// only floats write the last two. It never rounds, because the number may be a fencing token.
func ParseWhole(text string) (n uint64, ok bool) {
	if !strings.ContainsAny(text, ".eE") {
		n, err := strconv.ParseUint(text, 10, 64)
		return n, err == nil
	}
	float := strings.Clone(text) // otherwise text would escape, and each token in a request would cost an allocation
	if !numberPattern().MatchString(float) {
		return 0, false
	}
	exact, ok := new(big.Rat).SetString(float)
	if !ok || !exact.IsInt() || !exact.Num().IsUint64() {
		return 0, false
	}
	return exact.Num().Uint64(), true
}
