package method

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/internal/event"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestEveryMethodHasARow also fails for a row whose method is gone.
func TestEveryMethodHasARow(t *testing.T) {
	rows := maps.Clone(table())
	eachCall(1, func(name string, req, _ proto.Message) {
		switch r := rows[name]; {
		case r == nil || len(r.roles) == 0:
			t.Errorf("%s needs a row with roles in table.go", name)
		case byRequest()[reflect.TypeOf(req)] != r:
			t.Errorf("%s shares its request type with another method, but rows are found by that type", name)
		}
		delete(rows, name)
	})
	for name := range rows {
		if strings.HasPrefix(name, "/dfs.v1.") {
			t.Errorf("%s has a row, but no such method exists", name)
		}
	}
}

// TestCellsFitTheirRows evaluates every cell. One that is written for another request panics.
func TestCellsFitTheirRows(t *testing.T) {
	eachCall(20, func(name string, req, reply proto.Message) {
		NeedsOf(req)
		Closes(req)
		OpenFile(req)
		Locks(req)
		InlineBytes(req, reply)
		Inodes(req, func(uint64, *uint64) {})
		Audit(&event.Event{}, req, reply)
		Audit(&event.Event{}, req, nil)
		if Grows(req) && (!Mutates(req) || NeedsOf(req) != NeedsWrite) {
			t.Errorf("%s grows the metadata, but counts as a read", name)
		}
	})
}

// eachCall calls fn with n random requests and replies of each method of package dfs.v1.
func eachCall(n int, fn func(name string, req, reply proto.Message)) {
	rnd := rand.New(rand.NewPCG(1, 2))
	random := func(d protoreflect.MessageDescriptor) proto.Message {
		t, _ := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
		return fill(rnd, t.New(), 0).Interface()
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

// fill sets about half of a message's fields to small random values.
func fill(rnd *rand.Rand, m protoreflect.Message, depth int) protoreflect.Message {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if rnd.IntN(2) == 0 || f.IsMap() || f.Message() != nil && depth > 3 {
			continue
		}
		value := func(zero protoreflect.Value) protoreflect.Value {
			n, text := rnd.IntN(4), []string{"a", "b;c", "security.x", "system.y"}[rnd.IntN(4)]
			switch z := zero.Interface().(type) {
			case protoreflect.Message:
				return protoreflect.ValueOf(fill(rnd, z, depth+1))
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

// A gateway on a read-only machine polls these for its overview.
func TestReadOnlyClientsMaySeeReports(t *testing.T) {
	for _, req := range []any{&dfsv1.StatFsRequest{}, &dfsv1.ClusterReportRequest{}, &dfsv1.ListMastersRequest{}} {
		if NeedsOf(req) != NeedsRead {
			t.Errorf("%T is refused", req)
		}
	}
}

// TestRefusalsAreAudited: a reply that carries a refusal must not be logged as a success.
func TestRefusalsAreAudited(t *testing.T) {
	eachCall(20, func(name string, req, reply proto.Message) {
		var e event.Event
		Audit(&e, req, reply)
		if r, ok := reply.(interface{ GetRefusal() string }); ok && r.GetRefusal() != "" && e.Op != "" && e.Error == "" {
			t.Errorf("%s: a refused %s is logged without an error", name, e.Op)
		}
	})
}

func TestAuditShowsProvisionersAndPrefixes(t *testing.T) {
	for req, want := range map[*dfsv1.MakeTokenRequest][2]string{
		{Role: "client", Name: "k8s", Users: ";path=/k8s", Provisioner: true}: {"client/k8s", ";path=/k8s;provisioner"},
		{Role: "client", NamePrefix: "k8s", Users: ";path=/k8s"}:              {"client/k8s-*", ";path=/k8s"},
	} {
		var e event.Event
		if Audit(&e, req, nil); !reflect.DeepEqual(e.Src, event.Text(want[0])) || !reflect.DeepEqual(e.Dst, event.Text(want[1])) {
			t.Errorf("logged %+v and %+v, want %q", e.Src, e.Dst, want)
		}
	}
}
