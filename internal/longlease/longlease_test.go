package longlease

import (
	"testing"
	"time"

	"lockd/api"
)

func TestFormats(t *testing.T) {
	for d, want := range map[time.Duration][2]string{
		-time.Minute:                   {"-1m0s", "0s"},
		350 * time.Millisecond:         {"350ms", "350ms"},
		time.Second - time.Microsecond: {"999.999ms", "1s"},
		1400 * time.Millisecond:        {"1.4s", "1s"},
		time.Minute - time.Millisecond: {"59.999s", "1m"},
		252 * time.Second:              {"4m12s", "4m12s"},
		time.Hour - time.Millisecond:   {"59m59.999s", "1h"},
		3*time.Hour + 620*time.Second:  {"3h10m20s", "3h10m"},
		day:                            {"24h0m0s", "24h"},
		day + time.Millisecond:         {"1d1ms", "24h"},
		36 * time.Hour:                 {"1d12h0m0s", "36h"},
		3*day - time.Second:            {"2d23h59m59s", "3d"},
		13*day + 4*time.Hour:           {"13d4h0m0s", "13d4h"},
		14*day - time.Second:           {"13d23h59m59s", "14d"},
		90 * day:                       {"90d", "90d"},
	} {
		if got := [2]string{FormatTTL(d), FormatSpan(d)}; got != want {
			t.Errorf("%v: %q, want %q", d, got, want)
		}
	}
}

func TestHeldBy(t *testing.T) {
	now := time.Date(2030, 1, 1, 9, 0, 0, 0, time.UTC)
	holder := func(owner string, ttl, left time.Duration) api.Holder {
		return api.Holder{Owner: owner, TTLMillis: ttl.Milliseconds(), ExpiresInMillis: left.Milliseconds()}
	}
	job := holder("job", day, day)
	for want, holders := range map[string][]api.Holder{
		`held by "job"`: {job},
		`held by "ann" with a long lease whose end is unknown`: {job, holder("ann", 2*day, 0)},
		`held by "bob" with a long lease until 2030-01-03 09:00:00 UTC (in 48h)`: {
			job, holder("ann", 9*day, time.Hour), holder("bob", 3*day, 2*day),
		},
	} {
		if got := HeldBy(now, holders); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
