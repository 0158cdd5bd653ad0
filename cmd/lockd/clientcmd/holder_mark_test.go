package clientcmd

import (
	"strings"
	"testing"
	"time"

	"lockd/internal/holderkind"
)

func TestMarkedMetadata(t *testing.T) {
	const day = 24 * time.Hour
	for name, test := range map[string]struct {
		options lockOptions
		want    string
	}{
		"a run":          {lockOptions{ttl: 12 * time.Hour}, ""},
		"a run of a day": {lockOptions{ttl: day}, "process"},
		"an hour":        {lockOptions{isUnattended: true, ttl: time.Hour}, ""},
		"a night":        {lockOptions{isUnattended: true, ttl: 12 * time.Hour}, "unattended"},
		"a day":          {lockOptions{isUnattended: true, ttl: day, metadata: metadataValue{"a": "b"}}, "unattended-day"},
		"a long lease":   {lockOptions{isUnattended: true, ttl: 2 * day}, ""},
		"a job":          {lockOptions{isUnattended: true, ttl: day, metadata: metadataValue{"overdue_after": "8d"}}, ""},
		"the user's own": {lockOptions{ttl: day, metadata: metadataValue{holderkind.MarkKey: "mine"}}, "mine"},
		"no room":        {lockOptions{ttl: day, metadata: metadataValue{"a": strings.Repeat("x", maxMetadataBytes-1)}}, ""},
	} {
		got := test.options.markedMetadata()
		if got[holderkind.MarkKey] != test.want || got["a"] != test.options.metadata["a"] {
			t.Errorf("%s: got %v, want the mark %q", name, got, test.want)
		}
	}
}
