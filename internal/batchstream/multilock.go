package batchstream

import (
	"bytes"
	"encoding/binary"
)

// The routes of a stream of multi-locks. Only a release opens one: an acquire may wait for a long time.
const (
	AcquirePath = "/v1/multilock/acquire"
	ReleasePath = "/v1/multilock/release"
)

// maxKeyBytes takes the place of a server's limit for headers. It leaves the validation of a key to the route.
const maxKeyBytes = 1 << 10

// AppendMultilockRequest appends the frame of a request to AcquirePath or ReleasePath. The key must have no newline.
func AppendMultilockRequest(frame []byte, path, key string, body []byte) []byte {
	start := len(frame)
	frame = binary.BigEndian.AppendUint32(frame, 0)
	frame = append(append(frame, path...), '\n')
	frame = append(append(frame, key...), '\n')
	frame = append(frame, body...)
	binary.BigEndian.PutUint32(frame[start:], uint32(len(frame)-start-lengthBytes))
	return frame
}

// CutMultilockRequest takes the path and the key from what Read has returned, and leaves the body. It refuses any other
// path, and an empty key: a node would have to take back a grant without a key if its frame is lost (R13).
func CutMultilockRequest(content *bytes.Buffer) (path, key string, err error) {
	pathLine, rest, _ := bytes.Cut(content.Bytes(), []byte("\n"))
	keyLine, body, isComplete := bytes.Cut(rest, []byte("\n"))
	if !isComplete || len(keyLine) == 0 || len(keyLine) > maxKeyBytes {
		return "", "", errMalformed
	}
	switch string(pathLine) {
	case AcquirePath:
		path = AcquirePath
	case ReleasePath:
		path = ReleasePath
	default:
		return "", "", errMalformed
	}
	key = string(keyLine)
	content.Next(content.Len() - len(body))
	return path, key, nil
}
