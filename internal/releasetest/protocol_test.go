package releasetest

import (
	"fmt"
	"maps"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	dfsv1 "dfs/proto/dfs/v1"
)

// TestProtocol checks the protobuf messages, which earlier releases send and expect and which logs
// and states store. A field may be renamed, but may not change its number or type or be removed.
func TestProtocol(t *testing.T) {
	now := protocol()
	for name, was := range kept(t, ".protocol") {
		mustKeep(t, name, was, now)
	}
}

// protocol records everything that proto/ defines.
func protocol() facts {
	now := facts{}
	protoregistry.GlobalFiles.RangeFilesByPackage(dfsv1.File_dfs_v1_common_proto.Package(), func(file protoreflect.FileDescriptor) bool {
		noteMessages(now, file.Messages())
		noteEnums(now, file.Enums())
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				m := methods.Get(j)
				now["method "+string(m.FullName())] = fmt.Sprintf("%s to %s, streams %v %v", m.Input().FullName(), m.Output().FullName(), m.IsStreamingClient(), m.IsStreamingServer())
			}
		}
		return true
	})
	return now
}

func noteMessages(now facts, messages protoreflect.MessageDescriptors) {
	for i := range messages.Len() {
		m := messages.Get(i)
		noteMessages(now, m.Messages())
		noteEnums(now, m.Enums())
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			text := fmt.Sprintf("%v %v", f.Cardinality(), f.Kind())
			switch {
			case f.Message() != nil:
				text += " " + string(f.Message().FullName())
			case f.Enum() != nil:
				text += " " + string(f.Enum().FullName())
			}
			if f.HasPresence() {
				text += ", may be absent"
			}
			now[fmt.Sprintf("field %s %d", m.FullName(), f.Number())] = text
		}
	}
}

func noteEnums(now facts, enums protoreflect.EnumDescriptors) {
	for i := range enums.Len() {
		e := enums.Get(i)
		for j := range e.Values().Len() {
			v := e.Values().Get(j)
			now[fmt.Sprintf("value %s %d", e.FullName(), v.Number())] = string(v.Name())
		}
	}
}

// newCommandFields has the fields of commands that the last release lacks, and what keeps each out
// of the log while a master of that release may still have to apply it.
var newCommandFields = map[protoreflect.FullName]string{
	"dfs.v1.Caller.unprivileged":             "fsm.Encode removes it",
	"dfs.v1.RenameRequest.guard":             "fsm.Encode removes it",
	"dfs.v1.ServerCommand.machine":           "reports.recordMachine sets it only from fsm.LevelMachines on",
	"dfs.v1.ServerEventCommand.absent_disks": "reports.diskEvent sets it only from fsm.LevelAbsentDisks on",
	"dfs.v1.Command.keep_orphans":            "gc.RecordKept proposes it only from fsm.LevelKeptForUnheard on",
}

// TestNewFieldsAwaitTheLevel: a master stops at a field that it does not know. Commands contain the
// clients' requests, so a new field of a request can stop the older masters during an upgrade.
func TestNewFieldsAwaitTheLevel(t *testing.T) {
	released := facts{}
	for _, was := range kept(t, ".protocol") {
		maps.Copy(released, was)
	}
	seen := map[protoreflect.FullName]bool{}
	var check func(m protoreflect.MessageDescriptor)
	check = func(m protoreflect.MessageDescriptor) {
		if seen[m.FullName()] {
			return
		}
		seen[m.FullName()] = true
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			_, known := released[fmt.Sprintf("field %s %d", m.FullName(), f.Number())]
			if !known && newCommandFields[f.FullName()] == "" {
				t.Errorf("%s is new: keep it out of the log below its apply level, and list it in newCommandFields", f.FullName())
			}
			if known && f.Message() != nil {
				check(f.Message())
			}
		}
	}
	check((&dfsv1.Command{}).ProtoReflect().Descriptor())
}
