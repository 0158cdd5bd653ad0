package client

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/internal/batchstream"
)

// streamNode is a node on pipes that grants every lock, and speaks frames.
type streamNode struct {
	t          *testing.T
	conns      chan net.Conn
	streams    atomic.Int32 // that are open
	dials      atomic.Int32
	keepalives atomic.Int32
	delay      atomic.Int64 // of each batch
	// onDial, if set, returns the error of each new connection.
	onDial func(context.Context) error
	// onUpgrade, if set, handles a request with the header Upgrade first. It reports whether it has responded.
	onUpgrade func(http.ResponseWriter) bool
	// onFrame, if set, is called before the response to a frame. If it returns false, the stream is closed instead.
	onFrame     func(body string) bool
	frameHeader http.Header

	mu      sync.Mutex
	batches []sentBatch
}

type sentBatch struct{ way, path, key, authorization, body string }

func withStreams(t *testing.T, test func(c *Client, n *streamNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &streamNode{t: t, conns: make(chan net.Conn)}
		server := &http.Server{Handler: n}
		var serving sync.WaitGroup
		serving.Go(func() {
			if err := server.Serve(n); !errors.Is(err, http.ErrServerClosed) {
				t.Error(err)
			}
		})
		c, began := New("127.0.0.1:1"), time.Now()
		c.Credentials, c.ClusterID, c.clock = Credentials{}, "", func() time.Duration { return time.Since(began) }
		c.transports.dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
			n.dials.Add(1)
			if n.onDial != nil {
				return nil, n.onDial(ctx)
			}
			near, far := net.Pipe()
			n.conns <- far
			return near, nil
		}
		test(c, n)
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		n.wantStreams(0)
		server.Close()
		serving.Wait()
	})
}

func (n *streamNode) Accept() (net.Conn, error) {
	if conn, ok := <-n.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (n *streamNode) Close() error {
	close(n.conns)
	return nil
}

func (n *streamNode) Addr() net.Addr { return &net.TCPAddr{} }

func (n *streamNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if strings.HasSuffix(r.URL.Path, "/keepalive") {
		n.keepalives.Add(1)
		io.WriteString(w, `{"results":[{"expires_in_ms":30000}]}`)
		return
	}
	if err != nil || r.URL.Path != batchPath && !strings.HasPrefix(r.URL.Path, "/v1/multilock/") {
		http.Error(w, "unexpected", http.StatusBadRequest)
		return
	}
	if r.Header.Get("Upgrade") == "" {
		w.Write(n.apply("request", r, body))
		return
	}
	response := n.apply("upgrade", r, body)
	if n.onUpgrade == nil {
		n.serveStream(w, r, response)
	} else if !n.onUpgrade(w) {
		w.Write(response)
	}
}

func (n *streamNode) serveStream(w http.ResponseWriter, r *http.Request, response []byte) {
	conn, reader, err := http.NewResponseController(w).Hijack()
	if err != nil {
		n.t.Error(err)
		return
	}
	n.streams.Add(1)
	defer n.streams.Add(-1)
	defer conn.Close()
	hasMultilocks := r.URL.Path != batchPath
	frame := []byte("HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: " + batchstream.Protocol + "\r\n\r\n")
	for ; ; frame = nil {
		var body bytes.Buffer
		_, err := conn.Write(batchstream.AppendResponse(frame, http.StatusOK, n.frameHeader, response))
		if err != nil || batchstream.Read(reader, &body, 1<<20) != nil {
			return
		}
		if hasMultilocks {
			path, key, err := batchstream.CutMultilockRequest(&body)
			if err != nil {
				n.t.Error(err)
				return
			}
			r.URL.Path, r.Header["Idempotency-Key"] = path, []string{key}
		}
		response = n.apply("frame", r, body.Bytes())
		if n.onFrame != nil && !n.onFrame(body.String()) {
			return
		}
	}
}

func (n *streamNode) apply(way string, r *http.Request, body []byte) []byte {
	time.Sleep(time.Duration(n.delay.Load()))
	n.mu.Lock()
	defer n.mu.Unlock()
	n.batches = append(n.batches, sentBatch{
		way, r.URL.RequestURI(), r.Header.Get("Idempotency-Key"), r.Header.Get("Authorization"), string(body),
	})
	if r.URL.Path != batchPath {
		return multilockResponse(r.URL.RequestURI())
	}
	var batch api.BatchRequest
	if err := json.Unmarshal(body, &batch); err != nil {
		n.t.Error(err)
	}
	var results []string
	for _, op := range batch.Operations {
		const result = `{"group":%d,"lease":"id.secret","token":1,"expires_in_ms":30000}`
		results = append(results, fmt.Sprintf(result, groupOf(op.Namespace)))
	}
	return []byte(`{"results":[` + strings.Join(results, ",") + `]}`)
}

// takeBatches returns the batches since its last call, and checks how they have arrived.
func (n *streamNode) takeBatches(ways string) []sentBatch {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	var got []string
	batches := n.batches
	for _, batch := range batches {
		got = append(got, batch.way)
	}
	if n.batches = nil; !slices.Equal(got, strings.Fields(ways)) {
		n.t.Fatalf("got %v, want %s", got, ways)
	}
	return batches
}

func (n *streamNode) wantStreams(want int32) {
	n.t.Helper()
	synctest.Wait()
	if got := n.streams.Load(); got != want {
		n.t.Errorf("%d streams are open, want %d", got, want)
	}
}

func (n *streamNode) cycle(c *Client, times int) {
	n.t.Helper()
	for range times {
		cycle(n.t, c, "a/x")
	}
}

// warmUp sends the batches after which a client is busy.
func (n *streamNode) warmUp(c *Client) {
	n.t.Helper()
	n.cycle(c, busyBatches/2)
	n.takeBatches(strings.Repeat("request ", busyBatches))
}

// A proxy may have removed the header from the responses to requests.
func TestLeaderInAFrameIsOnlyAReasonToAsk(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.frameHeader = http.Header{leaderHeader: {"127.0.0.1:2"}, clusterHeader: {"one"}}
		n.warmUp(c)
		n.cycle(c, 3)
		n.takeBatches("upgrade frame request frame frame frame")
		if len(c.nodes.leaders) > 0 {
			t.Errorf("the client has learned the leaders %v", c.nodes.leaders)
		}
	})
}

