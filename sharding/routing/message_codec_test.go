package routing

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

func TestRefusalsSurviveEncoding(t *testing.T) {
	for _, r := range refusalErrors {
		_, err := DecodeResponse(3, EncodeResponse(nil, r.err))
		if encodeRefusal(err).Reason != r.why {
			t.Errorf("%v arrived as %v", r.err, err)
		}
	}
	_, err := DecodeResponse(3, EncodeResponse(nil, &consensus.NotLeaderError{Group: 3, Leader: 2, Term: 9}))
	var notLeader *consensus.NotLeaderError
	if !errors.As(err, &notLeader) || *notLeader != (consensus.NotLeaderError{Group: 3, Leader: 2, Term: 9}) {
		t.Errorf("not leader arrived as %v", err)
	}
	if _, err := DecodeResponse(3, EncodeResponse((*leasepb.Result)(nil), ErrLeaderChanged)); !errors.Is(err, ErrLeaderChanged) {
		t.Errorf("the refusal of a waiter arrived as %v", err)
	}
	if _, err := DecodeResponse(3, EncodeResponse(nil, errors.New("an unknown error"))); !maybeDone(err) {
		t.Errorf("an unknown error arrived as %v, which says that nothing was done", err)
	}
}

func TestAnswersSurviveEncoding(t *testing.T) {
	for _, answer := range []proto.Message{
		&leasepb.Result{Code: leasepb.Code_LOCK_HELD, BlockingLocks: []*leasepb.LockView{{Namespace: "jobs", Lock: "l"}}},
		&leasepb.LockView{Namespace: "jobs", Lock: "l", LastToken: 7},
		&leasepb.LeaseView{Namespace: "jobs", TtlMs: 5},
		&shardpb.Page{Namespaces: []string{"a"}, More: true},
	} {
		got, err := DecodeResponse(1, EncodeResponse(answer, nil))
		if err != nil || !proto.Equal(got, answer) {
			t.Errorf("%v arrived as %v, %v", answer, got, err)
		}
	}
}

func TestKeepalivesSurviveEncoding(t *testing.T) {
	results := NewKeepaliveResults([]lease.ID{leaseID(1), leaseID(2)})
	b := &KeepaliveBatch{results: []*lease.KeepaliveResult{&results[0], &results[1]}}
	q := b.buildRequest(0, Target{})
	raw, err := q.Encode(4, 0)
	if err != nil {
		t.Fatal(err)
	}
	req, query, err := DecodeRequest(raw)
	k, ok := query.(*shardpb.KeepaliveQuery)
	if err != nil || !ok || req.Group != 4 || len(k.Leases) != 2*len(lease.ID{}) || lease.ID(k.Leases[len(lease.ID{}):]) != leaseID(2) {
		t.Fatalf("arrived as %v %v, %v", req, query, err)
	}
	lost := &leasepb.LostLock{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}, Token: 7, Reason: "stuck"}
	renewals := &shardpb.Renewals{Renewals: []*shardpb.Renewal{{TtlMs: 1000, ExpiresInMs: 500, Lost: []*leasepb.LostLock{lost}, LostCount: 200}, {Outcome: shardpb.Renewed_RENEWED_NOT_FOUND}}}
	answer, err := DecodeResponse(4, EncodeResponse(renewals, nil))
	if err != nil {
		t.Fatal(err)
	}
	if short := (&KeepaliveBatch{results: b.results[:1]}); short.takeAnswer(answer, 0) == nil {
		t.Error("an answer of another length was taken")
	}
	err = b.takeAnswer(answer, 0)
	if o := results[0]; err != nil || o.TTL != time.Second || o.ExpiresIn != time.Second/2 || o.LostCount != 200 || !proto.Equal(o.LostLocks[0], lost) || !errors.Is(results[1].Err, lease.ErrLeaseNotFound) {
		t.Errorf("answered %v, %v", results, err)
	}
}

// FuzzAnswer does the same for answers.
func FuzzAnswer(f *testing.F) {
	f.Add(EncodeResponse(&leasepb.Result{}, nil))
	f.Add(EncodeResponse(nil, consensus.ErrStopped))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, raw []byte) {
		if answer, err := DecodeResponse(1, raw); err == nil && answer == nil {
			t.Fatal("neither an answer nor an error")
		}
	})
}
