package httpapi

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// The limits of bodies, in bytes.
const (
	maxBodyBytes     = 64 << 10
	maxLongBodyBytes = 256 << 10 // of batch keepalive and multi-lock
)

// noBody is the body of a request without members.
type noBody struct{}

// withBody returns the handler of requests with a body, which is a T in JSON.
func withBody[T any](limit int, handle func(*requestContext, *http.Request, *T) error) handler {
	return func(rc *requestContext, r *http.Request) error {
		req := new(T)
		if err := rc.decodeBody(r, limit, req); err != nil {
			return err
		}
		if err := rc.admitBySecret(r, req); err != nil {
			return err
		}
		return handle(rc, r, req)
	}
}

// decodeBody reads the body of r into req, which points to a struct. Package json refuses invalid
// JSON, invalid UTF-8, unknown names, names that are given twice and values of a wrong type. The
// types below check the values. A member that is null counts as absent.
func (rc *requestContext) decodeBody(r *http.Request, limit int, req any) error {
	if err := rc.receiveBody(r, limit); err != nil {
		return err
	}
	return decodeRequest(rc.body.Bytes(), req)
}

// receiveBody reads the body of r into rc.body. That can take long, so it then checks the caller's rights again.
func (rc *requestContext) receiveBody(r *http.Request, limit int) error {
	if err := rc.readBody(r, limit); err != nil {
		return err
	}
	return rc.checkCallerAgain(r)
}

func decodeRequest(body jsontext.Value, req any) error {
	switch {
	case body.Kind() == '{':
		return invalidBody(unmarshalBody(body, req, bodyOptions), req)
	case len(body) == 0 || isEmpty(body, "[]") || string(bytes.Trim(body, jsonSpace)) == "null":
		// PHP writes an empty map as [], and Ansible writes a missing body as null. Neither can be a list that came out
		// empty by mistake, because no route accepts a list as its body.
		return nil
	}
	return notAnObject(body, req)
}

// unmarshalBody decodes a JSON object. The reason in a holder's report may be invalid UTF-8, see reportText.
func unmarshalBody(body []byte, req any, options json.Options) error {
	err := json.Unmarshal(body, req, options)
	syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err)
	if _, hasReport := req.(reporter); hasReport && isSyntax && syntax.JSONPointer == "/reason" {
		return json.Unmarshal(body, req, options, jsontext.AllowInvalidUTF8(true))
	}
	return err
}

// bodyOptions apply to all requests, so a member of type bool needs no type of its own to accept quotes.
var bodyOptions = json.JoinOptions(
	json.RejectUnknownMembers(true),
	json.WithUnmarshalers(json.UnmarshalFunc(parseBool)),
)

const jsonSpace = " \t\r\n"

// isEmpty reports whether value is only the given brackets, "[]" or "{}", and white space.
func isEmpty(value []byte, brackets string) bool {
	rest, isOpened := bytes.CutPrefix(bytes.TrimLeft(value, jsonSpace), []byte(brackets[:1]))
	return isOpened && string(bytes.Trim(rest, jsonSpace)) == brackets[1:]
}

// parseBool parses a valid JSON value. Templates put a boolean in quotes, and Jinja writes "True". An empty text is
// refused: it is what a template makes of a variable that is not set.
func parseBool(value []byte, to *bool) error {
	if jsontext.Value(value).Kind() == 'n' {
		return nil
	}
	if jsontext.Value(value).Kind() == '"' {
		value = unquote(value)
	}
	switch string(value) {
	case "true", "True", "TRUE":
		*to = true
	case "false", "False", "FALSE":
		*to = false
	default:
		return invalidField("", valueForms[reflect.Bool])
	}
	return nil
}

// byteOrderMark begins the UTF-8 files that some editors and shells save.
const byteOrderMark = "\ufeff"

// readBody reads the body of r into rc.body, at most limit bytes, and drops leading byte order marks.
func (rc *requestContext) readBody(r *http.Request, limit int) error {
	rc.body.Reset()
	if r.ContentLength == 0 {
		return nil
	}
	// Anybody may have sent this batch. Its releases can be split, unlike those of a multi-lock, which keep their limit.
	if limit == maxBatchBodyBytes && rc.bySecret.isUndecided() {
		limit = maxBodyBytes
	}
	if r.ContentLength > int64(limit) {
		return bodyTooLarge(limit)
	}
	// The buffer grows with the bytes that arrive. Allocating Content-Length bytes at
	// once would let a client reserve memory without sending a body.
	rc.bodyReader = io.LimitedReader{R: r.Body, N: int64(limit) + 1}
	_, err := rc.body.ReadFrom(&rc.bodyReader)
	if rc.body.Len() > limit {
		return bodyTooLarge(limit)
	}
	if err != nil {
		return invalidField("body", "could not be read to its end: "+err.Error())
	}
	// An audited body is read twice. If a mark remained, the handler would see members that the audit log has missed.
	for bytes.HasPrefix(rc.body.Bytes(), []byte(byteOrderMark)) {
		rc.body.Next(len(byteOrderMark))
	}
	return nil
}

func bodyTooLarge(limit int) error {
	return &tooLargeError{"the body must be at most " + strconv.Itoa(limit>>10) + " KiB"}
}

// The texts of requests. They have no control characters.
type (
	plainText     string
	ownerText     string
	reasonText    string
	namespaceText string
	lockText      string
)

