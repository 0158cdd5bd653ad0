package httpapi

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

func TestBatchBecomesOneCommand(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	n.call("POST", batchPath, batchBody(`"ttl":"5s","owner":"me","metadata":{"k":"v"},`,
		`{"op":"acquire","namespace":"jobs","lock":"\u00e4/\"","mode":"permit","permits":2,"limit":3,"token":null}`,
		`{"op":"acquire"}`,
		`{"lock_delay":"2s","token":9,"lease":"`+fakeLeaseSecret+`","lock":"b","namespace":"other","\u006fp":"release"}`,
	)).wantJSON(200, `{"results":[{"group":1,"lease":"`+fakeLeaseSecret+`","token":42,"expires_in_ms":5000},`+
		`{"code":"invalid_request","detail":"operations[1].namespace is needed"},{"group":2,"token":42}]}`)
	want := &leasepb.Batch{
		NewLease: &leasepb.NewLease{Owner: "me", TtlMs: 5000, Metadata: []*leasepb.MetadataPair{{Key: "k", Value: "v"}}},
		Operations: []*leasepb.BatchOperation{
			{Namespace: "jobs", Lock: `ä/"`, Mode: leasepb.Mode_MODE_PERMIT, Permits: 2, Limit: 3},
			{Position: 2, IsRelease: true, Namespace: "other", Lock: "b", Lease: fakeID[:], Token: 9, LockDelayMs: 2000},
		},
	}
	if got := svc.last(); len(svc.sent()) != 1 || got.AtUnixMs == 0 || !proto.Equal(got.GetBatch(), want) {
		t.Errorf("got %v, want %v", svc.sent(), want)
	}
}
