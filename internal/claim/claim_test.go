package claim_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/internal/claim"
	"dfs/internal/method"
	dfsv1 "dfs/proto/dfs/v1"
)

// messages returns every request, or reply, of the client service, filled in, with one message for
// each alternative of a oneof.
func messages(t *testing.T, of func(protoreflect.MethodDescriptor) protoreflect.MessageDescriptor) []proto.Message {
	t.Helper()
	var list []proto.Message
	methods := dfsv1.File_dfs_v1_master_proto.Services().ByName("Master").Methods()
	for i := range methods.Len() {
		kind, err := protoregistry.GlobalTypes.FindMessageByName(of(methods.Get(i)).FullName())
		if err != nil {
			t.Fatal(err)
		}
		choices := 1
		if kind.Descriptor().Name() == "ChangeNamesRequest" {
			choices = dfsv1.File_dfs_v1_master_proto.Messages().ByName("NameChange").Oneofs().Get(0).Fields().Len()
		}
		for choice := range choices {
			m := kind.New()
			fill(m, nil, choice, new(uint64))
			list = append(list, m.Interface())
		}
	}
	return list
}

// fill sets every number in a message to another one, with a list of one element in each list. via
// is the field that holds m. A message that contains its own type gets one such level.
func fill(m protoreflect.Message, via protoreflect.FieldDescriptor, choice int, last *uint64) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if one := f.ContainingOneof(); one != nil && !one.IsSynthetic() && one.Fields().Get(choice%one.Fields().Len()) != f {
			continue
		}
		switch {
		case f == via:
		case f.Message() != nil && f.IsList():
			fill(m.Mutable(f).List().AppendMutable().Message(), f, choice, last)
		case f.Message() != nil:
			fill(m.Mutable(f).Message(), f, choice, last)
		case f.Kind() == protoreflect.Uint64Kind && !f.IsList():
			*last++
			m.Set(f, protoreflect.ValueOfUint64(*last))
		}
	}
}

// visit calls fn with a message and all that are in it. It does not look into headers of requests
// within requests, which are ignored, nor into a rename's within a request.
func visit(m protoreflect.Message, path string, fn func(path string, m protoreflect.Message)) {
	fn(path, m)
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		next := path + "." + string(f.Name())
		switch {
		case f.Message() == nil || f.Name() == "header" && path != string(m.Descriptor().Name()):
		case f.IsList():
			for i := range v.List().Len() {
				visit(v.List().Get(i).Message(), next, fn)
			}
		default:
			visit(v.Message(), next, fn)
		}
		return true
	})
}

// TestNothingIsOverlooked: the package finds every caller in a request, every inode number that has
// a permit, and every inode whose attributes are in a reply.
func TestNothingIsOverlooked(t *testing.T) {
	seen := 0
	for _, req := range messages(t, protoreflect.MethodDescriptor.Input) {
		callers, permits := map[*dfsv1.Caller]bool{}, map[*uint64]bool{}
		claim.Callers(req, func(c *dfsv1.Caller) { callers[c] = true })
		method.Inodes(req, func(_ uint64, permit *uint64) {
			permits[permit] = true
			*permit = 99
		})
		visit(req.ProtoReflect(), string(req.ProtoReflect().Descriptor().Name()), func(path string, m protoreflect.Message) {
			if c, ok := m.Interface().(*dfsv1.Caller); ok {
				if seen++; !callers[c] {
					t.Errorf("the caller at %s is not found", path)
				}
			}
			permit := m.Descriptor().Fields().ByName("permit")
			if permit == nil || permit.Kind() != protoreflect.Fixed64Kind {
				return
			}
			if seen++; m.Get(permit).Uint() != 99 {
				t.Errorf("the permit at %s is not found", path)
			}
		})
	}
	for _, reply := range messages(t, protoreflect.MethodDescriptor.Output) {
		attrs := map[*dfsv1.Attr]bool{}
		claim.Attrs(reply, func(a *dfsv1.Attr) { attrs[a] = true })
		visit(reply.ProtoReflect(), string(reply.ProtoReflect().Descriptor().Name()), func(path string, m protoreflect.Message) {
			if a, ok := m.Interface().(*dfsv1.Attr); ok {
				if seen++; !attrs[a] {
					t.Errorf("the attributes at %s are not found", path)
				}
			}
		})
	}
	if seen < 80 {
		t.Errorf("only %d looked at", seen)
	}
}

