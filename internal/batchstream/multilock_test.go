package batchstream

import (
	"bytes"
	"strings"
	"testing"
)

func TestR13MultilockFrameNeedsItsRouteAndAKey(t *testing.T) {
	for content, isValid := range map[string]bool{
		AcquirePath + "\nk\n{}":   true,
		ReleasePath + "\nk\n":     true,
		ReleasePath + "\nk\n{\n}": true,
		AcquirePath + "\n" + strings.Repeat("k", maxKeyBytes) + "\n{}":   true,
		AcquirePath + "\n" + strings.Repeat("k", maxKeyBytes+1) + "\n{}": false,
		AcquirePath + "\n\n{}":              false,
		AcquirePath + "\nk":                 false,
		AcquirePath + "?cancel=true\nk\n{}": false,
		"/v1/access/tokens\nk\n{}":          false,
		`{"lane":"a batch"}`:                false,
		"":                                  false,
	} {
		if _, _, err := CutMultilockRequest(bytes.NewBufferString(content)); (err == nil) != isValid {
			t.Errorf("%q: got %v", content, err)
		}
	}
}

// Whatever a reader accepts as a frame is what a writer makes of the result.
func FuzzFrames(f *testing.F) {
	f.Add(AppendRequest(nil, []byte(`{"lane":"a"}`)))
	f.Add(AppendMultilockRequest(nil, AcquirePath, "key", []byte(`{"locks":[]}`)))
	f.Add(AppendMultilockRequest(nil, ReleasePath, "key", []byte("{\n}")))
	f.Add(AppendResponse(nil, 200, map[string][]string{"Lockd-Cluster": {"c"}}, []byte("{}\n")))
	f.Fuzz(func(t *testing.T, received []byte) {
		const before = "an earlier frame"
		var content bytes.Buffer
		if Read(bytes.NewReader(received), &content, 4<<10) != nil {
			return
		}
		want := before + string(received[:lengthBytes+content.Len()])
		check := func(kind string, written []byte) {
			if string(written) != want {
				t.Errorf("as a %s, %q becomes %q", kind, want, written)
			}
		}
		check("batch", AppendRequest([]byte(before), content.Bytes()))
		if status, header, body, err := ParseResponse(content.Bytes()); err == nil {
			check("response", AppendResponse([]byte(before), status, header, body))
		}
		if path, key, err := CutMultilockRequest(&content); err == nil {
			check("multi-lock", AppendMultilockRequest([]byte(before), path, key, content.Bytes()))
			if key == "" || path != AcquirePath && path != ReleasePath {
				t.Errorf("%q has the path %q and the key %q", received, path, key)
			}
		}
	})
}
