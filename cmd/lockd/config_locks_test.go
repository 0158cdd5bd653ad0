package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"lockd/api"
)

func TestMetricsLocksFromEverySource(t *testing.T) {
	want := []api.LockName{
		{Namespace: "default", Lock: "bare"}, {Namespace: "jobs", Lock: "a,b/c"}, {Namespace: "jobs", Lock: `"c:\d\`},
	}
	const text = ` bare , jobs/a\,b/c,,jobs/"c:\d\\,default/bare`
	file := func(value string) []string { return []string{"--config", writeFile(t, "metrics-locks:"+value)} }
	for name, tt := range map[string]struct{ args, environ []string }{
		"flag":          {args: []string{"--metrics-locks", text}, environ: []string{"LOCKD_METRICS_LOCKS=x"}},
		"repeated flag": {args: []string{"--metrics-locks", "bare", "--metrics-locks", text}},
		"variable":      {environ: []string{"LOCKD_METRICS_LOCKS=bare\r\n" + text}},
		"YAML text":     {args: file(text)},
		"YAML list":     {args: file("\n- bare\n- jobs/a,b/c\n- jobs/\"c:\\d\\\n- bare")},
	} {
		c, err := loadConfig(tt.args, tt.environ)
		if got, _ := c.MetricsLocks.parse(); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

func TestMetricsLocksAreChecked(t *testing.T) {
	var full string
	for i := range maxMetricsLocks {
		full += fmt.Sprintf("l%d,default/l%d,", i, i)
	}
	if _, err := loadConfig([]string{"--metrics-locks", full}, nil); err != nil {
		t.Error(err)
	}
	for text, want := range map[string]string{
		full + "more": "101 locks are too many", "jobs/": "write namespace/lock", "jobs /a": "a namespace is",
		"a\tb": "control characters", "a\xff": "UTF-8", strings.Repeat("a", 513): "at most 512 bytes",
	} {
		_, err := loadConfig(nil, []string{"LOCKD_METRICS_LOCKS=" + text})
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "LOCKD_METRICS_LOCKS") {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestMetricsLocksWarnOfAPattern(t *testing.T) {
	for locks, want := range map[string]int{"jobs/a": 0, "jobs/a,jobs/*": 1, "*,jobs/a*b": 2} {
		c, err := loadConfig([]string{"--metrics-locks", locks}, nil)
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		c.logIgnoredVariables(zerolog.New(&log))
		if strings.Count(log.String(), "not as a pattern") != want {
			t.Errorf("%s: want %d warnings, got %s", locks, want, &log)
		}
	}
}
