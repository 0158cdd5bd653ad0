package batchstream

import (
	"bytes"
	"errors"
	"net/http"
	"reflect"
	"testing"
)

func TestResponseKeepsWhatTheClientReads(t *testing.T) {
	want := http.Header{"Lockd-Cluster": {"c"}, "Lockd-Token-Expires": {"soon"}}
	sent := want.Clone()
	sent.Set("X-Request-Id", "dropped")
	frame := AppendResponse([]byte("before"), http.StatusTooManyRequests, sent, []byte("a\nb"))[len("before"):]
	var content bytes.Buffer
	if err := Read(bytes.NewReader(frame), &content, len(frame)-lengthBytes); err != nil {
		t.Fatal(err)
	}
	status, header, body, err := ParseResponse(content.Bytes())
	if err != nil || status != http.StatusTooManyRequests || !reflect.DeepEqual(header, want) || string(body) != "a\nb" {
		t.Errorf("got %d %v %q %v", status, header, body, err)
	}
}

func TestDamagedFramesAreErrors(t *testing.T) {
	frame := AppendResponse(nil, http.StatusOK, nil, nil)
	var content bytes.Buffer
	if err := Read(bytes.NewReader(frame), &content, len(frame)-lengthBytes-1); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v beyond the limit", err)
	}
	for size := range len(frame) {
		if Read(bytes.NewReader(frame[:size]), &content, len(frame)) == nil {
			t.Errorf("the first %d bytes pass for a frame", size)
		}
	}
	for end := lengthBytes; end < len(frame); end++ {
		if _, _, _, err := ParseResponse(frame[lengthBytes:end]); err == nil {
			t.Errorf("%q passes for a response", frame[lengthBytes:end])
		}
	}
}
