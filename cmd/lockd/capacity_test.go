package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/internal/capacity"
)

func TestTableWarningsAreRare(t *testing.T) {
	warnings, began := tableWarnings{}, time.Now()
	for _, step := range []struct {
		at    time.Duration
		ratio float64
		want  string // "": no line
	}{
		{0, 0.5, ""},
		{time.Second, 0.9, "is nearly full"},
		{2 * time.Second, 0.9, ""},
		{3 * time.Second, 1, "is full"},
		{4 * time.Second, 0.9, ""},
		{5 * time.Second, 1, ""},
		{63 * time.Second, 1, "is full"},
		{5 * time.Minute, 0.9, ""},
		{12 * time.Minute, 0.9, "is nearly full"},
	} {
		var tables []api.TableUsage
		for group := range uint64(50) {
			u := capacity.Usage(capacity.Locks, step.ratio)
			u.Group = group + 1
			tables = append(tables, u)
		}
		var log bytes.Buffer
		warnings.logDue(began.Add(step.at), tables, zerolog.New(&log))
		got := log.String()
		isOneLine := strings.Count(got, "\n") == 1 && strings.Contains(got, "--max-group-bytes")
		if step.want == "" && got != "" || step.want != "" && !(isOneLine && strings.Contains(got, step.want)) {
			t.Errorf("at %v: %q, want %q", step.at, got, step.want)
		}
	}
}
