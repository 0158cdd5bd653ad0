package httpapi

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/literal"
	"lockd/lease"
)

// The maximum lengths of texts, in bytes of UTF-8. Packages lease and api define those of names.
const (
	maxOwnerBytes    = 256
	maxReasonBytes   = 1024
	maxMetadataBytes = 4 << 10 // all keys and values of one metadata object
)

// checkNamespace accepts [A-Za-z0-9][A-Za-z0-9._-]{0,127}.
func checkNamespace(field, name string) error {
	if !api.IsName(name, lease.MaxNamespaceBytes) {
		return invalidField(field, "must begin with a letter or digit and be 1 to 128 of A-Z, a-z, 0-9, '.', '_' and '-'")
	}
	return nil
}

var errInvalidNodeName = invalidField("node", "must begin with a letter or digit and be 1 to 63 of A-Z, a-z, 0-9, '.', '_' and '-'")

// checkNodeName accepts [A-Za-z0-9][A-Za-z0-9._-]{0,62}.
func checkNodeName(name string) error {
	if !api.IsName(name, api.MaxNodeNameBytes) {
		return errInvalidNodeName
	}
	return nil
}

// checkLockName accepts 1 to 512 bytes of UTF-8 without control characters. It refuses
// "." and "..", because clients and proxies resolve them in paths.
func checkLockName(field, name string) error {
	if len(name) < 1 || len(name) > lease.MaxLockNameBytes {
		return invalidField(field, "must be 1 to 512 bytes long")
	}
	if name == "." || name == ".." {
		return invalidField(field, "must be neither '.' nor '..'")
	}
	return checkText(field, name, lease.MaxLockNameBytes)
}

// checkText accepts at most limit bytes of UTF-8 without control characters.
func checkText(field, text string, limit int) error {
	if len(text) > limit {
		return invalidFieldf(field, "must be at most %d bytes long", limit)
	}
	if !utf8.ValidString(text) {
		return invalidField(field, "must be UTF-8")
	}
	if strings.ContainsFunc(text, unicode.IsControl) {
		return invalidField(field, "must not have control characters")
	}
	return nil
}

const (
	defaultTTL   = leaseTTL(30 * time.Second)
	minLeaseTTL  = time.Second
	maxWaitTime  = 10 * time.Minute
	maxLockDelay = time.Minute // of a lease, for when it expires
	// maxReleaseDelay is the maximum lock-delay that a request for a release can ask for.
	maxReleaseDelay = 24 * time.Hour
	maxMinHold      = api.MaxOrdinaryTTL // the grant promises the hold, and no promise is longer (R26)
)

const durationForm = `must be a duration with its unit, such as "30s" or "1500ms"`

func parseDuration(field, text string, least, most time.Duration) (time.Duration, error) {
	d, err := literal.ParseDuration(text)
	if err != nil {
		return 0, invalidField(field, durationForm)
	}
	if d < least || d > most {
		return 0, invalidFieldf(field, "must be from %v to %v", least, most)
	}
	return d, nil
}

// parseLeaseTTL accepts the TTL of a long lease only with the unit d. That keeps out milliseconds that were taken for
// seconds, and clients that would work for the whole TTL because they know no long leases (R26).
func parseLeaseTTL(text string) (time.Duration, error) {
	ttl, err := literal.ParseDuration(text)
	if err != nil {
		return 0, invalidField("", durationForm)
	}
	longest := api.MaxOrdinaryTTL
	if strings.Contains(text, "d") {
		longest = api.MaxLongTTL
	}
	if ttl < minLeaseTTL || ttl > longest {
		return 0, invalidFieldf("", `must be from %v to %v, or for a long lease up to %dd with the unit d, as in "14d"`,
			minLeaseTTL, api.MaxOrdinaryTTL, api.MaxLongTTL/(24*time.Hour))
	}
	return ttl, nil
}

// roundUpToMillis converts d to milliseconds. It rounds up, so that no TTL or wait is
// shorter than the client asked for.
func roundUpToMillis[D ~int64](d D) int64 {
	return int64((time.Duration(d) + time.Millisecond - 1) / time.Millisecond)
}

func invalidField(field, reason string) error { return &api.InvalidError{Field: field, Reason: reason} }

func invalidFieldf(field, format string, args ...any) error {
	return invalidField(field, fmt.Sprintf(format, args...))
}

type tooLargeError struct{ reason string }

func (e *tooLargeError) Error() string { return e.reason }

var errMalformedQuery = invalidField("query", "is not percent-encoded as a query")

// checkQuery refuses parameters that are unknown to the route or given twice. They would
// otherwise be ignored silently.
func (rt *route) checkQuery(r *http.Request) error {
	given, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return errMalformedQuery
	}
	for name, values := range given {
		if !slices.Contains(rt.knownParams, name) {
			return invalidField(guard.ShortenForError(name), "is not a query parameter of this route")
		}
		if len(values) > 1 {
			return invalidField(name, "is given more than once")
		}
	}
	return nil
}

// queryReader reads query parameters. err tells of the first one that is wrong.
type queryReader struct {
	url.Values
	err error
}

func queryOf(r *http.Request) *queryReader { return &queryReader{Values: r.URL.Query()} }

func (q *queryReader) note(err error) { q.err = cmp.Or(q.err, err) }

// text returns "" if the parameter is absent.
func (q *queryReader) text(name string) string {
	q.note(checkText(name, q.Get(name), lease.MaxLockNameBytes))
	return q.Get(name)
}

// isTrue returns false if the parameter is absent, and refuses "false": a client could
// expect force=false to do the opposite of force.
func (q *queryReader) isTrue(name string) bool {
	if q.Has(name) && q.Get(name) != "true" {
		q.note(invalidField(name, "must be true, or absent"))
	}
	return q.Has(name)
}

// number returns the value of absent if the parameter is absent.
func (q *queryReader) number(name string, least, most, absent uint64) uint64 {
	if !q.Has(name) {
		return absent
	}
	n, err := parseUint(name, q.Get(name), least, most)
	q.note(err)
	return n
}

const defaultPageLimit = 100

func (q *queryReader) pageLimit() int {
	return int(q.number("limit", 1, api.MaxPageItems, defaultPageLimit))
}

// maxSafeInteger is the greatest integer that JavaScript and other readers of JSON parse
// exactly.
const maxSafeInteger = 1<<53 - 1

// parseUint parses a whole number and checks its bounds.
func parseUint(field, digits string, least, most uint64) (uint64, error) {
	n, ok := literal.ParseWhole(digits)
	if !ok || n < least || n > most {
		return 0, notWholeNumber(field, least, most)
	}
	return n, nil
}

func notWholeNumber(field string, least, most uint64) error {
	return invalidFieldf(field, "must be a whole number from %d to %d", least, most)
}
