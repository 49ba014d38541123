package fsm

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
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

// leaderOnly is a field of requests that is not part of the log, because only the leader needs it.
const leaderOnly protoreflect.FullName = "dfs.v1.Caller.unprivileged"

// dropLeaderOnly clears that field in all of a command.
func dropLeaderOnly(cmd *dfsv1.Command) {
	_ = protorange.Range(cmd.ProtoReflect(), func(path protopath.Values) error { // the function returns no error
		if m, ok := path.Index(-1).Value.Interface().(protoreflect.Message); ok {
			if c, ok := m.Interface().(*dfsv1.Caller); ok {
				c.Unprivileged = false
			}
		}
		return nil
	})
}

// commandShape describes every message that can be in the log.
var commandShape = func() *shape {
	return shapeOf((&dfsv1.Command{}).ProtoReflect().Descriptor(), map[protoreflect.FullName]*shape{})
}()

func shapeOf(d protoreflect.MessageDescriptor, known map[protoreflect.FullName]*shape) *shape {
	if s := known[d.FullName()]; s != nil {
		return s
	}
	s := &shape{name: d.FullName()}
	known[s.name] = s
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		if f.FullName() == leaderOnly {
			continue
		}
		for len(s.fields) <= int(f.Number()) {
			s.fields = append(s.fields, field{})
		}
		to := &s.fields[f.Number()]
		to.known, to.wire, to.packed = true, wireOf(f.Kind()), f.IsList() && wireOf(f.Kind()) != protowire.BytesType
		if f.Message() != nil {
			to.of = shapeOf(f.Message(), known)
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
		var f field
		if int(number) < len(s.fields) {
			f = s.fields[number]
		}
		if !f.known || wire != f.wire && !(f.packed && wire == protowire.BytesType) {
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
