package cli

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
)

// stuck is a writer that blocks until it is released.
type stuck struct{ released chan struct{} }

func (s stuck) Write(b []byte) (int, error) {
	<-s.released
	return len(b), nil
}

func TestClosingAStuckLogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := stuck{make(chan struct{})}
		w := NewLogWriter(s, nil, nil)
		w.Write([]byte("a line\n"))
		w.Close() // returns, or the test times out
		close(s.released)
		<-w.flushed // the goroutine ends when the write returns
	})
}

func TestClosedLogDropsLines(t *testing.T) {
	var out bytes.Buffer
	dropped := 0
	w := NewLogWriter(&out, func() { dropped++ }, func(io.Writer, int) {})
	w.Write([]byte("before\n"))
	w.Close()
	w.Write([]byte("after\n"))
	if out.String() != "before\n" || dropped != 1 {
		t.Errorf("wrote %q, dropped %d", out.String(), dropped)
	}
}
