package load

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// A client uses one connection as long as the server keeps it.
func TestConnectionIsKept(t *testing.T) {
	long := strings.Repeat("x", 9000)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil || string(body) != "{}" {
			t.Errorf("received %q, %v", body, err)
		}
		if r.URL.Path == "/last" {
			w.Header().Set("Connection", "close")
		}
		io.WriteString(w, r.RemoteAddr+" "+long)
	}))
	defer server.Close()
	var c connection
	defer c.close()
	var from []string
	for _, path := range []string{"/", "/last", "/"} {
		_, body, err := c.roundTrip(t.Context(), server.Listener.Addr().String(), http.MethodPost, path, []byte("{}"), time.Minute)
		addr, rest, _ := strings.Cut(string(body), " ")
		if err != nil || rest != long {
			t.Errorf("%s: %d bytes, %v", path, len(body), err)
		}
		from = append(from, addr)
	}
	if from[0] != from[1] || from[1] == from[2] {
		t.Errorf("the connections were %v", from)
	}
}

func TestConnectionThroughAProxy(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		io.WriteString(w, r.URL.Path+" "+password)
	}))
	defer server.Close()
	var c connection
	defer c.close()
	addr := "u:pw@" + server.Listener.Addr().String() + "/lockd"
	_, body, err := c.roundTrip(t.Context(), addr, http.MethodGet, "/v1", nil, time.Minute)
	if err != nil || string(body) != "/lockd/v1 pw" {
		t.Errorf("%q, %v", body, err)
	}
}

func TestConnectionEndsWithItsContext(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close() // accepts a connection and never responds
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		tcp, err := l.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(func() { tcp.Close() })
	}()
	if _, _, err := new(connection).roundTrip(ctx, l.Addr().String(), http.MethodGet, "/", nil, time.Hour); err == nil {
		t.Error("got a response from a silent server")
	}
}
