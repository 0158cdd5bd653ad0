package httpapi

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json/jsontext"
	"errors"
	"reflect"
	"strconv"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease/leasepb"
)

// maxBatchBodyBytes fits the most operations with the longest names, even if each byte of the lock names is escaped.
const maxBatchBodyBytes = 1 << 20

// The reasons for refusing members that the routes for a single lock have.
const (
	noWaitInBatch  = "is not possible in a batch: to wait, use POST " + lockPathPattern + "/acquire"
	noLeaseInBatch = "belongs to a release: each acquire of a batch creates its own lease; " +
		"to acquire under an existing one, use POST " + lockPathPattern + "/acquire"
	noHoldInBatch   = "is not possible in a batch: for a minimum hold, use POST " + lockPathPattern + "/acquire"
	noResizeInBatch = "is not possible in a batch: to change a limit, use POST " + lockPathPattern + "/acquire"
)

var errTooManyOperations = &tooLargeError{"operations must be at most " + strconv.Itoa(api.MaxBatchOperations)}

type batchRequest struct {
	Lane       *plainText      `json:"lane"`
	Sequence   number          `json:"sequence"`
	TTL        leaseTTL        `json:"ttl"`
	Owner      ownerText       `json:"owner"`
	Metadata   metadata        `json:"metadata"`
	Operations batchOperations `json:"operations"`

	// These are decoded only to be refused with advice.
	Wait  *jsontext.Value `json:"wait"`
	Lease *jsontext.Value `json:"lease"`
	Hold  *jsontext.Value `json:"hold"`
}

// checkAndFillDefaults checks what concerns the whole batch, except its lane.
func (req *batchRequest) checkAndFillDefaults() error {
	switch {
	case req.Wait != nil:
		return invalidField("wait", noWaitInBatch)
	case req.Lease != nil:
		return invalidField("lease", noLeaseInBatch)
	case req.Hold != nil:
		return invalidField("hold", noHoldInBatch)
	case len(req.Operations) == 0:
		return invalidField("operations", "is needed, with one operation at least")
	}
	req.TTL = cmp.Or(req.TTL, defaultTTL)
	req.Operations.refuseExcessPools()
	return nil
}

// batchOperation is one operation on its way from the request to the response.
type batchOperation struct {
	kind batchKind
	lockName
	requestedMode
	secret    plainText
	token     number
	lockDelay releaseDelay
	// acquireMember and releaseMember name a given member that only this kind of operation has.
	acquireMember, releaseMember string
	hasSecret, hasLockDelay      bool
	// isForbidden is set for an acquire whose rule the caller lacks at this node.
	isForbidden bool

	// err is why the operation fails. If it is set before the batch is executed, no group sees the operation.
	err     error
	group   uint64
	outcome *leasepb.BatchOutcome
}

func (op *batchOperation) isGranted() bool { return op.kind == batchAcquire && op.err == nil }

// needsGroup reports whether the operation is still to be decided by its group.
func (op *batchOperation) needsGroup() bool { return op.kind != batchLocate && op.err == nil }

type batchKind uint8

const (
	batchAcquire batchKind = iota + 1
	batchRelease
	batchLocate
)

// batchKindNames has no name for an operation without a valid kind.
var batchKindNames = [...]api.BatchOp{
	batchAcquire: api.BatchAcquire, batchRelease: api.BatchRelease, batchLocate: api.BatchLocate,
}

const batchKindForm = `must be "acquire", "release" or "locate"`

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *batchKind) UnmarshalText(text []byte) error {
	switch api.BatchOp(text) {
	case api.BatchAcquire:
		*k = batchAcquire
	case api.BatchRelease:
		*k = batchRelease
	case api.BatchLocate:
		*k = batchLocate
	default:
		return invalidField("", batchKindForm)
	}
	return nil
}

// batchOperations are decoded member by member, because json.Unmarshal stops at the first wrong value, whereas a
// malformed operation must fail alone. Only a body that is not valid JSON fails as a whole.
type batchOperations []batchOperation

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (ops *batchOperations) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() != '[' {
		value, err := d.ReadValue()
		if err != nil || value.Kind() == 'n' {
			return err
		}
		return invalidField("", wrongType("operations", reflect.Slice))
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	*ops = make(batchOperations, 0, min(bytes.Count(d.UnreadBuffer(), []byte("{")), api.MaxBatchOperations))
	for i := 0; d.PeekKind() != ']'; i++ {
		if i == api.MaxBatchOperations && d.PeekKind() != 0 {
			return errTooManyOperations
		}
		*ops = append(*ops, batchOperation{})
		op := &(*ops)[i]
		if err := op.decode(d); err != nil {
			return err
		}
		if op.err == nil {
			op.err = op.checkCombination()
		}
		if op.err != nil {
			op.err = withinField("operations["+strconv.Itoa(i)+"]", op.err)
		}
	}
	_, err := d.ReadToken()
	return err
}

