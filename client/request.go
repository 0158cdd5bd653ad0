package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"lockd/api"
)

const (
	// changeTimeout is how long one node may take to answer a request of Do. Nodes answer
	// within 5 s.
	changeTimeout    = 8 * time.Second
	maxResponseBytes = 16 << 20
)

// Request is a request of the REST API, for Do and SendTo.
type Request struct {
	Method string // GET if ""
	Path   string // with the query, such as "/v1/cluster/ring?namespace=jobs"
	// Lock, if set, is the lock that the request is about. Path is then relative to the lock, such as "" or
	// "/force-release", and the name is sent in a form that proxies do not change.
	Lock api.LockName
	// IdempotencyKey makes a change safe to repeat: of all requests with the same key,
	// the cluster carries out one.
	IdempotencyKey string
	Header         http.Header // further headers
	// Body is sent as JSON, and a json.RawMessage as it is. Nil sends none.
	Body any

	namespace    string   // whose leader is asked, "" if the request is about several
	renewal      *renewal // nil unless the request is a keepalive
	isForHolder  bool     // it renews or releases, and may take the connection that calls leave
	mayStream    bool     // it is a batch that sendOnStream sends
	opensStream  bool     // its connection is to become a stream
	isAfterFrame bool     // a stream has failed that may have delivered it
}

// Do sends a request for which Client has no method, and decodes the answer; nil ignores
// it. Do asks one node after the other, until one succeeds or refuses, or ctx ends. If it
// can connect to none of them, it gives up at once.
//
// errors.As finds an *Error in the error. If no node has succeeded or refused, its Code is
// api.Unavailable if the request has certainly not been carried out, and else
// api.OutcomeUnknown: then only a request with the same IdempotencyKey is safe. See also ClusterID.
//
// To publish new metadata under a held Lock, send its acquire again, with the held mode, Lock.Lease as the lease, the
// new metadata and a new IdempotencyKey. If the response's token differs from Lock.Token, the lock was taken away and
// this request acquired it again. In that case, or if the outcome stays unknown, stop the work and call Unlock.
func (c *Client) Do(ctx context.Context, r Request, answer any) error {
	var failures []error // the last one of each node
	var nodeErrs nodeFailures
	isReached, mayBeDone, isResolvedAgain := false, false, false
	hadStaleToken := false // such a 401 may have ended a wait just after its grant
	c.awaitFirstNode(ctx)
	known := c.nodes.all()
	for attempts := 1; ; attempts++ {
		_, err := c.send(ctx, &r, changeTimeout, answer)
		if err == nil || !isRetryable(err) || codeOf(err) == api.Internal {
			return err
		}
		if !errors.As(err, new(unsentError)) {
			isReached = true
			isRefused := codeOf(err) == api.Unavailable || codeOf(err) == api.QuotaExceeded || isStaleToken(err)
			mayBeDone = mayBeDone || !isRefused
			hadStaleToken = hadStaleToken || isStaleToken(err)
		}
		nodes := len(known)
		// If ctx has ended this attempt, only the node's previous failure says why the request has not succeeded.
		if ctx.Err() == nil || codeOf(err) != "" {
			failures = failures[max(len(failures)-nodes+1, 0):]
		}
		failures = append(failures, err)
		nodeErrs.add(err)
		if c.areAllForeign(nodeErrs) {
			if mayBeDone || hadStaleToken {
				return newNoAnswerError(failures, true)
			}
			return newWrongClusterError(nodeErrs.explain(err))
		}
		isReached = isReached || isForeign(err) // a load balancer may choose another node next time
		isReached = isReached || errors.As(err, new(handshakeError))
		if !isReached && attempts >= nodes {
			current := c.Nodes(ctx) // a name may have other addresses by now
			if slices.Equal(current, known) || isResolvedAgain {
				return newNoAnswerError(failures, mayBeDone)
			}
			known, attempts, isResolvedAgain = current, 0, true
		}
		sleep(ctx, c.pauseAfter(attempts, err))
		if ctx.Err() != nil && isStaleToken(err) && !mayBeDone {
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), newNoAnswerError(failures, mayBeDone || hadStaleToken))
		}
	}
}

