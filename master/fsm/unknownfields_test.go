package fsm

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	dfsv1 "dfs/proto/dfs/v1"
)

// A master of release 0.8.0 would stop at the field.
func TestLogLacksTheLeadersField(t *testing.T) {
	encode := func(unprivileged bool) []byte {
		header := &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Uid: 7, Unprivileged: unprivileged}}
		b, err := Encode(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Header: header}}})
		if err != nil || header.GetCaller().GetUnprivileged() != unprivileged {
			t.Fatalf("Encode has returned %v, and left the header %v", err, header)
		}
		return b
	}
	if with, without := encode(true), encode(false); !bytes.Equal(with, without) {
		t.Errorf("the entry is %x, want %x", with, without)
	}
}

// TestGuardsStayOutOfTheLog: one replacing rename stopped the masters of release 0.7.0 during an
// upgrade. The test puts a guard in each place at which a command can have one.
func TestGuardsStayOutOfTheLog(t *testing.T) {
	guard := (&dfsv1.ReplaceGuard{}).ProtoReflect().Descriptor()
	var places [][]protoreflect.FieldDescriptor
	var search func(m protoreflect.MessageDescriptor, path []protoreflect.FieldDescriptor)
	search = func(m protoreflect.MessageDescriptor, path []protoreflect.FieldDescriptor) {
		if m == guard {
			places = append(places, path)
		}
		for i := range m.Fields().Len() {
			if f := m.Fields().Get(i); f.Message() != nil && !slices.Contains(path, f) {
				search(f.Message(), append(slices.Clone(path), f))
			}
		}
	}
	search((&dfsv1.Command{}).ProtoReflect().Descriptor(), nil)
	if len(places) == 0 {
		t.Fatal("no command has a guard")
	}
	for _, path := range places {
		cmd := &dfsv1.Command{}
		m := cmd.ProtoReflect()
		var rename protoreflect.Message
		for _, f := range path {
			rename = m
			if f.IsList() {
				m = m.Mutable(f).List().AppendMutable().Message()
			} else {
				m = m.Mutable(f).Message()
			}
		}
		before := proto.CloneOf(cmd)
		b, err := Encode(cmd)
		if !proto.Equal(cmd, before) {
			t.Errorf("Encode has changed %v to %v", before, cmd)
		}
		rename.Clear(path[len(path)-1])
		logged := &dfsv1.Command{}
		if err = errors.Join(err, proto.Unmarshal(b, logged)); err != nil || !proto.Equal(logged, cmd) {
			t.Errorf("%v becomes %v: %v", before, logged, err)
		}
	}
}