// byNumber are the requests that name an inode and need no permit for it, and why.
var byNumber = map[string]string{
	"CloseRequest.inode":           "takes back what the session has",
	"Condition.inode":              "is compared with what ref leads to",
	"BehindRight.inode":            "counts only for the session that has the right",
	"KeepAliveRequest.open_inodes": "its permit is in open_permits",
	"NameChange.inode":             "reserved for the session",
	"FileContent.inode":            "the master refuses every request that has one",
	"NewContent.inode":             "reserved for the session",
	"NewContent.home":              "counts only for the session that has the right",
	"NameChange.home":              "counts only with a right",
	"SetExpiryRequest.home":        "is the name of a directory, not a number",
	"MutationHeader.covers":        "what the sender has cached itself",
	"TruncateRequest.handle_inode": "has that of ref",
}

// TestNumbersHavePermits: a field that names an inode in a request has a permit, or a reason to
// have none.
func TestNumbersHavePermits(t *testing.T) {
	var missing []string
	for _, req := range messages(t, protoreflect.MethodDescriptor.Input) {
		visit(req.ProtoReflect(), "", func(_ string, m protoreflect.Message) {
			fields := m.Descriptor().Fields()
			for i := range fields.Len() {
				name := fields.Get(i).Name()
				about := fmt.Sprintf("%s.%s", m.Descriptor().Name(), name)
				names := name == "inode" || name == "home" || name == "covers" || name == "open_inodes" || name == "handle_inode"
				if names && (name != "inode" || fields.ByName("permit") == nil) && byNumber[about] == "" {
					missing = append(missing, about)
				}
			}
		})
	}
	slices.Sort(missing)
	if missing = slices.Compact(missing); len(missing) > 0 {
		t.Errorf("without a permit: %v", missing)
	}
}

// TestConfig: any change of a configuration changes the sealed text, except for addresses and the
// seals themselves.
func TestConfig(t *testing.T) {
	m := (&dfsv1.ChunkConfig{}).ProtoReflect()
	fill(m, nil, 0, new(uint64))
	whole := m.Interface().(*dfsv1.ChunkConfig)
	before := claim.Config(whole)
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f, changed := fields.Get(i), proto.CloneOf(whole).ProtoReflect()
		if f.Name() == "since" { // only clients read it
			continue
		}
		switch f.Kind() {
		case protoreflect.Uint64Kind:
			if f.IsList() {
				changed.Mutable(f).List().Append(protoreflect.ValueOfUint64(99))
			} else {
				changed.Set(f, protoreflect.ValueOfUint64(99))
			}
		case protoreflect.Int64Kind:
			changed.Set(f, protoreflect.ValueOfInt64(99))
		case protoreflect.Uint32Kind:
			changed.Set(f, protoreflect.ValueOfUint32(99))
		case protoreflect.BoolKind:
			changed.Set(f, protoreflect.ValueOfBool(true))
		case protoreflect.BytesKind:
			changed.Set(f, protoreflect.ValueOfBytes([]byte("x")))
		case protoreflect.MessageKind:
			if f.IsList() {
				changed.Mutable(f).List().AppendMutable()
			} else {
				changed.Clear(f)
			}
		default:
			t.Fatalf("%s is of a kind that this test does not change", f.Name())
		}
		if bytes.Equal(claim.Config(changed.Interface().(*dfsv1.ChunkConfig)), before) {
			t.Errorf("%s can be changed", f.Name())
		}
	}
	moved := proto.CloneOf(whole)
	moved.Replicas[0].Addr, moved.Replicas[0].Alive, moved.Replicas[0].Permit = "elsewhere", true, []byte("seal")
	if !bytes.Equal(claim.Config(moved), before) {
		t.Error("an address is sealed")
	}
}
