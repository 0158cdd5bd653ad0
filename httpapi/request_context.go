package httpapi

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json/v2"
	"io"
	"net/http"
	"strconv"
	"time"

	"lockd/httpapi/guard"
)

// requestContext is one request with its response, and the http.ResponseWriter of the
// handlers. The server reuses its buffers for later requests.
type requestContext struct {
	http.ResponseWriter
	server       *Server
	startedAt    time.Time
	requestID    string // X-Request-Id
	matchedRoute *route // nil until a route has matched, and after the metrics are reported
	pathVars     pathVars
	waitsFor     waitRequest // set by an acquire
	rateRefusal  error       // see chargeRateOrDefer
	// namespace is the only one that the request is about, if a leader decides the request.
	namespace string
	caller    guard.Caller
	bySecret  secretAdmission
	// clientContext ends when the client closes its side of the connection. Some clients
	// do so right after sending a request and still read the response. So the context of
	// the request does not end then; only a request that waits for a grant is given up.
	clientContext context.Context
	clientAddress string
	auditedResult any  // for the audit log: what the request has made or ended, without secrets
	statusCode    int  // 0 until the header is written
	clientGone    bool // the client disconnected before the response was complete
	hasWaited     bool // for other clients, or it may have, so that its duration is no latency
	isMultilock   bool // a lock_held response lists the holders of every refused lock
	// uncounted is the number of acquires or renewals that share the result of the request: see countRequest.
	uncounted int

	body       bytes.Buffer
	bodyReader io.LimitedReader // a field, so that no request allocates one
	response   jsonWriter
	scratch    []byte // for the input of hashes
}

// Constant header values, shared by all responses. net/http does not change them.
var (
	noStoreDirective   = []string{"no-store"}
	jsonContentType    = []string{"application/json"}
	problemContentType = []string{"application/problem+json"}
)

// beginRequest prepares a pooled value. It lists what survives, so that no field can reach the next caller by mistake.
func (x *requestContext) beginRequest(s *Server, w http.ResponseWriter, r *http.Request) {
	x.body.Reset()
	x.caller.Reset()
	*x = requestContext{
		ResponseWriter: w, server: s, startedAt: time.Now(), requestID: requestIDFor(r),
		clientContext: r.Context(), clientAddress: r.RemoteAddr, uncounted: 1,
		caller: x.caller, body: x.body, response: x.response, scratch: x.scratch, // only for their memory
	}
	h := w.Header()
	h["Cache-Control"] = noStoreDirective
	h["X-Request-Id"] = []string{x.requestID}
}

// maxKeptBufferBytes is the maximum size of a buffer that is kept for the next request.
const maxKeptBufferBytes = 64 << 10

// endRequest reports the response to the metrics and drops the references to the request.
func (x *requestContext) endRequest() {
	x.reportToMetrics()
	x.ResponseWriter, x.clientContext, x.bodyReader.R = nil, nil, nil
	x.bySecret.verdicts = nil
	if x.body.Cap() > maxKeptBufferBytes {
		x.body = bytes.Buffer{}
	}
	if cap(x.response.buffer) > maxKeptBufferBytes {
		x.response.buffer = nil
	}
	if cap(x.scratch) > maxKeptBufferBytes {
		x.scratch = nil
	}
}

// statusClientClosedRequest is the status in metrics if the client disconnected before
// the response. nginx uses the same number.
const statusClientClosedRequest = 499

// reportToMetrics reports the request to the metrics, once.
func (x *requestContext) reportToMetrics() {
	if x.matchedRoute == nil {
		return
	}
	status := x.statusCode
	if x.clientGone {
		status = statusClientClosedRequest
	}
	var took time.Duration
	if !x.hasWaited {
		took = time.Since(x.startedAt)
	}
	x.matchedRoute.observer(status, took)
	x.matchedRoute = nil
}

// beginResponse names the cluster. A node that has just started may learn it during the request.
func (x *requestContext) beginResponse(status int) {
	x.statusCode = status
	if cluster := x.server.clusterHeaderValue(); cluster != nil {
		x.Header()[clusterHeader] = cluster
	}
}

func (x *requestContext) WriteHeader(status int) {
	if x.statusCode == 0 {
		x.beginResponse(status)
	}
	x.ResponseWriter.WriteHeader(status)
}

func (x *requestContext) Write(b []byte) (int, error) {
	if x.statusCode == 0 {
		x.beginResponse(http.StatusOK)
	}
	return x.ResponseWriter.Write(b)
}

var _ interface{ Unwrap() http.ResponseWriter } = (*requestContext)(nil) // for http.ResponseController

func (x *requestContext) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// replyBuffered writes x.response as the complete response. A nil error does not mean
// that the client has received it: the response may still be in a buffer.
func (x *requestContext) replyBuffered(status int) error {
	if bytes.HasSuffix(x.response.buffer, []byte("}")) {
		x.response.buffer = append(x.response.buffer, '\n') // so that a terminal prompt begins on a new line
	}
	h := x.Header()
	if _, ok := h["Content-Type"]; !ok {
		h["Content-Type"] = jsonContentType
	}
	if x.namespace != "" {
		if leader := x.server.service.LeaderElsewhere(x.namespace); leader != "" {
			h["Lockd-Leader"] = []string{leader}
		}
	}
	// For small responses, net/http sets Content-Length itself, at a lower cost.
	if len(x.response.buffer) > 1024 {
		h["Content-Length"] = []string{strconv.Itoa(len(x.response.buffer))}
	}
	x.WriteHeader(status)
	_, err := x.Write(x.response.buffer)
	return err
}

// replyDocument ends the object of beginDocument in x.response, and sends it.
func (x *requestContext) replyDocument(status int) error {
	x.response.endObject()
	return x.replyBuffered(status)
}

func (x *requestContext) replyJSON(status int, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}
	x.response.buffer = append(x.response.buffer[:0], encoded...)
	return x.replyBuffered(status)
}

// reply answers with a value, unless it came with an error.
func (x *requestContext) reply(value any, err error) error {
	if err != nil {
		return err
	}
	return x.replyJSON(http.StatusOK, value)
}

// flushResponse passes the response to the kernel. Write only fills a buffer, so only the
// error of flushResponse tells that the response could not be sent.
func (x *requestContext) flushResponse() error {
	return http.NewResponseController(x.ResponseWriter).Flush()
}

// maxRequestIDBytes is the maximum length of a client's X-Request-Id. A longer one is
// replaced.
const maxRequestIDBytes = 128

// requestIDFor returns the X-Request-Id of r if it is valid, or else a new id.
func requestIDFor(r *http.Request) string {
	if sent := r.Header["X-Request-Id"]; len(sent) == 1 && len(sent[0]) <= maxRequestIDBytes && isPrintable(sent[0]) {
		return sent[0]
	}
	return rand.Text()
}

func isPrintable(s string) bool {
	for i := range len(s) {
		if s[i] < 0x20 || s[i] > 0x7e {
			return false
		}
	}
	return s != ""
}
