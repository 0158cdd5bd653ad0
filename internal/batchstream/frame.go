// Package batchstream has the frames in which a busy Go client sends its batches and multi-locks. They are private to
// that client and its node.
//
// The client adds the header Upgrade to a POST to /v1/batch. A node that knows the protocol, and has served the batch,
// responds with 101 and sends its response as the first frame. Any other node responds as usual. From then on the
// client sends one frame at a time, which stands for the same request with another body, and gets one frame back.
//
// The same header on a POST to ReleasePath opens a stream of multi-locks, whose frames also replace the path and the
// Idempotency-Key. So the path of the upgrade decides what a stream carries, and a node or a proxy can refuse one kind.
//
// A frame begins with the length of the rest, in four bytes. For a batch, the rest is the body. For a multi-lock, it is
// a line with the path, a line with the key, and the body. In a response, it is the status in two bytes, a line with
// the value of each header in responseHeaders, and the body. Numbers are big-endian.
package batchstream

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
)

// Protocol is the value of the header Upgrade. Other frames for the same path need another name, so that both sides
// fall back to requests.
const Protocol = "lockd-batches/1"

const (
	lengthBytes = 4
	statusBytes = 2
)

// responseHeaders are all that the client reads.
var responseHeaders = [...]string{"Lockd-Cluster", "Lockd-Leader", "Lockd-Token-Expires", "Connection"}

// ErrTooLarge is returned for a frame beyond the reader's limit. The stream cannot be used any further.
var ErrTooLarge = errors.New("a frame of the stream is too large")

var errMalformed = errors.New("a frame of the stream is malformed")

// AppendRequest appends the frame of a batch.
func AppendRequest(frame, body []byte) []byte {
	return append(binary.BigEndian.AppendUint32(frame, uint32(len(body))), body...)
}

// AppendResponse appends the frame of a response. The values of the headers must have no newline.
func AppendResponse(frame []byte, status int, header http.Header, body []byte) []byte {
	start := len(frame)
	frame = binary.BigEndian.AppendUint32(frame, 0)
	frame = binary.BigEndian.AppendUint16(frame, uint16(status))
	for _, name := range responseHeaders {
		if values := header[name]; len(values) > 0 {
			frame = append(frame, values[0]...)
		}
		frame = append(frame, '\n')
	}
	frame = append(frame, body...)
	binary.BigEndian.PutUint32(frame[start:], uint32(len(frame)-start-lengthBytes))
	return frame
}

// Read replaces the content of a buffer with the next frame, without its length. The buffer grows with the bytes that
// arrive, so a length alone reserves no memory.
func Read(r io.Reader, content *bytes.Buffer, limit int) error {
	var length [lengthBytes]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return err
	}
	size := int64(binary.BigEndian.Uint32(length[:]))
	if size > int64(limit) {
		return ErrTooLarge
	}
	content.Reset()
	if size <= int64(content.Available()) { // the usual case, which allocates nothing
		room := content.AvailableBuffer()[:size]
		if _, err := io.ReadFull(r, room); err != nil {
			return err
		}
		_, err := content.Write(room)
		return err
	}
	_, err := io.CopyN(content, r, size)
	return err
}

// ParseResponse splits what Read has returned. The body shares the memory of content.
func ParseResponse(content []byte) (status int, header http.Header, body []byte, err error) {
	if len(content) < statusBytes {
		return 0, nil, nil, errMalformed
	}
	status, body = int(binary.BigEndian.Uint16(content)), content[statusBytes:]
	header = make(http.Header, len(responseHeaders))
	for _, name := range responseHeaders {
		value, rest, ok := bytes.Cut(body, []byte("\n"))
		if !ok {
			return 0, nil, nil, errMalformed
		}
		if len(value) > 0 {
			header[name] = []string{string(value)}
		}
		body = rest
	}
	return status, header, body, nil
}