// errNotSendable is the error of a request that no node can get.
var errNotSendable = errors.New("lockd: the request cannot be sent")

// SendTo sends a request once, to the node at addr, and returns the answer as it comes. It
// is for what Do cannot decode, such as the events of a namespace. The caller has to close
// the body. An answer other than success comes together with an *Error, and only then its
// body need not be closed. A response that ClusterID rules out comes closed, with an error that is no *Error.
func (c *Client) SendTo(ctx context.Context, addr string, r Request) (*http.Response, error) {
	if r.Lock == (api.LockName{}) {
		return c.roundTrip(ctx, addr, r.Path, &r)
	}
	if !survivesProxies(r.Lock) {
		return c.roundTrip(ctx, addr, pathWithLockInQuery(r.Lock, r.Path), &r)
	}
	return c.roundTrip(ctx, addr, r.Lock.Path()+r.Path, &r)
}

// roundTrip is SendTo with the final path.
func (c *Client) roundTrip(ctx context.Context, addr, path string, r *Request) (*http.Response, error) {
	raw, isRaw := r.Body.(json.RawMessage)
	if r.Body != nil && !isRaw {
		var err error
		if raw, err = json.Marshal(r.Body); err != nil {
			return nil, fmt.Errorf("%w: %w", errNotSendable, err)
		}
	}
	base, _ := cutIP(addr)
	base = baseURL(base)
	req, err := http.NewRequestWithContext(ctx, r.Method, base+path, bytes.NewReader(raw))
	if _, ok := errors.AsType[*url.Error](err); ok {
		err = errors.New("its address or path is malformed") // the original quotes the password and the lease
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotSendable, err)
	}
	req.URL.User = cmp.Or(req.URL.User, c.nodes.named().users[base])
	maps.Copy(req.Header, r.Header)
	req.Header.Set("Content-Type", "application/json")
	if r.IdempotencyKey != "" {
		req.Header.Set("Idempotency-Key", r.IdempotencyKey)
	}
	cluster, err := c.clusterAt(addr)
	if cluster != "" {
		req.Header.Set(clusterHeader, cluster)
	}
	if err := cmp.Or(err, c.Authorize(req)); err != nil {
		return nil, fmt.Errorf("%w: %w", errNotSendable, err)
	}
	httpClient, err := c.httpClient(ctx, addr, r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotSendable, err)
	}
	var resp *http.Response
	if r.opensStream {
		resp, err = c.doAndOpenStream(addr, r, httpClient, req, raw)
	} else {
		resp, err = httpClient.Do(req)
	}
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // its URL is too long for a message
		if errors.As(err, new(x509.UnknownAuthorityError)) {
			c.transports.expireCAs() // the file may just have been replaced
			err = fmt.Errorf("%w; name the file of the right authority in LOCKD_CACERT, "+
				"or replace ca.pem in LOCKD_CLIENT_DIR", err)
		}
		if errors.As(err, new(x509.HostnameError)) {
			err = fmt.Errorf("%w; use one of these names, or add yours to the node's allowed-hosts", err)
		}
		if isClientCertificateRefused(err) {
			err = fmt.Errorf("the node refuses the client certificate (%w); LOCKD_CLIENT_CERT must name one that "+
				"is valid now and signed by a CA in the node's --client-ca", err)
		}
	}
	if err != nil {
		return nil, err
	}
	resp, err = c.checkResponse(addr, cluster, resp)
	c.nameProxy(addr, req.URL, err)
	return resp, err
}

// checkResponse returns a response as SendTo does. cluster is the result of clusterAt.
func (c *Client) checkResponse(addr, cluster string, resp *http.Response) (*http.Response, error) {
	resp, failure := readFailure(resp)
	if resp == nil {
		return nil, failure
	}
	if err := c.checkCluster(addr, cluster, resp, failure); err != nil {
		resp.Body.Close()
		return resp, err
	}
	c.warnOfSecondCluster(baseURL(addr), resp.Header.Get(clusterHeader))
	if c.ObserveTokenExpiry != nil {
		if expiry, err := time.Parse(time.RFC3339, resp.Header.Get("Lockd-Token-Expires")); err == nil {
			c.ObserveTokenExpiry(expiry)
		}
	}
	return resp, failure
}

