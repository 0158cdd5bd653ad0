package client

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"lockd/api"
)

// Pool wants any free one of resources; Lock.Resources says which. All clients name the same resources in the same
// order, so prefer AnyOf for devices that come and go. Set Permits in the result to take several.
func Pool(name string, resources ...string) Want {
	return Want{Name: name, Mode: ModePermit, Permits: 1, Pool: newResourceList(resources)}
}

func newResourceList(resources []string) ResourceList {
	var encoded []byte
	for _, resource := range resources {
		encoded = binary.BigEndian.AppendUint32(encoded, uint32(len(resource)))
		encoded = append(encoded, resource...)
	}
	return ResourceList{isSet: true, encoded: string(encoded)}
}

// ResourceList names the resource of each slot of a pool. The function Pool makes one, and the zero value is no pool.
// Unlike a slice, it can be compared with ==, which lets a Want be the key of a map.
type ResourceList struct {
	isSet   bool   // tells an empty list, which is an error, from none
	encoded string // each name follows its length
}

// Names returns the resources, in the order of their slots.
func (l ResourceList) Names() []string {
	const lengthBytes = 4
	var names []string
	for rest := l.encoded; rest != ""; {
		end := lengthBytes + int(binary.BigEndian.Uint32([]byte(rest[:lengthBytes])))
		names, rest = append(names, rest[lengthBytes:end]), rest[end:]
	}
	return names
}

// String returns the quoted names.
func (l ResourceList) String() string { return fmt.Sprintf("%q", l.Names()) }

// check refuses the lists that would not arrive as they are. The cluster checks the rest.
func (l ResourceList) check() error {
	if l.isSet && l.encoded == "" {
		return errors.New("the pool has no resources")
	}
	for _, name := range l.Names() {
		if !utf8.ValidString(name) {
			return fmt.Errorf("the resource %q is not valid UTF-8", name)
		}
	}
	return nil
}

// Slots returns the slot of each permit, if the Want has Slots or a Pool. No other holder of the lock has any of these
// numbers. They are in ascending order; those of several locks follow each other in the order in which the locks were
// named.
func (l *Lock) Slots() []int { return slices.Clone(l.slots) }

// Resources returns the resource of each permit of a Pool, in the same order as Slots. After AnyOf, it returns the
// name of the granted lock without its namespace.
func (l *Lock) Resources() []string { return slices.Clone(l.resources) }

func (l *Lock) setSlots(grant *api.Grant) {
	if len(grant.Grants) == 0 {
		l.slots, l.resources = grant.Slots, grant.Resources
	}
	for _, granted := range grant.Grants {
		l.slots = append(l.slots, granted.Slots.Items()...)
		l.resources = append(l.resources, granted.Resources.Items()...)
	}
}