// decode reads one operation. It returns errors of syntax, and keeps the first wrong member in op.err.
func (op *batchOperation) decode(d *jsontext.Decoder) error {
	if d.PeekKind() != '{' {
		op.err = invalidField("", wrongTypeAt("/operations/0", reflect.Struct))
		return d.SkipValue()
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	var nameBuffer [16]byte
	for d.PeekKind() != '}' {
		quoted, err := d.ReadValue()
		if err != nil {
			return err
		}
		name := append(nameBuffer[:0], unquote(quoted)...) // the next read invalidates quoted
		value, err := d.ReadValue()
		if err != nil {
			return err
		}
		if op.err != nil {
			continue
		}
		if err := op.setMember(name, value); err != nil {
			op.err = withinField(guard.ShortenForError(string(name)), err)
		}
	}
	_, err := d.ReadToken()
	return err
}

func (op *batchOperation) setMember(name []byte, value jsontext.Value) error {
	var (
		text    encoding.TextUnmarshaler
		integer numberParser
		refusal string
	)
	acquireMember, releaseMember := op.acquireMember, op.releaseMember
	textForm := "" // if it is not that of any text
	switch string(name) {
	case "op":
		text, textForm = &op.kind, batchKindForm
	case "namespace":
		text = &op.Namespace
	case "lock":
		if string(value) == `""` { // counts as absent: api.BatchOperation has no other way to omit it
			return nil
		}
		text = &op.Lock
	case "mode":
		text, acquireMember = &op.Mode, "mode"
	case "permits":
		integer, acquireMember = &op.Permits, "permits"
	case "limit":
		integer, acquireMember = &op.Limit, "limit"
	case "slots":
		acquireMember = "slots"
	case "pool":
		if isEmpty(value, "[]") { // counts as absent: generated clients send it in a release too
			return nil
		}
		acquireMember = "pool"
	case "lease":
		text, op.hasSecret = &op.secret, value.Kind() != 'n'
	case "token":
		integer, releaseMember = &op.token, "token"
	case "lock_delay":
		text, textForm, releaseMember = &op.lockDelay, durationForm, "lock_delay"
		op.hasLockDelay = value.Kind() != 'n'
	case "wait":
		refusal = noWaitInBatch
	case "hold":
		refusal = noHoldInBatch
	case "resize":
		refusal = noResizeInBatch
	case "supersede", "rank":
		refusal = "is not possible in a batch, which never waits: use the route for a single lock"
	case "ttl", "owner", "metadata":
		refusal = "belongs beside operations: it applies to all acquires of the batch"
	default:
		return invalidField("", "is not a member of an operation")
	}
	if value.Kind() == 'n' { // counts as absent
		return nil
	}
	op.acquireMember, op.releaseMember = acquireMember, releaseMember
	switch {
	case refusal != "":
		return invalidField("", refusal)
	case integer != nil:
		return integer.parse(value)
	case string(name) == "slots":
		return parseBool(value, &op.Slots)
	case string(name) == "pool":
		return op.Pool.parse(value)
	case value.Kind() != '"':
		return invalidField("", cmp.Or(textForm, wrongType(string(name), reflect.String)))
	}
	return text.UnmarshalText(unquote(value))
}

// checkCombination checks that the members fit the kind of the operation, and fills in defaults.
func (op *batchOperation) checkCombination() error {
	switch {
	case op.kind == 0:
		return invalidField("op", "is needed, and "+batchKindForm)
	case op.Namespace == "":
		return invalidField("namespace", "is needed")
	case op.kind == batchLocate:
		return op.checkLocate()
	case op.Lock == "":
		return invalidField("lock", "is needed")
	case op.kind == batchRelease && op.acquireMember != "":
		return invalidField(op.acquireMember, "belongs to an acquire")
	case op.kind == batchRelease && !op.hasSecret:
		return invalidField("lease", "is needed")
	case op.kind == batchRelease:
		return nil
	case op.hasSecret:
		return invalidField("lease", noLeaseInBatch)
	case op.releaseMember != "":
		return invalidField(op.releaseMember, "belongs to a release")
	}
	return op.checkAndFillDefaults("")
}

func (op *batchOperation) checkLocate() error {
	member := cmp.Or(op.acquireMember, op.releaseMember)
	switch {
	case op.Lock != "":
		member = "lock"
	case op.hasSecret:
		member = "lease"
	case member == "":
		return nil
	}
	return invalidField(member, "does not belong to a locate, which has only a namespace")
}

// unquote returns the text of a JSON string that a decoder has validated. It may share the memory of quoted.
func unquote(quoted jsontext.Value) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1]
	}
	text, err := jsontext.AppendUnquote(nil, quoted)
	if err != nil {
		// After a bad reason, unmarshalBody allows invalid UTF-8. In its quotes, this text is no valid number.
		return quoted
	}
	return text
}

// withinField puts the path of the enclosing value before the field of an *api.InvalidError.
func withinField(path string, err error) error {
	invalid, ok := errors.AsType[*api.InvalidError](err)
	if !ok {
		return err
	}
	if invalid.Field != "" {
		path += "." + invalid.Field
	}
	return invalidField(path, invalid.Reason)
}