// readFailure returns a success as it is, and any other response with its body in memory and an *Error. It returns no
// response if that body cannot be read.
func readFailure(resp *http.Response) (*http.Response, error) {
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	answer, err := readBody(resp)
	if err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(answer))
	return resp, newError(resp.StatusCode, answer)
}

func readBody(resp *http.Response) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	return raw, nil
}

const (
	// callTimeout is how much longer than its wait a request may take before another
	// node is asked. A node looks for a leader for 1.5 s at most.
	callTimeout = 3 * time.Second
	// Pauses between attempts. The first one is short, because a lost request keeps
	// its place in the queue for the time of an election only.
	minRetryPause = 50 * time.Millisecond
	maxRetryPause = 2 * time.Second
)

// send sends a request to the node that is best to ask: see sendTo. If that is a hint and it fails, a
// configured node gets the request. So a request with a namespace must be safe to retry, and must not wait.
func (c *Client) send(
	ctx context.Context, r *Request, timeout time.Duration, answer any,
) (sentAt time.Duration, err error) {
	node := c.nodes.choose(c.clock(), r.namespace, nil)
	if !c.nodes.isNamed(node) {
		sentAt, err = c.sendTo(ctx, node, r, min(timeout, c.paced(hintTimeout)), answer)
		if !errors.As(err, new(hintError)) || ctx.Err() != nil {
			return sentAt, err
		}
		node = c.nodes.choose(c.clock(), "", nil)
	}
	return c.sendTo(ctx, node, r, timeout, answer)
}

// unsentError is a failed connection, or the refusal of another cluster: our cluster has not got the request.
type unsentError struct{ error }

func (e unsentError) Unwrap() error { return e.error }

// handshakeError is the cause of an unsentError if a new connection was closed, or was not ready in time. A node that
// is busy with other handshakes does that, so a retry may succeed.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

// errSilentNode is the error of a node that does not answer within the timeout.
var errSilentNode = errors.New("no answer in time")

// sendTo sends a request to a node and decodes a success into answer. It returns when
// the request was sent, on the client's clock. An answer other than success is an *Error.
func (c *Client) sendTo(
	ctx context.Context, node string, r *Request, timeout time.Duration, answer any,
) (sentAt time.Duration, err error) {
	send := c.sendTraced
	if r.fitsMultilockFrame() && c.allowsStreams() {
		send = c.sendMultilock
	}
	sentAt, _, err = send(ctx, node, r, timeout, answer)
	c.batcher.noteOrdinaryResponse(r, sentAt, err)
	return sentAt, err
}

