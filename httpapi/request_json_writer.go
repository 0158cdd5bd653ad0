package httpapi

import (
	"encoding/json/jsontext"
	"strconv"
	"time"

	"lockd/lease"
)

// jsonWriter builds one JSON object in a buffer. It inserts the commas; the caller closes
// each object and array that it has opened.
type jsonWriter struct{ buffer []byte }

// beginDocument empties the buffer and opens the outermost object. It returns a.
func (a *jsonWriter) beginDocument() *jsonWriter {
	a.buffer = append(a.buffer[:0], '{')
	return a
}

func (a *jsonWriter) writeComma() {
	if last := a.buffer[len(a.buffer)-1]; last != '{' && last != '[' {
		a.buffer = append(a.buffer, ',')
	}
}

// beginMember writes a member's name, which must not need escapes.
func (a *jsonWriter) beginMember(name string) {
	a.writeComma()
	a.buffer = append(a.buffer, '"')
	a.buffer = append(a.buffer, name...)
	a.buffer = append(a.buffer, '"', ':')
}

// beginObject and beginArray open a member's value; beginElement opens an object in an
// array.
func (a *jsonWriter) beginObject(name string) { a.beginMember(name); a.buffer = append(a.buffer, '{') }
func (a *jsonWriter) beginArray(name string)  { a.beginMember(name); a.buffer = append(a.buffer, '[') }
func (a *jsonWriter) beginElement()           { a.writeComma(); a.buffer = append(a.buffer, '{') }

func (a *jsonWriter) endObject() { a.buffer = append(a.buffer, '}') }
func (a *jsonWriter) endArray()  { a.buffer = append(a.buffer, ']') }

func (a *jsonWriter) writeString(name, value string) {
	a.beginMember(name)
	a.appendQuoted(value)
}

func (a *jsonWriter) writeStringElement(value string) {
	a.writeComma()
	a.appendQuoted(value)
}

// appendQuoted appends a JSON string. It replaces invalid UTF-8; strings from requests
// have none, because the decoder refuses it.
func (a *jsonWriter) appendQuoted(value string) { a.buffer, _ = jsontext.AppendQuote(a.buffer, value) }

func (a *jsonWriter) writeInt64(name string, value int64) {
	a.beginMember(name)
	a.buffer = strconv.AppendInt(a.buffer, value, 10)
}

func (a *jsonWriter) writeUint64(name string, value uint64) {
	a.beginMember(name)
	a.buffer = strconv.AppendUint(a.buffer, value, 10)
}

func (a *jsonWriter) writeBool(name string, value bool) {
	a.beginMember(name)
	a.buffer = strconv.AppendBool(a.buffer, value)
}

// writeMillisIfKnown writes a remaining time. It omits the member if the value is -1,
// which means unknown.
func (a *jsonWriter) writeMillisIfKnown(name string, value int64) {
	if value >= 0 {
		a.writeInt64(name, value)
	}
}

// writeLastSign writes the time since the last sign of life of a lease's client, if it is known.
func (a *jsonWriter) writeLastSign(millis *int64) {
	if millis != nil {
		a.writeInt64("heard_ms", *millis)
	}
}

// writeDuration writes milliseconds as a Go duration with one unit, such as "90s" or
// "1500ms".
func (a *jsonWriter) writeDuration(name string, millis int64) {
	a.beginMember(name)
	a.buffer = append(a.buffer, '"')
	if millis%1000 == 0 {
		a.buffer = append(strconv.AppendInt(a.buffer, millis/1000, 10), 's')
	} else {
		a.buffer = append(strconv.AppendInt(a.buffer, millis, 10), 'm', 's')
	}
	a.buffer = append(a.buffer, '"')
}

func (a *jsonWriter) writeTimestamp(name string, unixMillis int64) {
	a.beginMember(name)
	a.buffer = append(a.buffer, '"')
	a.buffer = time.UnixMilli(unixMillis).UTC().AppendFormat(a.buffer, "2006-01-02T15:04:05.000Z07:00")
	a.buffer = append(a.buffer, '"')
}

func (a *jsonWriter) writeUint64Element(value uint64) {
	a.writeComma()
	a.buffer = strconv.AppendUint(a.buffer, value, 10)
}

// writeObjects writes an array with an object for each item. write writes its members.
func (a *jsonWriter) writeObjects[T any](name string, items []T, write func(T)) {
	a.beginArray(name)
	for _, item := range items {
		a.beginElement()
		write(item)
		a.endObject()
	}
	a.endArray()
}

func (a *jsonWriter) writeLockName(namespace, lock string) {
	a.writeString("namespace", namespace)
	a.writeString("lock", lock)
}

func (a *jsonWriter) writeLeaseID(id []byte) {
	a.writeString("lease_id", lease.ID(id).String())
}

// writeLeaseSecret writes the member "lease". No character of a secret needs an escape.
func (a *jsonWriter) writeLeaseSecret(secrets *leaseProofs, id lease.ID) {
	a.beginMember("lease")
	a.buffer = append(a.buffer, '"')
	a.buffer = append(secrets.appendSecret(a.buffer, id), '"')
}
