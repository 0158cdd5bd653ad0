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
func (jw *jsonWriter) beginDocument() *jsonWriter {
	jw.buffer = append(jw.buffer[:0], '{')
	return jw
}

func (jw *jsonWriter) writeComma() {
	if last := jw.buffer[len(jw.buffer)-1]; last != '{' && last != '[' {
		jw.buffer = append(jw.buffer, ',')
	}
}

// beginMember writes a member's name, which must not need escapes.
func (jw *jsonWriter) beginMember(name string) {
	jw.writeComma()
	jw.buffer = append(jw.buffer, '"')
	jw.buffer = append(jw.buffer, name...)
	jw.buffer = append(jw.buffer, '"', ':')
}

// beginObject and beginArray open a member's value; beginElement opens an object in an
// array.
func (jw *jsonWriter) beginObject(name string) {
	jw.beginMember(name)
	jw.buffer = append(jw.buffer, '{')
}
func (jw *jsonWriter) beginArray(name string) {
	jw.beginMember(name)
	jw.buffer = append(jw.buffer, '[')
}
func (jw *jsonWriter) beginElement() { jw.writeComma(); jw.buffer = append(jw.buffer, '{') }

func (jw *jsonWriter) endObject() { jw.buffer = append(jw.buffer, '}') }
func (jw *jsonWriter) endArray()  { jw.buffer = append(jw.buffer, ']') }

func (jw *jsonWriter) writeString(name, value string) {
	jw.beginMember(name)
	jw.appendQuoted(value)
}

func (jw *jsonWriter) writeStringElement(value string) {
	jw.writeComma()
	jw.appendQuoted(value)
}

// appendQuoted appends a JSON string. It replaces invalid UTF-8; strings from requests
// have none, because the decoder refuses it.
func (jw *jsonWriter) appendQuoted(value string) {
	jw.buffer, _ = jsontext.AppendQuote(jw.buffer, value)
}

func (jw *jsonWriter) writeInt64(name string, value int64) {
	jw.beginMember(name)
	jw.buffer = strconv.AppendInt(jw.buffer, value, 10)
}

func (jw *jsonWriter) writeUint64(name string, value uint64) {
	jw.beginMember(name)
	jw.buffer = strconv.AppendUint(jw.buffer, value, 10)
}

func (jw *jsonWriter) writeBool(name string, value bool) {
	jw.beginMember(name)
	jw.buffer = strconv.AppendBool(jw.buffer, value)
}

// writeMillisIfKnown writes a remaining time. It omits the member if the value is -1,
// which means unknown.
func (jw *jsonWriter) writeMillisIfKnown(name string, value int64) {
	if value >= 0 {
		jw.writeInt64(name, value)
	}
}

// writeLastSign writes the time since the last sign of life of a lease's client, if it is known.
func (jw *jsonWriter) writeLastSign(millis *int64) {
	if millis != nil {
		jw.writeInt64("heard_ms", *millis)
	}
}

// writeDuration writes milliseconds as a Go duration with one unit, such as "90s" or
// "1500ms".
func (jw *jsonWriter) writeDuration(name string, millis int64) {
	jw.beginMember(name)
	jw.buffer = append(jw.buffer, '"')
	if millis%1000 == 0 {
		jw.buffer = append(strconv.AppendInt(jw.buffer, millis/1000, 10), 's')
	} else {
		jw.buffer = append(strconv.AppendInt(jw.buffer, millis, 10), 'm', 's')
	}
	jw.buffer = append(jw.buffer, '"')
}

func (jw *jsonWriter) writeTimestamp(name string, unixMillis int64) {
	jw.beginMember(name)
	jw.buffer = append(jw.buffer, '"')
	jw.buffer = time.UnixMilli(unixMillis).UTC().AppendFormat(jw.buffer, "2006-01-02T15:04:05.000Z07:00")
	jw.buffer = append(jw.buffer, '"')
}

func (jw *jsonWriter) writeUint64Element(value uint64) {
	jw.writeComma()
	jw.buffer = strconv.AppendUint(jw.buffer, value, 10)
}

// writeObjects writes an array with an object for each item. write writes its members.
func (jw *jsonWriter) writeObjects[T any](name string, items []T, write func(T)) {
	jw.beginArray(name)
	for _, item := range items {
		jw.beginElement()
		write(item)
		jw.endObject()
	}
	jw.endArray()
}

func (jw *jsonWriter) writeLockName(namespace, lock string) {
	jw.writeString("namespace", namespace)
	jw.writeString("lock", lock)
}

func (jw *jsonWriter) writeLeaseID(id []byte) {
	jw.writeString("lease_id", lease.ID(id).String())
}

// writeLeaseSecret writes the member "lease". No character of a secret needs an escape.
func (jw *jsonWriter) writeLeaseSecret(secrets *leaseProofs, id lease.ID) {
	jw.beginMember("lease")
	jw.buffer = append(jw.buffer, '"')
	jw.buffer = append(secrets.appendSecret(jw.buffer, id), '"')
}
