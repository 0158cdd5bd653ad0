package clientcmd

import (
	"errors"
	"strings"
	"testing"
)

func TestParseOutcome(t *testing.T) {
	for text, want := range map[string]int{"0": 0, " 3\r\n": 3, "010": 10, "255": 255} {
		if got, err := parseOutcome(text); err != nil || got != (outcome{Status: want}) {
			t.Errorf("%q is %+v, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "ok", "0x0", "0.0", "0 1", "-1", "256", "18446744073709551616"} {
		if got, err := parseOutcome(text); err == nil || got.Status != 255 || got.Reason == "" {
			t.Errorf("%q is %+v, %v; want 255 with a reason, and an error", text, got, err)
		}
	}
}

func TestReleaseLineWithStatus(t *testing.T) {
	for _, tt := range []struct {
		input, status string
		want          error
	}{
		{"lockd:release 0\n", "0", errReleaseRequested},
		{"lockd:release \t 3 \r\n", "3", errReleaseRequested},
		{"lockd:release \r\n", "", errReleaseRequested},
		{"lockd:release failed\n", "failed", errReleaseRequested},
		{"lockd:release=1\n", "=1", errReleaseRequested},
		{"lockd:release 0" + strings.Repeat(" ", 10_000) + "1\n", "0...", errReleaseRequested},
		{"lockd:release 3", "3", errInputEnded},
	} {
		err := readQuestions(strings.NewReader(tt.input), func() { t.Errorf("%.40q is a question", tt.input) })
		if end, _ := errors.AsType[endWithStatus](err); !errors.Is(err, tt.want) || end.status != tt.status {
			t.Errorf("%.40q ends with %v and %q, want %v and %q", tt.input, err, end.status, tt.want, tt.status)
		}
	}
}
