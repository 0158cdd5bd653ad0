package listener

import (
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// endlessBacklog is a listener at which another client is always connecting.
type endlessBacklog struct{ net.Listener }

func (endlessBacklog) Accept() (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

func TestBurstDoesNotCloseAConnectionBeforeItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &Listener{Listener: endlessBacklog{}, maxConns: 1, patience: time.Second, refusals: zerolog.Nop()}
		accept := func(want time.Duration) net.Conn {
			t.Helper()
			start := time.Now()
			conn, err := l.Accept()
			if took := time.Since(start); err != nil || took < want || took > want+roomPollInterval {
				t.Fatalf("accepted after %v, want %v: %v", took, want, err)
			}
			return conn
		}
		renewal := accept(0)
		time.AfterFunc(100*time.Millisecond, func() { l.trackConnState(renewal, http.StateActive) })
		time.AfterFunc(200*time.Millisecond, func() { l.trackConnState(renewal, http.StateIdle) })
		accept(200 * time.Millisecond)
		accept(time.Second) // replaces a connection that has stayed silent
	})
}
