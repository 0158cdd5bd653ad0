package listener

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// pipeBacklog is a listener for tests in virtual time. Its connections have no buffers.
type pipeBacklog chan net.Conn

func (b pipeBacklog) Accept() (net.Conn, error) {
	if conn, ok := <-b; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (b pipeBacklog) Close() error   { close(b); return nil }
func (b pipeBacklog) Addr() net.Addr { return &net.TCPAddr{} }

// serveOnPipes serves a listener with room for maxConns. The path of a request says how long its handler takes.
func serveOnPipes(t *testing.T, maxConns int) (send func(request string) net.Conn) {
	backlog := make(pipeBacklog)
	l := &Listener{Listener: backlog, maxConns: maxConns, patience: 100 * time.Millisecond, refusals: zerolog.Nop()}
	server := &http.Server{ReadTimeout: time.Hour, ConnState: l.trackConnState}
	server.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if work, err := time.ParseDuration(r.URL.Path[1:]); err == nil {
			io.Copy(io.Discard, r.Body)
			select {
			case <-time.After(work):
			case <-r.Context().Done():
			}
		}
	})
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return func(request string) net.Conn {
		client, accepted := net.Pipe()
		backlog <- accepted
		go io.WriteString(client, request)
		synctest.Wait()
		return client
	}
}

func postRequest(path, body string) string {
	return "POST " + path + " HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n" + body
}

func getsResponse(conn net.Conn) bool {
	_, err := http.ReadResponse(bufio.NewReader(conn), nil)
	return err == nil
}

var wholeBody = strings.Repeat("x", 100)

func TestSlowClientsYieldTheirConnections(t *testing.T) {
	for name, tt := range map[string]struct {
		request  string
		trickles bool
	}{
		"silence":               {"", false},
		"half a header":         {"POST /0s HTTP/1.1\r\nHost: ", true},
		"no body":               {postRequest("/0s", ""), false},
		"slow body":             {postRequest("/0s", ""), true},
		"body that none reads":  {postRequest("/refused", ""), false},
		"response is not taken": {postRequest("/0s", wholeBody), false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				send := serveOnPipes(t, 2)
				waiter := send(postRequest("/1m", ""))
				io.WriteString(waiter, wholeBody)
				slow := send(tt.request)
				go func() {
					for tt.trickles {
						select {
						case <-time.After(90 * time.Millisecond):
							io.WriteString(slow, "x")
						case <-t.Context().Done():
							return
						}
					}
				}()
				if !getsResponse(send(postRequest("/0s", wholeBody))) {
					t.Error("a renewal was refused")
				}
				if !getsResponse(waiter) {
					t.Error("a waiting request was cut off")
				}
			})
		})
	}
}

// A crowd of Consul's clients keeps every connection busy with short queries. The holder's read must not fail.
func TestNewConnectionOutwaitsShortRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		send := serveOnPipes(t, 1)
		busy := send(postRequest("/2s", wholeBody))
		time.Sleep(time.Second)
		holder := send(postRequest("/1h", wholeBody))
		if !getsResponse(busy) {
			t.Error("a request was cut off")
		}
		time.Sleep(time.Second)
		if getsResponse(send(postRequest("/0s", wholeBody))) {
			t.Error("more connections than the limit")
		}
		if !getsResponse(holder) {
			t.Error("the holder was refused")
		}
	})
}
