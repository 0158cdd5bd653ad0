package main

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// firstFormatWithOldRules is the format of the first release that applies the entries of all earlier formats by
// their own rules. Earlier releases are a reference only for their own format.
const firstFormatWithOldRules = 6

// adapt returns a command as this version could have logged it: in its format, and without the fields that it lacks.
// It returns nil if the version lacks the operation, or a value of an enum. cmd is an empty command.
func adapt(data []byte, cmd proto.Message, format uint64) ([]byte, error) {
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, cmd); err != nil {
		return nil, err
	}
	m := cmd.ProtoReflect()
	if m.WhichOneof(m.Descriptor().Oneofs().ByName("op")) == nil || !adaptMessage(m, format) {
		return nil, nil
	}
	return proto.Marshal(cmd)
}

// adaptMessage sets the formats in a message and in its parts, and reports whether all values are known.
func adaptMessage(m protoreflect.Message, format uint64) bool {
	if f := m.Descriptor().Fields().ByName("format"); f != nil {
		if format < firstFormatWithOldRules || m.Get(f).Uint() > format {
			m.Set(f, protoreflect.ValueOfUint64(format))
		}
	}
	isKnown := true
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsList():
			for i := range v.List().Len() {
				isKnown = isKnown && adaptValue(f, v.List().Get(i), format)
			}
		case !f.IsMap():
			isKnown = adaptValue(f, v, format)
		}
		return isKnown
	})
	return isKnown
}

func adaptValue(f protoreflect.FieldDescriptor, v protoreflect.Value, format uint64) (isKnown bool) {
	if f.Enum() != nil {
		return f.Enum().Values().ByNumber(v.Enum()) != nil
	}
	return f.Message() == nil || adaptMessage(v.Message(), format)
}
