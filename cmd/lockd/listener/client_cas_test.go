package listener

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// clientWith returns a client that presents a certificate, whichever CAs the node names, and resumes TLS sessions.
func clientWith(t *testing.T, own tls.Certificate) *http.Client {
	client := &http.Client{Timeout: proc.Patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{
		InsecureSkipVerify:   true,
		ClientSessionCache:   tls.NewLRUClientSessionCache(1),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil },
	}}}
	t.Cleanup(client.CloseIdleConnections)
	return client
}

func tlsConfigOf(client *http.Client) *tls.Config {
	return client.Transport.(*http.Transport).TLSClientConfig
}

var ciCertificate = testca.Request{DNSNames: []string{"ci"}}

// clientCATest is a server whose reloads and checks of connections the test triggers.
type clientCATest struct {
	*certificateTest
	cas *clientCAs
	url string
}

func newClientCATest(t *testing.T) *clientCATest {
	c := newCertificateTest(t)
	cas, err := loadClientCAs(c.paths.ClientCA, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.TLS, server.Config.ConnState = cas.acceptCertificates(c.currentConfig).listenerConfig(), cas.conns.trackConnState
	server.StartTLS()
	t.Cleanup(server.Close)
	return &clientCATest{c, cas, server.URL}
}

func (c *clientCATest) closeInvalidAt(now time.Time) {
	c.cas.conns.closeInvalid(c.cas.current.Load(), now, zerolog.Nop())
}

func (c *clientCATest) connCount() (n int) {
	for range c.cas.conns.conns.Range {
		n++
	}
	return n
}

func TestConnectionEndsWithItsCertificate(t *testing.T) {
	c := newClientCATest(t)
	own := c.authority.Issue(ciCertificate)
	client := clientWith(t, own)
	conn, err := tls.Dial("tcp", strings.TrimPrefix(c.url, "https://"), tlsConfigOf(client))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	proc.Eventually(t, proc.Patience, "a connection is known before its first request", func() bool {
		return c.connCount() == 1
	})
	if c.closeInvalidAt(own.Leaf.NotAfter); c.connCount() != 1 {
		t.Error("the connection was closed while its certificate was valid")
	}
	c.closeInvalidAt(own.Leaf.NotAfter.Add(time.Second))
	if err := conn.SetReadDeadline(time.Now().Add(proc.Patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read after the expiry: %v", err)
	}
}

func TestClosedConnectionsAreForgotten(t *testing.T) {
	c := newClientCATest(t)
	client := clientWith(t, c.authority.Issue(ciCertificate))
	resp, err := client.Get(c.url)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	proc.Eventually(t, proc.Patience, "no connection is left", func() bool {
		client.CloseIdleConnections()
		return c.connCount() == 0
	})
}

func TestChainExpiresWithItsCA(t *testing.T) {
	c := newClientCATest(t)
	leaf := c.authority.Issue(testca.Request{Lifetime: 100 * 365 * 24 * time.Hour}).Leaf
	chain := &clientChain{certificates: []*x509.Certificate{leaf}}
	pool := c.cas.current.Load()
	if err := chain.verify(pool, time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := chain.verify(pool, leaf.NotAfter); err == nil {
		t.Error("a certificate outlives its CA")
	}
}

func TestResumedSessionEndsWithItsCA(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		t.Run(tls.VersionName(version), func(t *testing.T) {
			c := newClientCATest(t)
			config := tlsConfigOf(clientWith(t, c.authority.Issue(ciCertificate)))
			config.MaxVersion = version
			dial := func() (*tls.Conn, error) {
				conn, err := tls.Dial("tcp", strings.TrimPrefix(c.url, "https://"), config)
				if err != nil {
					return nil, err
				}
				t.Cleanup(func() { conn.Close() })
				return conn, sendHead(conn)
			}
			if _, err := dial(); err != nil {
				t.Fatal(err)
			}
			resumed, err := dial()
			if err != nil || !resumed.ConnectionState().DidResume {
				t.Fatalf("the session was not resumed: %v", err)
			}
			c.write(c.cas.path, c.read(testca.New(t).File()))
			if _, err := c.cas.file.Reload(); err != nil {
				t.Fatal(err)
			}
			if _, err := dial(); err == nil {
				t.Error("a session was resumed without its CA")
			}
			c.closeInvalidAt(time.Now())
			if sendHead(resumed) == nil {
				t.Error("a resumed session is still served")
			}
		})
	}
}

// sendHead sends a request and receives its short response.
func sendHead(conn net.Conn) error {
	if _, err := io.WriteString(conn, "HEAD / HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		return err
	}
	_, err := conn.Read(make([]byte, 4096))
	return err
}

func TestClientCAFileWithoutCertificates(t *testing.T) {
	c := newClientCATest(t)
	trusted := c.cas.current.Load()
	reload := func(text string, age time.Duration) error {
		c.write(c.cas.path, text)
		if err := os.Chtimes(c.cas.path, time.Time{}, time.Now().Add(-age)); err != nil {
			t.Fatal(err)
		}
		_, err := c.cas.file.Reload()
		return err
	}
	if err := reload("nothing", time.Hour); err == nil || c.cas.current.Load() != trusted {
		t.Errorf("a broken file replaced the CAs: %v", err)
	}
	c.cas.emptyDelay = time.Hour
	if err := reload("", 0); err == nil || c.cas.current.Load() != trusted {
		t.Errorf("a file that is being rewritten replaced the CAs: %v", err)
	}
	if err := reload("\n", 2*time.Hour); err != nil || !c.cas.current.Load().Equal(x509.NewCertPool()) {
		t.Errorf("the last CA was not removed: %v", err)
	}
}
