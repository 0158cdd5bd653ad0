package routing

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// A list of the whole cluster, such as that of its namespaces, needs a response from every group. But a namespace that
// moves meanwhile can leave one group before that is asked, and reach the next after that has responded. So a list is
// complete only when the responses cover every hash that a namespace can have, and not when each group has responded.

// NamespaceScan is the job of a query about all namespaces in some ranges of hashes. Each
// group answers for its active ranges and names them, and the scan asks further groups for
// the remaining ranges. A range that moves may be active in no group: the scan waits for it
// like any other request. The answers together contain all items that existed during the
// whole scan, and some of them twice.
type NamespaceScan struct {
	QueryRequest
	Group     consensus.GroupID // the first group to ask
	uncovered []lease.HashRange // without an answer so far
	answers   []rangedAnswer
}

// rangedAnswer is an answer that names the ranges of hashes to which it applies.
type rangedAnswer interface{ GetRanges() []*leasepb.HashRange }

var (
	_ rangedAnswer = (*shardpb.Page)(nil)
	_ rangedAnswer = (*shardpb.InFlight)(nil)
)

// handleResponse implements job. It notes which ranges a response covers, and continues with the group of the first one
// that is left.
func (scan *NamespaceScan) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	if r.kind != result {
		return scan.QueryRequest.handleResponse(now, s, r)
	}
	answer, ok := r.message.(rangedAnswer)
	if !ok {
		return scan.QueryRequest.handleResponse(now, s, r.as(unexpected, ErrUnexpectedResponse))
	}
	scan.addAnswer(answer)
	switch {
	case len(scan.uncovered) == 0:
		return true
	case scan.uncovered[0].First == s.hash:
		return scan.QueryRequest.handleResponse(now, s, r.as(wrongGroup, lease.ErrWrongGroup))
	}
	s.moveTo(scan.uncovered[0].First)
	return false
}

func (scan *NamespaceScan) addAnswer(answer rangedAnswer) {
	left := scan.uncovered
	scan.uncovered = lease.SubtractRanges(left, lease.RangesOf(answer.GetRanges()))
	if !slices.Equal(left, scan.uncovered) {
		scan.answers = append(scan.answers, answer)
	}
}

// NewNamespaceScans returns one request for each group of the ring, with its scan. They can
// run in parallel.
func (rs *Requests) NewNamespaceScans(query proto.Message) (requests []*LeaderRequest, scans []*NamespaceScan) {
	ring := rs.Topology().Ring
	for _, group := range ring.Groups() {
		scan := &NamespaceScan{Query: query, Group: group, uncovered: lease.RangesOf(ring.GroupRanges(group))}
		requests, scans = append(requests, rs.NewRequestByHash(scan.uncovered[0].First, scan)), append(scans, scan)
	}
	return requests, scans
}

// ScanResponses returns the answers of all groups, or the first error.
func ScanResponses[T proto.Message](scans []*NamespaceScan) (answers []T, err error) {
	for _, scan := range scans {
		if scan.Err != nil {
			return nil, scan.Err
		}
		for _, a := range scan.answers {
			t, ok := a.(T)
			if !ok {
				return nil, ErrUnexpectedResponse
			}
			answers = append(answers, t)
		}
	}
	return answers, nil
}

// MergeNamespaces merges the pages of all groups into one page of namespaces. next is its last
// name if further ones follow, else "".
func MergeNamespaces(pages []*shardpb.Page, limit int) (names []string, next string) {
	names, more := MergePages(pages, (*shardpb.Page).GetNamespaces, cmp.Compare[string], limit)
	if more {
		next = names[len(names)-1]
	}
	return names, next
}

// MergePages merges the pages of several groups into one, sorted and without duplicates. A
// group's page that has a successor does not include all items after its last one, so the
// merged page ends there at the latest. more tells whether the merged page has a successor.
func MergePages[T any](pages []*shardpb.Page, items func(*shardpb.Page) []T, compare func(a, b T) int, limit int) (all []T, more bool) {
	var ends []T // the last items of the pages that have a successor
	for _, p := range pages {
		own := items(p)
		all = append(all, own...)
		if p.More && len(own) > 0 {
			ends = append(ends, own[len(own)-1])
		}
	}
	slices.SortFunc(all, compare)
	all = slices.CompactFunc(all, func(a, b T) bool { return compare(a, b) == 0 })
	if len(ends) > 0 {
		at, _ := slices.BinarySearchFunc(all, slices.MinFunc(ends, compare), compare)
		all, more = all[:at+1], true
	}
	if len(all) > limit {
		all, more = all[:limit], true
	}
	return all, more
}
