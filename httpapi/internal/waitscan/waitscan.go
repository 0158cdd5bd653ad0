// Package waitscan lets a web page examine more waits than a response of the REST API may have.
//
// The API lists the longest waits, and those are often healthy: standbys wait for months. To find the few that are in
// trouble, the page passes a Result in pagequery.Options. The handler authorizes and filters as always, but fills in
// the Result instead of encoding megabytes of JSON.
package waitscan

import "lockd/api"

// MaxWaits bounds the waits that one scan reads, the longest ones.
const MaxWaits = 10_000

// Result has the waits that the caller may read.
type Result struct {
	api.Waits
	// IsCut reports that there are shorter waits. It is false for a caller who may not read all locks, because the
	// waits for other locks could be the cause.
	IsCut bool
}
