package httpapi

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strings"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// resourcePool has the name of each slot of a semaphore (R32). It is nil if the request has none.
type resourcePool []string

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (p *resourcePool) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	value, err := d.ReadValue()
	if err != nil || value.Kind() == 'n' {
		return err
	}
	return p.parse(value)
}

// parse takes a valid JSON value. Its errors count names from 1, and do not quote them.
func (p *resourcePool) parse(value jsontext.Value) error {
	var names []string
	if json.Unmarshal(value, &names) != nil {
		return invalidField("", "must be an array of texts, such as "+memberExamples["pool"])
	}
	if len(names) == 0 { // generated clients send [] for a list that is not set
		return nil
	}
	if len(names) > lease.MaxPoolSize {
		return invalidFieldf("", "must have 1 to %d names", lease.MaxPoolSize)
	}
	numbers := make(map[string]int, len(names))
	for i, name := range names {
		if name == "" {
			return invalidFieldf("", "must have no empty name, but name %d is empty", i+1)
		}
		if invalid, ok := errors.AsType[*api.InvalidError](checkText("", name, lease.MaxResourceBytes)); ok {
			return invalidFieldf("", "has a wrong name: name %d %s", i+1, invalid.Reason)
		}
		if strings.Contains(name, ",") || name != strings.TrimSpace(name) { // --pool and LOCKD_RESOURCE could not name it
			return invalidFieldf("", "has a wrong name: name %d must have no comma, and no space at either end", i+1)
		}
		if earlier := numbers[name]; earlier != 0 {
			return invalidFieldf("", "must have distinct names, but names %d and %d are the same", earlier, i+1)
		}
		numbers[name] = i + 1
	}
	if *p = names; p.sizeBytes() > lease.MaxPoolBytes {
		return invalidFieldf("", "must have at most %d KiB of names", lease.MaxPoolBytes>>10)
	}
	return nil
}

func (p resourcePool) sizeBytes() (size int) {
	for _, name := range p {
		size += len(name)
	}
	return size
}

// fillFromPool sets what a pool implies, and refuses members that contradict it.
func (m *requestedMode) fillFromPool(prefix string) error {
	switch {
	case m.Pool == nil:
		return nil
	case m.Mode != 0 && leasepb.Mode(m.Mode) != leasepb.Mode_MODE_PERMIT:
		return invalidField(prefix+"mode", `must be "permit" with a pool, or absent`)
	case m.Limit != 0 && int(m.Limit) != len(m.Pool):
		return invalidFieldf(prefix+"limit", "must be %d, the length of the pool, or absent", len(m.Pool))
	}
	m.Mode, m.Limit, m.Slots = lockMode(leasepb.Mode_MODE_PERMIT), permitCount(len(m.Pool)), true
	return nil
}

// maxBatchPoolBytes bounds the pools of one batch, so that its entry fits into lease.MaxCommandBytes.
const maxBatchPoolBytes = 256 << 10

var errBatchPools = fmt.Errorf("%w: the pools of a batch have at most %d KiB of names together",
	lease.ErrNotBatchable, maxBatchPoolBytes>>10)

// refuseExcessPools fails the operations whose pools no longer fit into the batch.
func (ops batchOperations) refuseExcessPools() {
	room := maxBatchPoolBytes
	for i := range ops {
		switch size := ops[i].Pool.sizeBytes(); {
		case ops[i].err != nil:
		case size > room:
			ops[i].err = errBatchPools
		default:
			room -= size
		}
	}
}

// writeSlots writes the slots of a holder and their resources. It omits empty lists.
func (jw *jsonWriter) writeSlots(slots []int32, resources []string) {
	if len(slots) == 0 {
		return
	}
	jw.beginArray("slots")
	for _, slot := range slots {
		jw.writeUint64Element(uint64(slot))
	}
	jw.endArray()
	jw.writeStringsIfAny("resources", resources)
}

func (jw *jsonWriter) writeStringsIfAny(name string, values []string) {
	if len(values) == 0 {
		return
	}
	jw.beginArray(name)
	for _, value := range values {
		jw.writeStringElement(value)
	}
	jw.endArray()
}
