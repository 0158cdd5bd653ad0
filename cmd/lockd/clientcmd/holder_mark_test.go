package clientcmd

import (
	"strings"
	"testing"
	"time"

	"lockd/internal/holderkind"
)

func TestMarkedMetadata(t *testing.T) {
	const day = 24 * time.Hour
	unattended := func(ttl time.Duration, metadata metadataValue) lockOptions {
		return lockOptions{isUnattended: true, ttl: ttl, metadata: metadata}
	}
	for name, test := range map[string]struct {
		options lockOptions
		want    string
	}{
		"a brief run":    {lockOptions{ttl: time.Minute}, ""},
		"a run":          {lockOptions{ttl: time.Minute + time.Second}, "process"},
		"a long hold":    {lockOptions{ttl: time.Second, hold: time.Hour}, "process"},
		"a run of a day": {lockOptions{ttl: day}, "process"},
		"an hour":        {unattended(time.Hour, nil), "unattended"},
		"a night":        {unattended(12*time.Hour, nil), "unattended"},
		"a day":          {unattended(day, metadataValue{"a": "b"}), "unattended-day"},
		"a long lease":   {unattended(2*day, nil), ""},
		"a job":          {unattended(day, metadataValue{"overdue_after": "8d"}), ""},
		"a job's run":    {lockOptions{ttl: day, metadata: metadataValue{"overdue_after": "8d"}}, "process"},
		"the user's own": {lockOptions{ttl: day, metadata: metadataValue{holderkind.MarkKey: "mine"}}, "mine"},
		"no room":        {unattended(day, metadataValue{"a": strings.Repeat("x", maxMetadataBytes-1)}), ""},
	} {
		got := test.options.markedMetadata()
		if got[holderkind.MarkKey] != test.want || got["a"] != test.options.metadata["a"] {
			t.Errorf("%s: got %v, want the mark %q", name, got, test.want)
		}
	}
}
