package jobverdict

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/literal"
	"lockd/lease/leasepb"
)

// Query describes the caller of a refused job. It is the value of api.JobHeader.
//
// A node remembers nothing between a refusal and its rechecks. What it needs travels in the header, so any node can
// continue. A caller that changes the value misleads only itself.
type Query struct {
	// Hold is the job's minimum hold. It is 0 for a caller that is no scheduled job, and only wants an explanation.
	Hold time.Duration
	TTL  time.Duration // of the lease that the caller has asked for; 0 if it has sent its own
	Mode leasepb.Mode

	token    uint64 // of the holder that the last verdict was about; 0 if there was none
	renewal  uint64 // see renewalOf
	rechecks uint64 // before this query
}

var errSyntax = errors.New(`must be such as "hold=1h", with a minimum hold of at most 24h, or a verdict's recheck`)

// ParseQuery parses the value of api.JobHeader. It skips unknown keys, which a later release may put into a recheck.
func ParseQuery(text string) (Query, error) {
	q := Query{Hold: -1}
	for pair := range strings.SplitSeq(text, ",") {
		key, value, _ := strings.Cut(pair, "=")
		if q.set(strings.ToLower(strings.TrimSpace(key)), strings.Trim(value, ` "`)) != nil {
			return Query{}, errSyntax
		}
	}
	if q.Hold < 0 || q.Hold > api.MaxOrdinaryTTL {
		return Query{}, errSyntax
	}
	return q, nil
}

func (q *Query) set(key, value string) (err error) {
	switch key {
	case "hold":
		q.Hold, err = literal.ParseDuration(value)
	case "ttl":
		q.TTL, err = literal.ParseDuration(value)
	case "mode":
		var mode uint64
		mode, err = strconv.ParseUint(value, 10, 8)
		q.Mode = leasepb.Mode(mode)
	case "token":
		q.token, err = strconv.ParseUint(value, 10, 64)
	case "renewal":
		q.renewal, err = strconv.ParseUint(value, 10, 64)
	case "rechecks":
		q.rechecks, err = strconv.ParseUint(value, 10, 32)
	}
	return err
}

// String returns the text that ParseQuery reads.
func (q Query) String() string {
	return fmt.Sprintf("hold=%dms,ttl=%dms,mode=%d,token=%d,renewal=%d,rechecks=%d",
		q.Hold.Milliseconds(), q.TTL.Milliseconds(), q.Mode, q.token, q.renewal, q.rechecks)
}

// longestRunTTL returns the longest TTL that a run of this job has, or 0 if the caller's own is unknown. The other
// hosts ask for the same times, and a client that keeps the hold itself begins with that as its TTL.
func (q Query) longestRunTTL() time.Duration {
	if q.TTL == 0 {
		return 0
	}
	return max(q.TTL, q.Hold) + time.Second // clients and rechecks round these times
}

func (q Query) isScheduled() bool { return q.Hold > 0 }
