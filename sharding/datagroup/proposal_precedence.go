package datagroup

import (
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"lockd/internal/overload"
	"lockd/lease/leasepb"
)

// Under overload, clients' commands wait in a queue before they enter the log, and the leader's own commands pass them
// (R35). That is wrong for two kinds of command. The steps of a move must pass although they come from elsewhere,
// because leases cannot be renewed while they move. A command that ends a wait or forgets a request must not pass,
// because a retry of that request may be in the queue.

// precedences has the operations whose place under overload does not depend on who proposes them (R35).
var precedences = sync.OnceValue(func() map[protowire.Number]overload.Precedence {
	return map[protowire.Number]overload.Precedence{
		// The keys of all commands that precede the freeze are copied while the range is frozen.
		commandField("freeze"): overload.Passes,

		// Nobody can renew a lease in a frozen range.
		commandField("copy_records"): overload.Passes,
		commandField("import"):       overload.Passes,
		commandField("activate"):     overload.Passes,
		commandField("thaw"):         overload.Passes,

		// A retry that these overtook would take effect twice (R8, R31), or lose its place at the lock (R13).
		commandField("age_records"):  overload.Waits,
		commandField("forget_keys"):  overload.Waits,
		commandField("forget_lanes"): overload.Waits,
		commandField("cancel"):       overload.Waits,
	}
})

func commandField(name protoreflect.Name) protowire.Number {
	return new(leasepb.Command).ProtoReflect().Descriptor().Fields().ByName(name).Number()
}

// precedence finds the operation of an encoded command without decoding it.
func precedence(data []byte) overload.Precedence {
	for len(data) > 0 {
		field, _, size := protowire.ConsumeField(data)
		if size < 0 {
			break // Apply reports it
		}
		if p, ok := precedences()[field]; ok {
			return p
		}
		data = data[size:]
	}
	return overload.ByOrigin
}
