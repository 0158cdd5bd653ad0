package boundedlog

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"
)

func TestLogCountsWhatItLeavesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		l := New(zerolog.New(&out), "expiries", 2)
		for _, lines := range []int{5, 2} {
			for i := range lines {
				l.Warn().Int("i", i).Send()
			}
			synctest.Sleep(period)
		}
		const firstTwo = `{"level":"warn","i":0}` + "\n" + `{"level":"warn","i":1}` + "\n"
		const rest = `{"level":"warn","count":3,"message":"left out further expiries of the last minute"}` + "\n"
		if want := firstTwo + rest + firstTwo; out.String() != want {
			t.Errorf("got\n%swant\n%s", &out, want)
		}
	})
}
