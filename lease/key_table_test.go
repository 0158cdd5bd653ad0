package lease

import (
	"reflect"
	"testing"
)

// A packed key leaves out the rare fields if none is set, so each must be noticed on its own.
func TestPackedKeyKeepsEachRareField(t *testing.T) {
	for name, k := range map[string]*keyRecord{
		"none":             {},
		"lastToken":        {lastToken: 1},
		"releaseNumber":    {releaseNumber: 1},
		"sendCount":        {sendCount: 1},
		"waitMillis":       {waitMillis: 1},
		"startNumber":      {startNumber: 1},
		"notHeldLocks":     {notHeldLocks: []lockName{{namespace: "jobs", lock: "a"}}},
		"remoteNamespaces": {remoteNamespaces: []string{"jobs"}},
	} {
		if got := packKey(k, new(snapshotCodec)).unpack(new(snapshotCodec)); !reflect.DeepEqual(got, k) {
			t.Errorf("%s: unpacked %+v, want %+v", name, got, k)
		}
	}
}