// sendTraced is sendTo, and also reports whether the HTTP client has sent the request more than once.
func (c *Client) sendTraced(
	ctx context.Context, node string, r *Request, timeout time.Duration, answer any,
) (sentAt time.Duration, wasResent bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// An HTTP client repeats a request by itself if an old connection breaks. So the error
	// alone does not tell whether there was a connection.
	var connections atomic.Int32
	var usedOldConn, hasBegunHandshake atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeStart: func() { hasBegunHandshake.Store(true) },
		GotConn: func(conn httptrace.GotConnInfo) {
			connections.Add(1)
			if conn.Reused {
				usedOldConn.Store(true)
			}
		},
	})
	c.refreshNames(lookupInterval)
	sentAt = c.clock()
	exchange := c.exchange
	// An HTTPClient may use HTTP/2, where an open request would keep a dead connection in use.
	if r.renewal != nil && c.HTTPClient == nil {
		exchange = c.exchangeKeepalive
	}
	status, err := exchange(ctx, node, r, answer)
	// A keepalive may still be sent in the background.
	endedInHandshake := err != nil && status == 0 && hasBegunHandshake.Load() && connections.Load() == 0 &&
		r.renewal == nil
	wasResent = connections.Load() > 1
	mayHaveUpgraded := r.opensStream && connections.Load() > 0 // the error may be that of the request after it
	failed, isNetworkError := errors.AsType[*net.OpError](err)
	foreign, _ := errors.AsType[foreignError](err)
	switch {
	case isNetworkError && failed.Op == "dial" && connections.Load() == 0,
		foreign.isRefusal && !wasResent,
		isCertificateError(err) && !usedOldConn.Load() && !mayHaveUpgraded:
		err = unsentError{err}
	case endedInHandshake && errors.Is(err, context.DeadlineExceeded):
		// This says nothing about the idle connections, so they stay.
		err = unsentError{handshakeError{errSilentNode}}
	case endedInHandshake:
		err = unsentError{handshakeError{err}}
	case errors.Is(err, context.DeadlineExceeded):
		err = errSilentNode
		c.closeIdleConnectionsTo(node)
	}
	if unsent, isUnsent := errors.AsType[unsentError](err); isUnsent && r.isAfterFrame {
		err = unsent.error // or an acquire that gives up would not withdraw the grant of its frame
	}
	return sentAt, wasResent, c.noteOutcome(ctx, node, r, sentAt, status, err)
}

// noteOutcome reports the end of a request to ObserveCall, and a failure to the list of nodes. It returns the error for
// the sender. The status is 0 if no response has come.
func (c *Client) noteOutcome(
	ctx context.Context, node string, r *Request, sentAt time.Duration, status int, err error,
) error {
	if isFinal(err) {
		c.addrFile.noteResponse()
	}
	if err == nil && c.ObserveCall == nil {
		return nil
	}
	now := c.clock()
	isUnusable := status == 0 || isForeign(err)
	if err != nil && !c.nodes.isNamed(node) && !isFinalAtHint(r, err) {
		isUnusable = isUnusable || codeOf(err) == "" || !isRetryable(err)
		err = hintError{err}
	}
	isOvertaken := status == 0 && context.Cause(ctx) == errOvertaken
	if c.ObserveCall != nil && !lacksBatches(r, err) && !isOvertaken {
		base, _ := cutIP(node)
		c.ObserveCall(Call{
			Method: cmp.Or(r.Method, http.MethodGet), Path: r.publicPath(), Addr: base,
			Status: status, Err: err, Duration: now - sentAt,
		})
	}
	if err == nil || !isRetryable(err) {
		return err
	}
	if !errors.Is(ctx.Err(), context.Canceled) {
		c.nodes.noteFailure(now, node, isUnusable)
		c.rereadAddrsAfterFailure(node)
		c.refreshNames(minLookupInterval)
	}
	return &nodeError{node, err}
}

func (r *Request) publicPath() string {
	if r.Lock != (api.LockName{}) {
		return publicPath(r.Lock.Path() + r.Path)
	}
	return publicPath(r.Path)
}

// publicPath returns a path without its query, and without the proof that belongs to the
// secret of a lease: the part after the dot.
func publicPath(path string) string {
	const leases = "/v1/leases/"
	path, _, _ = strings.Cut(path, "?")
	if rest, ok := strings.CutPrefix(path, leases); ok {
		secret, action, hasAction := strings.Cut(rest, "/")
		if path, _, _ = strings.Cut(leases+secret, "."); hasAction {
			path += "/" + action
		}
	}
	return path
}

// exchange sends a request and reads the answer. The status is 0 if none has come.
func (c *Client) exchange(ctx context.Context, node string, r *Request, answer any) (status int, err error) {
	if c.addrErr != nil {
		return 0, fmt.Errorf("%w: %w", errNotSendable, c.addrErr)
	}
	request, cluster := *r, c.nodes.clusterFor(node)
	if cluster != "" {
		request.Header = http.Header{clusterHeader: {cluster}}
		maps.Copy(request.Header, r.Header)
	}
	resp, err := c.SendTo(ctx, node, request)
	return c.readResponse(node, cluster, r, resp, err, answer)
}

