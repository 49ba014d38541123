package master

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/method"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestTableEqualsSwitches compares the table with the switches that it has replaced.
func TestTableEqualsSwitches(t *testing.T) {
	eachCall(500, func(name string, req, reply proto.Message) {
		for _, a := range []rpc.Answered{{Request: req, Reply: reply}, {Request: req, Err: dfserr.ErrBusy}, {}} {
			if a, b := fmt.Sprint(useOf(a)), fmt.Sprint(useOfOld(a)); a != b {
				t.Fatalf("%s %v: %s, was %s", name, req, a, b)
			}
		}
		if a, b := fmt.Sprint(method.Grows(req)), fmt.Sprint(growsOld(req)); a != b {
			t.Fatalf("%s %v: %s, was %s", name, req, a, b)
		}
	})
}

// useOfOld returns the usage to meter for a call. Its byte counts are those of inline data.
func useOfOld(a rpc.Answered) meter.Use {
	u := meter.Use{Looks: 1}
	if changes(a.Request) {
		u = meter.Use{Changes: 1}
	}
	if a.Err != nil {
		return u
	}
	switch r := a.Request.(type) {
	case *dfsv1.CreateRequest:
		u.Written = int64(len(r.GetData()))
		return u // the reply echoes the data
	case *dfsv1.WriteInlineRequest:
		u.Written = int64(len(r.GetData()))
	case *dfsv1.BatchRequest:
		for _, c := range r.GetChanges() {
			u.Written += int64(len(c.GetCreate().GetData()))
		}
	case *dfsv1.ChangeNamesRequest:
		if r.GetIntents() { // they are counted when the client commits them
			return u
		}
		for _, c := range r.GetChanges() {
			u.Written += int64(len(c.GetCreate().GetData()) + len(c.GetWrite().GetData()))
		}
	}
	if r, ok := a.Reply.(interface{ GetInlineData() []byte }); ok {
		u.Read = int64(len(r.GetInlineData()))
	}
	return u
}

// changes reports whether a request changes files, locks or sessions. The few calls with which
// administrators change the cluster count as reads.
func changes(request any) bool {
	switch r := request.(type) {
	case *dfsv1.BatchRequest:
		return len(r.GetChanges()) > 0
	case *dfsv1.OpenSessionRequest, *dfsv1.CloseSessionRequest, *dfsv1.AccessedRequest:
		return true
	case interface{ GetHeader() *dfsv1.MutationHeader }:
		return true
	}
	return false
}

func growsOld(req any) bool {
	switch r := req.(type) {
	case *dfsv1.CreateRequest, *dfsv1.RenameRequest, *dfsv1.LinkRequest, *dfsv1.SetAttrRequest, *dfsv1.SetXattrRequest, *dfsv1.WriteInlineRequest, *dfsv1.AddChunkRequest:
		return true
	case *dfsv1.BatchRequest:
		return slices.ContainsFunc(r.GetChanges(), func(c *dfsv1.BatchChange) bool { return c.GetRemove() == nil })
	}
	return false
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