func TestOnlyABusyClientHasAStream(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		var observed atomic.Int32
		c.ObserveCall = func(call Call) {
			if call.Method == http.MethodPost && call.Path == batchPath && call.Status == http.StatusOK {
				observed.Add(1)
			}
		}
		for range 10 {
			n.cycle(c, 1)
			n.takeBatches("request request")
			time.Sleep(2 * busyInterval)
		}
		n.warmUp(c)
		n.cycle(c, 2)
		n.takeBatches("upgrade frame frame frame")
		if want := int32(20 + busyBatches + 4); observed.Load() != want {
			t.Errorf("%d calls were observed, want %d", observed.Load(), want)
		}
		n.wantStreams(1)
		time.Sleep(streamIdleTimeout)
		n.wantStreams(0)
		n.warmUp(c)
	})
}

func TestBusyClientKeepsItsStreamOverAPause(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.warmUp(c)
		n.cycle(c, 1)
		n.takeBatches("upgrade frame")
		time.Sleep(2 * busyInterval)
		n.cycle(c, 1)
		n.takeBatches("frame frame")

		// Occasional calls do not keep it open.
		for range 2 * streamIdleTimeout / (2 * busyInterval) {
			time.Sleep(2 * busyInterval)
			n.cycle(c, 1)
		}
		n.wantStreams(0)
	})
}

// A fleet that shook hands again would deepen an overload.
func TestSlowNodeGetsNoNewStream(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.delay.Store(int64(slowBatch))
		n.warmUp(c)
		n.cycle(c, 1)
		n.delay.Store(0)
		time.Sleep(slowPause / 2)
		n.cycle(c, 1)
		n.takeBatches("request request request request")
		time.Sleep(slowPause / 2)
		n.cycle(c, 1)
		n.takeBatches("upgrade frame")
	})
}

func TestStreamsCanBeTurnedOff(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		c.HTTPClient = &http.Client{Transport: &http.Transport{DialContext: c.transports.dial}}
		n.warmUp(c)
		n.warmUp(c)
	})
	t.Setenv("LOCKD_NO_STREAMS", "1")
	withStreams(t, func(c *Client, n *streamNode) {
		n.warmUp(c)
		n.warmUp(c)
	})
}

func TestRefusedUpgradeIsRarelyRepeated(t *testing.T) {
	for name, tt := range map[string]struct {
		onUpgrade func(http.ResponseWriter) bool
		ways      string
	}{
		"dropped headers": {func(http.ResponseWriter) bool { return false }, "upgrade request"},
		"proxy refuses": {func(w http.ResponseWriter) bool {
			http.Error(w, "upgrade_failed", http.StatusForbidden)
			return true
		}, "upgrade request request"},
	} {
		t.Run(name, func(t *testing.T) {
			withStreams(t, func(c *Client, n *streamNode) {
				n.onUpgrade = tt.onUpgrade
				for range 2 {
					n.warmUp(c)
					n.cycle(c, 1)
					n.takeBatches(tt.ways)
					n.warmUp(c)
					time.Sleep(streamPause)
				}
			})
		})
	}
}