// readResponse decodes what SendTo has returned into answer. cluster is the one to which the node must belong, or "".
func (c *Client) readResponse(
	node, cluster string, r *Request, resp *http.Response, err error, answer any,
) (status int, _ error) {
	if resp == nil {
		return 0, err
	}
	defer resp.Body.Close()
	if isForeign(err) {
		return resp.StatusCode, err
	}
	if cluster != "" && resp.Header.Get(clusterHeader) != cluster {
		return resp.StatusCode, errOtherCluster
	}
	c.learnFrom(node, r.namespace, resp.Header)
	if c.hasStaleToken(resp) {
		err = staleTokenError{err}
	}
	if err != nil {
		return resp.StatusCode, err
	}
	raw, err := readBody(resp)
	if err != nil {
		return 0, err
	}
	if err := checkLockName(r.Lock, resp.StatusCode, raw); err != nil {
		return resp.StatusCode, err
	}
	if resp.StatusCode == http.StatusNoContent {
		return resp.StatusCode, nil
	}
	if answer == nil {
		answer = &json.RawMessage{}
	}
	return resp.StatusCode, decodeAnswer(resp.StatusCode, raw, answer)
}

func decodeAnswer(status int, raw []byte, answer any) error {
	if err := json.Unmarshal(raw, answer); err != nil {
		return &Error{api.Problem{Status: status, Detail: fmt.Sprintf("the answer is not that of a lockd node: %v", err)}}
	}
	return nil
}

// pauseAfter returns how long to wait after some failures in a row. The pause is short
// until each node has been asked once. Its random part keeps clients apart that failed
// at the same time.
func (c *Client) pauseAfter(failures int, err error) time.Duration {
	const mostDoublings = 10
	pause := min(minRetryPause<<min(failures/len(c.nodes.all()), mostDoublings), maxRetryPause)
	if e, ok := errors.AsType[*Error](err); ok {
		pause = max(pause, min(time.Duration(e.RetryAfterMillis)*time.Millisecond, maxRetryPause))
	}
	return pause/2 + rand.N(pause/2)
}

// sleep waits for a time, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// sendHedged is send for a request that is safe to retry and does not wait. It takes its turn among such requests, and
// does not depend on one node. answer is set only after a success.
func (c *Client) sendHedged(ctx context.Context, r *Request, answer any) error {
	done, err := c.awaitTurn(ctx, shortRequestLine{namespace: r.namespace})
	if err != nil {
		return fmt.Errorf("the client's other requests have taken all the time: %w", err)
	}
	defer done()
	node := c.nodes.choose(c.clock(), r.namespace, nil)
	if !c.nodes.isNamed(node) {
		sentAt, err := c.send(ctx, r, c.paced(callTimeout), answer) // which gives a hint little time
		c.pace.note(sentAt, c.clock(), err)
		return err
	}
	type response struct {
		body json.RawMessage
		err  error
	}
	got, _ := hedge(ctx, c, node, c.paced(hedgeDelay), func(ctx context.Context, node string) (got response, _ bool) {
		_, got.err = c.sendPaced(ctx, node, r, &got.body)
		return got, isFinal(got.err)
	})
	if got.err != nil || answer == nil || got.body == nil {
		return got.err
	}
	return decodeAnswer(http.StatusOK, got.body, answer)
}

// sendUntilAnswered retries sendHedged until a node succeeds or refuses, or until ctx ends.
func (c *Client) sendUntilAnswered(ctx context.Context, r *Request, answer any) error {
	return c.retry(ctx, func() error { return c.sendHedged(ctx, r, answer) })
}

// retry calls send until a node succeeds or refuses, or until ctx ends.
func (c *Client) retry(ctx context.Context, send func() error) error {
	for failures := 1; ; failures++ {
		err := send()
		if isFinal(err) || ctx.Err() != nil {
			return err
		}
		sleep(ctx, c.pauseAfter(failures, err))
	}
}
