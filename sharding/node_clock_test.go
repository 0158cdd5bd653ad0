package sharding

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

func TestLogBlamesOnlyAClockThatStaysWrong(t *testing.T) {
	// Each character is a check: w finds the clock wrong, r finds it right, and ? finds no majority.
	for checks, want := range map[string]struct{ errors, recoveries int }{
		"rwrwwr?ww?wr":           {0, 0},
		"www":                    {1, 0},
		"wwww?www":               {1, 0},
		"wwwrrwww":               {2, 1},
		strings.Repeat("w", 700): {2, 0},
	} {
		var out strings.Builder
		var log clockLog
		for i, check := range checks {
			var offset time.Duration
			if check == 'w' {
				offset = 8 * time.Hour
			}
			log.observe(zerolog.New(&out), time.Duration(i)*clockCheckInterval, offset, check != '?')
		}
		text := out.String()
		if strings.Count(text, "correct its time") != want.errors || strings.Count(text, "again") != want.recoveries {
			t.Errorf("%.20s: want %+v in the log:\n%s", checks, want, text)
		}
	}
}
