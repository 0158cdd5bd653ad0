package httpapi

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"lockd/api"
	"lockd/httpapi/guard"
)

// An error in a body names the field and shows a correct value. It never quotes the client's own text, which may be a
// secret.

// valueForms has the reason for refusing a value of the wrong type, by the type of its member.
var valueForms = map[reflect.Kind]string{
	reflect.String: "must be a text",
	reflect.Int32:  `must be "exclusive", "shared" or "permit"`, // only lockMode has this kind
	reflect.Int64:  durationForm,
	reflect.Bool:   "must be true or false",
	reflect.Slice:  "must be an array",
	reflect.Map:    "must be a JSON object",
	reflect.Struct: "must be a JSON object",
}

// memberExamples has a correct value for members of requests, by name.
var memberExamples = map[string]string{
	"audience":    `"lockd"`,
	"closed_for":  `"30s"`,
	"exit_status": `0`,
	"grace":       `"1h"`,
	"hold":        `"2h"`,
	"lane":        `"8c1f5e0b7a3d49c6b2e4f0a19d7c3e58"`,
	"lease":       `"ID.PROOF"`,
	"leases":      `["ID.PROOF"]`,
	"lock":        `"nightly"`,
	"lock_delay":  `"30s"`,
	"locks":       `[{"namespace":"jobs","lock":"nightly"}]`,
	"metadata":    `{"build":"42"}`,
	"mode":        `"shared"`,
	"name":        `"ci"`,
	"name_claim":  `"sub"`,
	"namespace":   `"jobs"`,
	"node":        `"n2"`,
	"operations":  `[{"op":"acquire","namespace":"jobs","lock":"nightly"}]`,
	"owner":       `"worker-1"`,
	"pool":        `["pixel-7","pixel-8"]`,
	"reason":      `"the job hangs"`,
	"rules":       `["lock:jobs"]`,
	"token":       `42`,
	"ttl":         `"30s"`,
	"url":         `"https://gitlab.com"`,
	"wait":        `"30s"`,
}

// wrongType returns the reason for refusing a value of a member that should have the given kind.
func wrongType(member string, want reflect.Kind) string {
	form, example := valueForms[want], memberExamples[member]
	switch {
	case form == "":
		return "has the wrong type"
	case want == reflect.Int32 || want == reflect.Int64 || example == "":
		return form
	}
	return form + ", such as " + example
}

// wrongTypeAt is wrongType for a member, or for an item of its array.
func wrongTypeAt(p jsontext.Pointer, want reflect.Kind) string {
	if list := memberExamples[p.Parent().LastToken()]; strings.HasPrefix(list, "[") {
		return valueForms[want] + ", such as " + list[1:len(list)-1]
	}
	return wrongType(p.LastToken(), want)
}

// memberNames returns the names of the members of a request's type.
func memberNames(t reflect.Type) (names []string) {
	if t.Kind() != reflect.Struct {
		return nil
	}
	for _, field := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
			names = append(names, name)
		}
	}
	return names
}

// bodyExample returns a well-formed body for req with one member: the preferred one if possible, else a typical one.
func bodyExample(req any, preferred string) string {
	names := memberNames(reflect.TypeOf(req).Elem())
	typical := []string{preferred, "operations", "locks", "rules", "ttl"}
	for _, name := range append(typical, names...) {
		if example := memberExamples[name]; example != "" && slices.Contains(names, name) {
			return `{"` + name + `":` + example + `}`
		}
	}
	return `{"name":value}`
}

// formPattern matches the first name of a form, as "curl -d ttl=5s" sends it.
var formPattern = regexp.MustCompile(`^(\w+)=`)

// notAnObject returns the error for a body that does not begin like a JSON object.
func notAnObject(body []byte, req any) error {
	if bytes.HasPrefix(body, []byte{0xff, 0xfe}) || bytes.HasPrefix(body, []byte{0xfe, 0xff}) {
		return invalidField("body", "has the byte order mark of UTF-16, but must be JSON in UTF-8, such as "+
			bodyExample(req, ""))
	}
	if form := formPattern.FindSubmatch(body); form != nil {
		return invalidField("body", "is a form, but must be a JSON object, such as "+bodyExample(req, string(form[1])))
	}
	return invalidField("body", "must be a JSON object, such as "+bodyExample(req, ""))
}

// invalidBody turns an error of package json, from decoding req, into one that names the field.
func invalidBody(err error, req any) error {
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		field := fieldPath(syntax.JSONPointer)
		if errors.Is(err, jsontext.ErrDuplicateName) {
			return invalidField(field, "is given more than once")
		}
		return invalidFieldf(field, "is not valid JSON: %v; a valid body is %s",
			syntax.Err, bodyExample(req, syntax.JSONPointer.LastToken()))
	}
	if tooLarge, ok := errors.AsType[*tooLargeError](err); ok {
		return tooLarge // without the decoder's words about Go types
	}
	wrong, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return err
	}
	field := fieldPath(wrong.JSONPointer)
	if invalid, ok := errors.AsType[*api.InvalidError](err); ok {
		return invalidField(field, invalid.Reason)
	}
	if wrong.Err != json.ErrUnknownName {
		return invalidField(field, wrongTypeAt(wrong.JSONPointer, wrong.GoType.Kind()))
	}
	reason := "is not a member of this request"
	// A batch decodes some members only to refuse them.
	if names := memberNames(wrong.GoType); len(names) > 0 && wrong.GoType != reflect.TypeFor[batchRequest]() {
		reason += "; known are " + strings.Join(names, ", ")
	}
	return invalidField(field, reason)
}

// fieldPath formats a JSON pointer as errors show fields: locks[2].permits.
func fieldPath(p jsontext.Pointer) string {
	if p == "" {
		return "body"
	}
	var b strings.Builder
	for token := range p.Tokens() {
		switch _, err := strconv.ParseUint(token, 10, 32); {
		case err == nil && b.Len() > 0:
			b.WriteString("[" + token + "]")
		case b.Len() > 0:
			b.WriteString("." + token)
		default:
			b.WriteString(token)
		}
	}
	return guard.ShortenForError(b.String())
}
