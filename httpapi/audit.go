package httpapi

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/internal/audit"
)

// auditedVerbs are the needs of routes whose requests are in the audit log.
var auditedVerbs = []access.Verb{access.Force, access.Operate, access.Backup, access.Admin}

// auditedMembers are the members of request bodies that the audit log shows. None of them is a
// secret. Others may be: a client can send the secret of a lease to the wrong route.
var auditedMembers = []string{
	"accept_data_loss", "add", "audience", "closed_for", "grace", "lock_delay", "lost", "name", "name_claim", "node",
	"rank", "reason", "renew_by_secret", "replicas", "rules", "token", "ttl", "uses", "weight",
}

// handleAudited calls the handler between two lines of the audit log. If the first one cannot
// be written, it refuses the request before the handler can do anything.
func (rt *route) handleAudited(rc *requestContext, r *http.Request) error {
	request, err := rc.auditedRequest(r)
	if err != nil {
		return err
	}
	e := audit.Entry{
		Caller: rc.caller.Name, TokenID: string(rc.caller.TokenID), Address: r.RemoteAddr, RequestID: rc.requestID,
		Action: rt.action, Target: rt.auditedTarget(rc.pathVars), Request: request, JWTID: rc.caller.JWTID,
	}
	log := rc.server.cfg.AuditLog
	if err := log.Begin(&e); err != nil {
		return &api.UnavailableError{Reason: "nothing was done, because this node cannot record it: " + err.Error(), RetryAfter: time.Second}
	}
	e.Outcome = "interrupted" // if the handler panics
	defer func() { log.End(&e) }()
	rc.auditedResult = nil
	if err = rc.checkCallerAgain(r); err == nil { // the disk may have taken its time
		err = rc.checkOperator(r)
	}
	if err == nil {
		err = rt.checkPathAndHandle(rc, r)
	}
	if e.Outcome = "done"; err != nil && rc.statusCode == 0 { // else the client has not read the answer
		e.Outcome = ProblemCode(err)
	}
	if rc.auditedResult != nil {
		e.Result = marshalForAudit(rc.auditedResult)
	}
	return err
}

// auditedRequest returns the parameters of a request for the audit log, in JSON. The handler
// can still read the body.
func (rc *requestContext) auditedRequest(r *http.Request) ([]byte, error) {
	shown := make(map[string]any)
	for name, values := range r.URL.Query() {
		shown[name] = values[0]
	}
	if rc.matchedRoute.method != http.MethodGet {
		if err := rc.readBody(r, maxBodyBytes); err != nil {
			return nil, err
		}
		body := bytes.Clone(rc.body.Bytes())
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		var members map[string]jsontext.Value
		_ = json.Unmarshal(body, &members) // the handler refuses a body that is no JSON object
		for name, value := range members {
			if slices.Contains(auditedMembers, name) {
				shown[name] = auditedValue(name, value)
			}
		}
	}
	if len(shown) == 0 {
		return nil, nil
	}
	return marshalForAudit(shown), nil
}

// auditedValue returns a number or a boolean as the handler reads it, so that its type in the log does not depend on
// the client's spelling. Other values, and wrong ones, stay as they were sent.
func auditedValue(name string, value jsontext.Value) any {
	switch name {
	case "add", "rank", "replicas", "token", "uses", "weight":
		if n := new(number); n.parse(value) == nil {
			return *n
		}
	case "accept_data_loss", "renew_by_secret":
		if b := new(bool); value.Kind() == '"' && parseBool(value, b) == nil {
			return *b
		}
	}
	return value
}

func marshalForAudit(value any) []byte {
	encoded, err := json.Marshal(value, json.Deterministic(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		panic("an audit line cannot be encoded: " + err.Error()) // cannot happen: the values are strings and valid JSON
	}
	return encoded
}

// auditedTarget returns the names in the path of a request. It cuts off the secret that a
// client may have sent with the id of a lease or a token.
func (rt *route) auditedTarget(vars pathVars) string {
	target := vars[0]
	switch {
	case strings.Contains(rt.path, "{lease}"):
		target = target[:min(len(target), leaseIDLength)]
	case strings.Contains(rt.path, "{token}"):
		target = target[:min(len(target), access.TokenIDLength)]
	}
	if vars[1] != "" {
		target += "/" + vars[1]
	}
	return target
}

// countRefusal records the answer to a caller, who may be unknown, if it has the status 401 or
// 403.
func (s *Server) countRefusal(c *access.Caller, address, requestID string, err error, p *problemMapping) {
	if p.statusCode != http.StatusUnauthorized && p.statusCode != http.StatusForbidden {
		return
	}
	e := audit.Entry{
		Caller: cmp.Or(c.Name, access.Anyone), TokenID: string(cmp.Or(c.TokenID, guard.RefusedTokenID(err))),
		Address: address, RequestID: requestID, Action: "request", Outcome: p.code, Reason: err.Error(),
		JWTID: c.JWTID,
	}
	if s.cfg.AuditLog.HasFile() {
		s.cfg.AuditLog.CountRefusal(e)
		return
	}
	// A job whose token has expired does not run, and may have nowhere to say so.
	s.refusalLog.Warn().EmbedObject(&e).Msg("refused a request's credentials")
}

// loggedRefusals is how many refusals a node without an audit file logs in a minute. Anybody can cause them.
const loggedRefusals = 10
