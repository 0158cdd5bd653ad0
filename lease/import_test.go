package lease

import (
	"bytes"
	"math"
	"testing"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

// R1: the sender of the last chunk learns whether its exported range is the staged one.
// Otherwise a move could be committed that can never be activated.
func TestImportOfAnotherExportIsRefused(t *testing.T) {
	b := New()
	mv, exported := exportOfAnEmptyRange(t)
	sum := xxhash.Sum64(exported)
	imp := func(sum uint64, chunk []byte) *leasepb.Result {
		return b.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Import{Import: &leasepb.Import{Move: mv, ChunkIndex: 0, Chunk: chunk, ChunkCount: 1, Checksum: sum}}}).Result
	}
	if r := imp(sum, exported); r.Code != leasepb.Code_OK {
		t.Fatal(r)
	}
	if r := imp(sum, exported); r.Code != leasepb.Code_OK {
		t.Errorf("the same once more: %v", r)
	}
	if r := imp(sum+1, append(exported, 1)); r.Code != leasepb.Code_INVALID {
		t.Errorf("an import of another exported range: %v", r)
	}
}

// R1: chunks that decode well are refused if they are not those that the sender has exported.
func TestImportWithAWrongChecksumIsRefused(t *testing.T) {
	mv, chunk := exportOfAnEmptyRange(t)
	cmd := &leasepb.Import{Move: mv, Chunk: chunk, ChunkCount: 1, Checksum: xxhash.Sum64(chunk) + 1}
	if r := New().Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Import{Import: cmd}}).Result; r.Code != leasepb.Code_INVALID {
		t.Errorf("got %v, want a refusal", r.Code)
	}
}

func exportOfAnEmptyRange(t *testing.T) (*leasepb.Move, []byte) {
	t.Helper()
	a := New()
	a.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: 0, Last: math.MaxUint64}}}}})
	mv := &leasepb.Move{Number: 5, Ranges: []*leasepb.HashRange{{First: 0, Last: 1 << 60}}}
	a.Apply(2, 1, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: mv}}})
	var buf bytes.Buffer
	if err := a.FrozenRange(5).Encode(&buf); err != nil {
		t.Fatal(err)
	}
	return mv, buf.Bytes()
}