func (t *plainText) UnmarshalText(text []byte) error { return decodeText(t, text, maxBodyBytes) }
func (t *ownerText) UnmarshalText(text []byte) error { return decodeText(t, text, maxOwnerBytes) }
func (t *reasonText) UnmarshalText(text []byte) error {
	return decodeText(t, text, maxReasonBytes)
}
func (t *namespaceText) UnmarshalText(text []byte) error {
	*t = namespaceText(text)
	return checkNamespace("", string(text))
}
func (t *lockText) UnmarshalText(text []byte) error {
	*t = lockText(text)
	return checkLockName("", string(text))
}

func decodeText[T ~string](to *T, text []byte, limit int) error {
	*to = T(text)
	return checkText("", string(*to), limit)
}

// The durations of requests, each with its own bounds.
type (
	leaseTTL     time.Duration
	waitTime     time.Duration
	lockDelay    time.Duration
	releaseDelay time.Duration
	minHold      time.Duration
	tokenTTL     time.Duration
	gracePeriod  time.Duration
)

func (t *leaseTTL) UnmarshalText(text []byte) error {
	ttl, err := parseLeaseTTL(string(text))
	*t = leaseTTL(ttl)
	return err
}
func (wait *waitTime) UnmarshalText(text []byte) error {
	return decodeDuration(wait, text, 0, maxWaitTime)
}
func (d *lockDelay) UnmarshalText(text []byte) error { return decodeDuration(d, text, 0, maxLockDelay) }
func (hold *minHold) UnmarshalText(text []byte) error {
	return decodeDuration(hold, text, 0, maxMinHold)
}
func (d *releaseDelay) UnmarshalText(text []byte) error {
	return decodeDuration(d, text, 0, maxReleaseDelay)
}
func (ttl *tokenTTL) UnmarshalText(text []byte) error {
	return decodeDuration(ttl, text, minTokenTTL, maxTokenTTL)
}
func (grace *gracePeriod) UnmarshalText(text []byte) error {
	return decodeDuration(grace, text, 0, maxTokenGrace)
}

func decodeDuration[T ~int64](to *T, text []byte, least, most time.Duration) error {
	d, err := parseDuration("", string(text), least, most)
	*to = T(d)
	return err
}

// number is a whole number from 1 on. 0 stands for one that is not given.
type number uint64

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (n *number) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return decodeNumber(n, d)
}

func (n *number) parse(digits jsontext.Value) error { return parseNumber(n, digits, maxSafeInteger) }

// permitCount is a number of permits, or their limit.
type permitCount number

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (count *permitCount) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return decodeNumber(count, d)
}

func (count *permitCount) parse(digits jsontext.Value) error {
	return parseNumber(count, digits, lease.MaxPermitLimit)
}

// numberParser is a type of number that knows its bounds.
type numberParser interface {
	parse(digits jsontext.Value) error
}

func decodeNumber(to numberParser, d *jsontext.Decoder) error {
	digits, err := d.ReadValue()
	if err != nil || digits.Kind() == 'n' {
		return err
	}
	return to.parse(digits)
}

// parseNumber parses a valid JSON value, which templates put in quotes. There it must be digits, or digits and the ".0"
// that a division leaves in Jinja: "1.000" may mean a thousand. An empty text or a zero never counts as absent, because
// a request without its token does more than one with it.
func parseNumber[T ~uint64](to *T, digits jsontext.Value, most uint64) error {
	if digits.Kind() == '"' {
		digits = bytes.TrimSuffix(unquote(digits), []byte(".0"))
		if bytes.ContainsAny(digits, ".eE") {
			return notWholeNumber("", 1, most)
		}
	}
	parsed, err := parseUint("", string(digits), 1, most)
	*to = T(parsed)
	return err
}

// metadata is a flat object of texts, in order of key.
type metadata []*leasepb.MetadataPair

var errMetadataForm = invalidField("",
	"must be a flat object of texts without control characters, such as "+memberExamples["metadata"])

// errDueTimeSize refuses a due time that the log would ignore, because the job could then silently run again.
var errDueTimeSize = invalidFieldf("", "must have 1 to %d bytes in %s", lockhistory.MaxDueBytes, lockhistory.DueKey)

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (m *metadata) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() == '[' { // PHP writes an empty map as []
		value, err := d.ReadValue()
		if err != nil || isEmpty(value, "[]") {
			return err
		}
		return errMetadataForm
	}
	field := d.StackPointer()
	var texts map[plainText]*plainText
	err := json.UnmarshalDecode(d, &texts)
	if _, isWrong := errors.AsType[*json.SemanticError](err); isWrong {
		return &json.SemanticError{JSONPointer: field, Err: errMetadataForm}
	}
	if due := texts[lockhistory.DueKey]; due != nil && (*due == "" || len(*due) > lockhistory.MaxDueBytes) {
		return &json.SemanticError{JSONPointer: field, Err: errDueTimeSize}
	}
	size := 0
	for key, value := range texts {
		if value != nil {
			size += len(key) + len(*value)
			*m = append(*m, &leasepb.MetadataPair{Key: string(key), Value: string(*value)})
		}
	}
	if size > maxMetadataBytes {
		return &tooLargeError{"metadata must be at most 4 KiB of keys and values"}
	}
	slices.SortFunc(*m, func(a, b *leasepb.MetadataPair) int { return strings.Compare(a.Key, b.Key) })
	return err
}
