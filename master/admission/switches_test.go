package admission

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/internal/auth"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestTableEqualsSwitches compares the table with the switches that it has replaced.
func TestTableEqualsSwitches(t *testing.T) {
	eachCall(500, func(name string, req, reply proto.Message) {
		for _, v := range []*auth.Peer{nil, {}, {Plain: true}, {Users: auth.Users{Gateway: true}}} {
			if a, b := fmt.Sprint(needsSlot(v, name)), fmt.Sprint(needsSlotOld(v, name)); a != b {
				t.Fatalf("%s %v: %s, was %s", name, req, a, b)
			}
		}
	})
}

// needsSlotOld reports whether a call is subject to admission control. Exempt are peers without an
// identity, chunkservers (clients wait for them) and long polls. So are the periodic calls of an
// idle gateway, which would otherwise keep any member from getting burstSlots.
func needsSlotOld(v *auth.Peer, method string) bool {
	if v == nil || v.Plain || v.Identity.Role == auth.Chunkserver {
		return false
	}
	switch method {
	case dfsv1.Master_AwaitLock_FullMethodName, dfsv1.Master_Watch_FullMethodName:
		return false
	case dfsv1.Master_KeepKeys_FullMethodName, dfsv1.Master_ClusterReport_FullMethodName, dfsv1.Master_ListMasters_FullMethodName:
		return !v.Users.Gateway
	}
	return true
}

// eachCall calls fn with n random requests and replies of each method of package dfs.v1.
func eachCall(n int, fn func(name string, req, reply proto.Message)) {
	rnd := rand.New(rand.NewPCG(1, 2))
	random := func(d protoreflect.MessageDescriptor) proto.Message {
		t, _ := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
		return fillRandomly(rnd, t.New(), 0).Interface()
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("dfs.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := range s.Methods().Len() {
				m := s.Methods().Get(j)
				for range n {
					fn(fmt.Sprintf("/%s/%s", s.FullName(), m.Name()), random(m.Input()), random(m.Output()))
				}
			}
		}
		return true
	})
}

// fillRandomly sets about half of a message's fields to small random values.
func fillRandomly(rnd *rand.Rand, m protoreflect.Message, depth int) protoreflect.Message {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if rnd.IntN(2) == 0 || f.IsMap() || f.Message() != nil && depth > 3 {
			continue
		}
		value := func(zero protoreflect.Value) protoreflect.Value {
			n, text := rnd.IntN(4), []string{"a", "b;c", "security.x", "system.y"}[rnd.IntN(4)]
			switch z := zero.Interface().(type) {
			case protoreflect.Message:
				return protoreflect.ValueOf(fillRandomly(rnd, z, depth+1))
			case bool:
				return protoreflect.ValueOf(true)
			case string:
				return protoreflect.ValueOf(text)
			case []byte:
				return protoreflect.ValueOf([]byte(text))
			case uint32:
				return protoreflect.ValueOf([]uint32{1, 0o040755, 0o100644, 0o120777}[n])
			}
			return protoreflect.ValueOf(reflect.ValueOf(n).Convert(reflect.TypeOf(zero.Interface())).Interface())
		}
		if !f.IsList() {
			m.Set(f, value(m.NewField(f)))
			continue
		}
		for range 1 + rnd.IntN(2) {
			list := m.Mutable(f).List()
			list.Append(value(list.NewElement()))
		}
	}
	return m
}
