package clientcmd

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

func TestReadQuestions(t *testing.T) {
	for _, tt := range []struct {
		input     string
		questions int
		want      error
	}{
		{"lockd:release\n", 0, errReleaseRequested},
		{"\n\r\nlockd:release\r\n", 2, errReleaseRequested},
		{"\nlockd:release\nlater\n", 1, errReleaseRequested},
		{"release\nlockd:released\n lockd:release\nLOCKD:RELEASE\n", 4, errInputEnded},
		{"\ufefflockd:release\r\n", 0, errReleaseRequested},
		{"\ufeff\r\nlockd:release\r\n", 1, errReleaseRequested},
		{"lockd:release", 0, errInputEnded},
		{strings.Repeat("x", 4096) + "lockd:release\n", 1, errInputEnded},
		{strings.Repeat("x", 10_000) + "\nlockd:release\n", 1, errReleaseRequested},
	} {
		for _, in := range []io.Reader{strings.NewReader(tt.input), iotest.OneByteReader(strings.NewReader(tt.input))} {
			questions := 0
			if err := readQuestions(in, func() { questions++ }); !errors.Is(err, tt.want) || questions != tt.questions {
				t.Errorf("%.40q has %d questions and then %v, want %d and %v",
					tt.input, questions, err, tt.questions, tt.want)
			}
		}
	}
}

func TestHoldDialogue(t *testing.T) {
	const (
		s     = time.Second
		ttl   = 30 * s
		never = 24 * time.Hour
	)
	died := endByExit{errInputEnded}
	for _, tt := range []struct {
		name             string
		promise          time.Duration // of each response
		questions        []time.Duration
		exit, inputEnd   time.Duration
		lastLine         string
		want             error
		wantReleaseAfter time.Duration
	}{
		{"release", 29 * s, nil, never, 5 * s, "lockd:release\n", errReleaseRequested, 5 * s},
		{"closed input", 29 * s, nil, never, 5 * s, "", errInputEnded, 5 * s},
		{"silent program", 29 * s, nil, never, time.Hour, "", errInputEnded, time.Hour},
		{"death after the first line", 29 * s, nil, 5 * s, 5 * s, "", died, 29 * s},
		{"death in a step", 29 * s, []time.Duration{10 * s}, 11 * s, 11 * s, "", died, 39 * s},
		{"death just after the input's end", 29 * s, nil, 5*s + s/20, 5 * s, "", died, 29 * s},
		{"death after the promise", 29 * s, nil, 60 * s, 60 * s, "", died, 60 * s},
		{"slow death after the promise", 29 * s, nil, 60*s + s/20, 60 * s, "", died, 60 * s},
		{"death with a question in the pipe", 29 * s, []time.Duration{5 * s}, 5 * s, 5 * s, "", died, 34 * s},
		{"death before that of a worker", 29 * s, nil, 5 * s, 9 * s, "", died, 29 * s},
		{"exit with a release", 29 * s, nil, 5 * s, 5 * s, "lockd:release\n", errReleaseRequested, 5 * s},
		{"daemon with one step", 29 * s, []time.Duration{5 * s}, 5 * s, 6 * s, "", errInputEnded, 34 * s},
		{"daemon with quick steps", 29 * s, []time.Duration{5 * s, 5 * s}, 5 * s, 5 * s, "", errInputEnded, 34 * s},
		{"death beside a worker", 29 * s, nil, 5 * s, never, "", errAbandoned, 5*s + ttl},
		{"promise beyond the TTL", time.Hour, nil, 5 * s, never, "", errAbandoned, time.Hour},
		{"daemon that starts late", 29 * s, []time.Duration{89 * s}, 60 * s, 90 * s, "lockd:release\n",
			errReleaseRequested, 90 * s},
		{"daemon with short promises", s, []time.Duration{30 * s, 60 * s, 90 * s}, s, never, "", errAbandoned, 120 * s},
		{"death of a daemon", 29 * s, []time.Duration{20 * s}, s, 21 * s, "", errInputEnded, 49 * s},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				in, program := io.Pipe()
				written := make(chan struct{})
				go func() {
					defer close(written)
					defer program.Close()
					write := func(at time.Duration, line string) {
						time.Sleep(at - time.Since(start))
						if _, err := io.WriteString(program, line); err != nil {
							t.Error(err)
						}
					}
					for _, at := range tt.questions {
						write(at, "\n")
					}
					write(tt.inputEnd, tt.lastLine)
				}()
				d := &holdDialogue{
					ttl:       ttl,
					hasExited: func() bool { return time.Since(start) >= tt.exit },
					respond:   func() time.Duration { return tt.promise },
				}
				d.promise()
				err := d.run(in)
				late := time.Since(start) - tt.wantReleaseAfter
				if !errors.Is(err, tt.want) || late < 0 || late > s/2 {
					t.Errorf("%v after %v, want %v after %v", err, time.Since(start), tt.want, tt.wantReleaseAfter)
				}
				wantFailure := errors.Is(tt.want, died) || errors.Is(tt.want, errAbandoned)
				if got := new(holder).outcomeOf(err); (got != nil) != wantFailure || wantFailure && got.Status != 255 {
					t.Errorf("the outcome is %+v; want a failure: %t", got, wantFailure)
				}
				<-written
			})
		})
	}
}
