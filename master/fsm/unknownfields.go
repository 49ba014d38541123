package fsm

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	dfsv1 "dfs/proto/dfs/v1"
)

// shape lists the known fields of a message type, by number.
type shape struct {
	name   protoreflect.FullName
	fields []field
}

// field describes one field of a message. The zero value is an unknown field.
type field struct {
	known  bool
	wire   protowire.Type
	packed bool   // may also be encoded as a packed list
	of     *shape // the field's type, if it is a message
}

// leaderOnly lists the fields of requests that only the leader needs. They stay out of the log,
// because a master of an earlier release would stop at them.
var leaderOnly = []protoreflect.FullName{"dfs.v1.Caller.unprivileged", "dfs.v1.RenameRequest.guard"}

// commandShape describes every message that can be in the log, and proposalShape what a leader adds
// to it. They differ because builds before release 0.8.0 have logged guards.
var commandShape, proposalShape = func() (all, proposed *shape) {
	command := (&dfsv1.Command{}).ProtoReflect().Descriptor()
	return shapeOf(command, nil, map[protoreflect.FullName]*shape{}), shapeOf(command, leaderOnly, map[protoreflect.FullName]*shape{})
}()

func shapeOf(d protoreflect.MessageDescriptor, without []protoreflect.FullName, known map[protoreflect.FullName]*shape) *shape {
	if s := known[d.FullName()]; s != nil {
		return s
	}
	s := &shape{name: d.FullName()}
	known[s.name] = s
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		if slices.Contains(without, f.FullName()) {
			continue
		}
		for len(s.fields) <= int(f.Number()) {
			s.fields = append(s.fields, field{})
		}
		to := &s.fields[f.Number()]
		to.known, to.wire, to.packed = true, wireOf(f.Kind()), f.IsList() && wireOf(f.Kind()) != protowire.BytesType
		if f.Message() != nil {
			to.of = shapeOf(f.Message(), without, known)
		}
	}
	return s
}

// wireOf returns the wire type for a kind. The protocol uses no groups.
func wireOf(k protoreflect.Kind) protowire.Type {
	switch k {
	case protoreflect.BytesKind, protoreflect.StringKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.DoubleKind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return protowire.Fixed64Type
	case protoreflect.FloatKind, protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind:
		return protowire.Fixed32Type
	}
	return protowire.VarintType
}

// lookUp returns the field for a tag. A field with the wrong wire type is unknown.
func (s *shape) lookUp(number protowire.Number, wire protowire.Type) field {
	if int(number) < len(s.fields) {
		if f := s.fields[number]; wire == f.wire || f.packed && wire == protowire.BytesType {
			return f
		}
	}
	return field{}
}

// unknown searches an encoded message, at any depth, for a field that package protobuf would keep
// as unknown. It returns the field's message type and number. The number is 0 if there is no such
// field or the input is malformed.
func (s *shape) unknown(b []byte) (protoreflect.FullName, protowire.Number) {
	for len(b) > 0 {
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			return "", 0
		}
		b = b[n:]
		if n = protowire.ConsumeFieldValue(number, wire, b); n < 0 {
			return "", 0
		}
		f := s.lookUp(number, wire)
		if !f.known {
			return s.name, number
		}
		if f.of != nil {
			value, _ := protowire.ConsumeBytes(b[:n])
			if name, number := f.of.unknown(value); number != 0 {
				return name, number
			}
		}
		b = b[n:]
	}
	return "", 0
}

// withoutUnknown returns a copy of an encoded message without the unknown fields, at any depth. It
// keeps a malformed rest as it is.
func (s *shape) withoutUnknown(b []byte) []byte {
	out := make([]byte, 0, len(b))
	for len(b) > 0 {
		number, wire, n := protowire.ConsumeField(b)
		if n < 0 {
			return append(out, b...)
		}
		switch f := s.lookUp(number, wire); {
		case f.of != nil:
			_, _, tagLen := protowire.ConsumeTag(b)
			value, _ := protowire.ConsumeBytes(b[tagLen:])
			out = protowire.AppendBytes(append(out, b[:tagLen]...), f.of.withoutUnknown(value))
		case f.known:
			out = append(out, b[:n]...)
		}
		b = b[n:]
	}
	return out
}
