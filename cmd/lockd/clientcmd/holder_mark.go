package clientcmd

import (
	"maps"

	"lockd/internal/holderkind"
)

// maxMetadataBytes is the nodes' limit for all keys and values.
const maxMetadataBytes = 4 << 10

// markedMetadata returns the user's metadata, and tells the nodes whether a process will renew the lease. It adds
// nothing if the user has said what the holder is, or if the mark would make the acquire too large.
func (o *lockOptions) markedMetadata() map[string]string {
	mark := holderkind.MarkProcess(max(o.ttl, o.hold)) // the client begins with the hold as its TTL
	if o.isUnattended {
		mark = holderkind.MarkUnattended(o.ttl)
	}
	size := len(holderkind.MarkKey) + len(mark)
	for key, value := range o.metadata {
		// overdue_after alone does not tell a run with a TTL of a day from a freeze.
		if key == holderkind.MarkKey || o.isUnattended && holderkind.IsMark(key) {
			return o.metadata
		}
		size += len(key) + len(value)
	}
	if mark == "" || size > maxMetadataBytes {
		return o.metadata
	}
	marked := map[string]string{holderkind.MarkKey: mark}
	maps.Copy(marked, o.metadata)
	return marked
}
