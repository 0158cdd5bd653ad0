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
func (rc *requestContext) beginRequest(s *Server, w http.ResponseWriter, r *http.Request) {
	rc.body.Reset()
	rc.caller.Reset()
	*rc = requestContext{
		ResponseWriter: w, server: s, startedAt: time.Now(), requestID: requestIDFor(r),
		clientContext: r.Context(), clientAddress: r.RemoteAddr, uncounted: 1,
		caller: rc.caller, body: rc.body, response: rc.response, scratch: rc.scratch, // only for their memory
	}
	h := w.Header()
	h["Cache-Control"] = noStoreDirective
	h["X-Request-Id"] = []string{rc.requestID}
}

// maxKeptBufferBytes is the maximum size of a buffer that is kept for the next request.
const maxKeptBufferBytes = 64 << 10

// endRequest reports the response to the metrics and drops the references to the request.
func (rc *requestContext) endRequest() {
	rc.reportToMetrics()
	rc.ResponseWriter, rc.clientContext, rc.bodyReader.R = nil, nil, nil
	rc.bySecret.verdicts = nil
	if rc.body.Cap() > maxKeptBufferBytes {
		rc.body = bytes.Buffer{}
	}
	if cap(rc.response.buffer) > maxKeptBufferBytes {
		rc.response.buffer = nil
	}
	if cap(rc.scratch) > maxKeptBufferBytes {
		rc.scratch = nil
	}
}

// statusClientClosedRequest is the status in metrics if the client disconnected before
// the response. nginx uses the same number.
const statusClientClosedRequest = 499

// reportToMetrics reports the request to the metrics, once.
func (rc *requestContext) reportToMetrics() {
	if rc.matchedRoute == nil {
		return
	}
	status := rc.statusCode
	if rc.clientGone {
		status = statusClientClosedRequest
	}
	var took time.Duration
	if !rc.hasWaited {
		took = time.Since(rc.startedAt)
	}
	rc.matchedRoute.observer(status, took)
	rc.matchedRoute = nil
}

// beginResponse names the cluster. A node that has just started may learn it during the request.
func (rc *requestContext) beginResponse(status int) {
	rc.statusCode = status
	if cluster := rc.server.clusterHeaderValue(); cluster != nil {
		rc.Header()[clusterHeader] = cluster
	}
}

func (rc *requestContext) WriteHeader(status int) {
	if rc.statusCode == 0 {
		rc.beginResponse(status)
	}
	rc.ResponseWriter.WriteHeader(status)
}

func (rc *requestContext) Write(b []byte) (int, error) {
	if rc.statusCode == 0 {
		rc.beginResponse(http.StatusOK)
	}
	return rc.ResponseWriter.Write(b)
}

var _ interface{ Unwrap() http.ResponseWriter } = (*requestContext)(nil) // for http.ResponseController

func (rc *requestContext) Unwrap() http.ResponseWriter { return rc.ResponseWriter }

// replyBuffered writes rc.response as the complete response. A nil error does not mean
// that the client has received it: the response may still be in a buffer.
func (rc *requestContext) replyBuffered(status int) error {
	if bytes.HasSuffix(rc.response.buffer, []byte("}")) {
		rc.response.buffer = append(rc.response.buffer, '\n') // so that a terminal prompt begins on a new line
	}
	h := rc.Header()
	if _, ok := h["Content-Type"]; !ok {
		h["Content-Type"] = jsonContentType
	}
	if rc.namespace != "" {
		if leader := rc.server.service.LeaderElsewhere(rc.namespace); leader != "" {
			h["Lockd-Leader"] = []string{leader}
		}
	}
	// For small responses, net/http sets Content-Length itself, at a lower cost.
	if len(rc.response.buffer) > 1024 {
		h["Content-Length"] = []string{strconv.Itoa(len(rc.response.buffer))}
	}
	rc.WriteHeader(status)
	_, err := rc.Write(rc.response.buffer)
	return err
}

// replyDocument ends the object of beginDocument in rc.response, and sends it.
func (rc *requestContext) replyDocument(status int) error {
	rc.response.endObject()
	return rc.replyBuffered(status)
}

func (rc *requestContext) replyJSON(status int, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}
	rc.response.buffer = append(rc.response.buffer[:0], encoded...)
	return rc.replyBuffered(status)
}

// reply answers with a value, unless it came with an error.
func (rc *requestContext) reply(value any, err error) error {
	if err != nil {
		return err
	}
	return rc.replyJSON(http.StatusOK, value)
}

// flushResponse passes the response to the kernel. Write only fills a buffer, so only the
// error of flushResponse tells that the response could not be sent.
func (rc *requestContext) flushResponse() error {
	return http.NewResponseController(rc.ResponseWriter).Flush()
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
