package load

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
)

// leanTransport sends the requests of one client over one connection, on the goroutine of
// that client. It connects again after an error, or for another node. It is an
// http.RoundTripper for one request at a time.
type leanTransport struct {
	tlsConfig     *tls.Config
	conn          net.Conn // nil while not connected
	connectedHost string
	reader        *bufio.Reader
	writer        *bufio.Writer
}

func newLeanTransport(tlsConfig *tls.Config) *leanTransport {
	return &leanTransport{tlsConfig: tlsConfig, reader: bufio.NewReader(nil), writer: bufio.NewWriter(nil)}
}

// RoundTrip implements http.RoundTripper. It returns when it has read the whole response.
func (t *leanTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.conn == nil || t.connectedHost != r.URL.Host {
		if err := t.connect(r); err != nil {
			return nil, err
		}
	}
	resp, err := t.exchange(r)
	if err != nil || resp.Close {
		t.CloseIdleConnections()
	}
	return resp, err
}

func (t *leanTransport) connect(r *http.Request) (err error) {
	t.CloseIdleConnections()
	if r.URL.Scheme == "https" {
		t.conn, err = (&tls.Dialer{Config: t.tlsConfig}).DialContext(r.Context(), "tcp", r.URL.Host)
	} else {
		t.conn, err = (&net.Dialer{}).DialContext(r.Context(), "tcp", r.URL.Host)
	}
	if err != nil {
		return err
	}
	t.connectedHost = r.URL.Host
	t.reader.Reset(t.conn)
	t.writer.Reset(t.conn)
	return nil
}

func (t *leanTransport) exchange(r *http.Request) (*http.Response, error) {
	conn := t.conn
	stop := context.AfterFunc(r.Context(), func() { conn.Close() }) // ends a blocked read or write
	defer stop()
	if err := r.Write(t.writer); err != nil {
		return nil, err
	}
	if err := t.writer.Flush(); err != nil {
		return nil, err
	}
	resp, err := http.ReadResponse(t.reader, r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, err
}

// CloseIdleConnections closes the connection. http.Client calls it.
func (t *leanTransport) CloseIdleConnections() {
	if t.conn != nil {
		t.conn.Close()
		t.conn = nil
	}
}