func TestBatchOnABrokenStreamIsResentAsARequest(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.warmUp(c)
		n.cycle(c, 1)
		n.takeBatches("upgrade frame")
		n.onFrame = func(string) bool { return false }
		request := requestForBatch(&api.BatchRequest{Lane: "lane", Sequence: 1}, "a")
		request.mayStream = true
		if r := c.sendBatchTo(n.t.Context(), c.nodes.named().bases[0], request, nil); r.err != nil || !r.wasResent {
			t.Errorf("got %+v", r)
		}
		if sent := n.takeBatches("frame request"); sent[0].body != sent[1].body {
			t.Errorf("the batch has changed: %v", sent)
		}
		n.warmUp(c)
	})
}

func TestSilentStreamDelaysNoOtherGroupAndNoCancellation(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.warmUp(c)
		cycle(n.t, c, "b/x")
		n.takeBatches("upgrade frame")
		mayEnd := make(chan struct{})
		n.onFrame = func(body string) bool {
			if strings.Contains(body, "stalled") {
				<-mayEnd
			}
			return true
		}
		ctx, cancel := context.WithCancel(n.t.Context())
		began, ended := time.Now(), make(chan error)
		go func() {
			_, err := c.Lock(ctx, Exclusive("b/stalled"))
			ended <- err
		}()
		synctest.Wait()
		n.cycle(c, 1)
		n.takeBatches("frame upgrade frame")
		if took := time.Since(began); took > 0 {
			t.Errorf("another group has waited for %v", took)
		}
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		close(mayEnd)
	})
}

func TestNewAccessTokenGetsANewStream(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	withStreams(t, func(c *Client, n *streamNode) {
		c.Credentials.AccessTokenFile = file
		for _, token := range []string{"old", "new"} {
			if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
				t.Fatal(err)
			}
			c.lastToken.Store(nil)
			if token == "old" {
				n.warmUp(c)
			}
			n.cycle(c, 1)
			if sent := n.takeBatches("upgrade frame"); sent[1].authorization != "Bearer "+token {
				t.Errorf("got %q with the token %s", sent[1].authorization, token)
			}
		}
	})
}

// A node that is swamped with handshakes would otherwise cost a busy client its lock.
func TestKeepaliveOfABusyClientNeedsNoNewConnection(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		for range 3 * idleConnTimeout / busyInterval {
			n.cycle(c, 1)
			time.Sleep(busyInterval)
		}
		n.wantStreams(1)
		before := n.dials.Load()
		l := take(n.t, c, "a/x")
		time.Sleep(DefaultTTL / 2)
		if dials := n.dials.Load() - before; n.keepalives.Load() == 0 || dials > 0 {
			t.Errorf("%d keepalives have opened %d connections", n.keepalives.Load(), dials)
		}
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
	})
}

func TestBusyHolderKeepsItsLockAtANodeThatAcceptsNoConnections(t *testing.T) {
	for name, onDial := range map[string]func(context.Context) error{
		"hangs": func(ctx context.Context) error {
			sleep(ctx, dialTimeout)
			return &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
		},
		"refuses": func(context.Context) error { return &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED} },
	} {
		t.Run(name, func(t *testing.T) {
			withStreams(t, func(c *Client, n *streamNode) {
				l := take(n.t, c, "a/held")
				n.onDial = onDial
				n.delay.Store(int64(17 * time.Millisecond)) // the only connection is in use when the keepalive is due
				ctx, cancel := context.WithTimeout(n.t.Context(), 2*DefaultTTL)
				defer cancel()
				// The calls fail once they must leave their connection to keepalives.
				for other, err := c.TryLock(ctx, Exclusive("a/x")); err == nil && other.Unlock() == nil; {
					other, err = c.TryLock(ctx, Exclusive("a/x"))
				}
				<-ctx.Done()
				if err := context.Cause(l.Context()); err != nil {
					t.Error(err)
				}
				n.onDial = nil
			})
		})
	}
}

func TestFailureAfterABrokenUpgradeLeavesDoubt(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.warmUp(c)
		n.onUpgrade = func(http.ResponseWriter) bool {
			n.onDial = func(context.Context) error {
				return &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
			}
			c.transports.close()
			panic(http.ErrAbortHandler)
		}
		request := requestForBatch(&api.BatchRequest{Lane: "lane", Sequence: 1}, "a")
		request.mayStream = true
		if r := c.sendBatchTo(n.t.Context(), c.nodes.named().bases[0], request, nil); r.err == nil || !r.leavesDoubt() {
			t.Errorf("got %+v", r)
		}
		n.takeBatches("upgrade")
	})
}

type randomTokens struct{}

func (randomTokens) AccessToken() string { return rand.Text() }

func TestTokenThatAlwaysChangesOpensFewStreams(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		c.Credentials.AccessTokenSource = randomTokens{}
		n.warmUp(c)
		n.cycle(c, 3)
		n.takeBatches("upgrade upgrade request request request request")
		n.wantStreams(0)
	})
}
