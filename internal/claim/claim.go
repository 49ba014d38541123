// Package claim finds the parts of messages that authorization concerns: the users for which a
// request acts, the requests nested in it, and the attributes in a reply. Package method finds the
// inodes that a request names. The package also encodes chunk configurations for sealing. It has no
// state, is implementation and may change.
package claim

import (
	"encoding/binary"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	dfsv1 "dfs/proto/dfs/v1"
)

// Callers calls fn with each caller in a request. fn may modify them.
func Callers(req any, fn func(*dfsv1.Caller)) {
	found := func(c *dfsv1.Caller) {
		if c != nil {
			fn(c)
		}
	}
	if r, ok := req.(interface{ GetCaller() *dfsv1.Caller }); ok {
		found(r.GetCaller())
	}
	if r, ok := req.(interface{ GetHeader() *dfsv1.MutationHeader }); ok {
		found(r.GetHeader().GetCaller())
	}
	if r, ok := req.(interface{ GetChanges() []*dfsv1.NameChange }); ok {
		for _, c := range r.GetChanges() {
			found(c.GetCaller())
		}
	}
}

// NameCaller sets the caller to who in a request that has a caller field and leaves it empty.
func NameCaller(req any, who *dfsv1.Caller) {
	if r, ok := req.(interface{ GetHeader() *dfsv1.MutationHeader }); ok && r.GetHeader() != nil {
		req = r.GetHeader()
	}
	if r, ok := req.(interface {
		proto.Message
		GetCaller() *dfsv1.Caller
	}); ok && r.GetCaller() == nil {
		m := r.ProtoReflect()
		m.Set(m.Descriptor().Fields().ByName("caller"), protoreflect.ValueOfMessage(who.ProtoReflect()))
	}
}

// Change returns the request inside a write-back change, or nil.
func Change(c *dfsv1.NameChange) any {
	switch c := c.GetChange().(type) {
	case *dfsv1.NameChange_Create:
		return c.Create
	case *dfsv1.NameChange_Remove:
		return c.Remove
	case *dfsv1.NameChange_Rename:
		return c.Rename
	case *dfsv1.NameChange_Link:
		return c.Link
	case *dfsv1.NameChange_Write:
		return c.Write
	case *dfsv1.NameChange_SetAttr:
		return c.SetAttr
	case *dfsv1.NameChange_Commit:
		return c.Commit
	}
	return nil
}

// Batched returns the request inside a change of a batch, or nil.
func Batched(c *dfsv1.BatchChange) any {
	switch c := c.GetChange().(type) {
	case *dfsv1.BatchChange_Create:
		return c.Create
	case *dfsv1.BatchChange_Remove:
		return c.Remove
	case *dfsv1.BatchChange_Rename:
		return c.Rename
	case *dfsv1.BatchChange_Link:
		return c.Link
	case *dfsv1.BatchChange_SetAttr:
		return c.SetAttr
	case *dfsv1.BatchChange_SetXattr:
		return c.SetXattr
	}
	return nil
}

// Refuse clears the directory of a write-back change. The state machine then rejects that change,
// as if it had no delegation, and leaves the others in the request alone.
func Refuse(c *dfsv1.NameChange) {
	c.Home = 0
	switch r := Change(c).(type) {
	case *dfsv1.CreateRequest:
		r.Parent = nil
	case *dfsv1.RemoveRequest:
		r.Parent = nil
	case *dfsv1.RenameRequest:
		r.OldParent = nil
	case *dfsv1.LinkRequest:
		r.Parent = nil
	}
}

// Refused reports whether a write-back change lacks a directory, as it does after Refuse.
func Refused(c *dfsv1.NameChange) bool { return slices.Contains(Dirs(c), 0) }

// Dirs returns the directories that a write-back change names, and whose delegations it needs.
func Dirs(c *dfsv1.NameChange) []uint64 {
	switch r := Change(c).(type) {
	case *dfsv1.CreateRequest:
		return []uint64{r.GetParent().GetInode()}
	case *dfsv1.RemoveRequest:
		return []uint64{r.GetParent().GetInode()}
	case *dfsv1.RenameRequest:
		return []uint64{r.GetOldParent().GetInode(), r.GetNewParent().GetInode()}
	case *dfsv1.LinkRequest:
		return []uint64{r.GetParent().GetInode(), c.GetHome()}
	}
	return []uint64{c.GetHome()}
}

// Attrs calls fn with the attributes of each inode in a reply.
func Attrs(reply any, fn func(*dfsv1.Attr)) {
	found := func(list ...*dfsv1.Attr) {
		for _, a := range list {
			if a != nil {
				fn(a)
			}
		}
	}
	if r, ok := reply.(interface{ GetAttr() *dfsv1.Attr }); ok {
		found(r.GetAttr())
	}
	if r, ok := reply.(interface{ GetChanged() []*dfsv1.Attr }); ok {
		found(r.GetChanged()...)
	}
	if r, ok := reply.(*dfsv1.ReadDirReply); ok {
		found(r.GetDir())
	}
	switch r := reply.(type) {
	case *dfsv1.GetChunksReply:
		for _, other := range r.GetPrefetched() {
			found(other.GetAttr())
		}
	case *dfsv1.CreateSnapshotReply:
		found(r.GetSnapshot().GetAttr())
	case *dfsv1.ListSnapshotsReply:
		found(r.GetDir().GetAttr())
		for _, s := range r.GetSnapshots() {
			found(s.GetAttr())
		}
	case *dfsv1.ListSnapshotDirsReply:
		for _, d := range r.GetDirs() {
			found(d.GetAttr())
		}
	case *dfsv1.ClusterReportReply:
		for _, d := range r.GetSnapshots().GetFailing() {
			found(d.GetAttr())
		}
	}
}

// Config returns a canonical encoding of a chunk configuration, without the replicas' addresses.
// Two encodings are equal exactly if the configurations are.
func Config(c *dfsv1.ChunkConfig) []byte {
	born := uint64(0)
	if c.GetBorn() {
		born = 1
	}
	var b []byte
	for _, n := range []uint64{
		c.GetChunk(), c.GetVersion(), uint64(c.GetChunkSize()), uint64(c.GetReplication()),
		uint64(c.GetIndex()), c.GetInode(), born, uint64(c.GetCutLength()), c.GetCutVersion(), uint64(len(c.GetSeed())),
	} {
		b = binary.AppendUvarint(b, n)
	}
	b = append(b, c.GetSeed()...)
	for _, r := range c.GetReplicas() {
		b = binary.BigEndian.AppendUint64(b, r.GetServer())
	}
	if len(c.GetPins()) == 0 && !c.GetOwnerless() && c.GetAsOf() == 0 && c.GetStripe() == nil {
		return b // as in releases without snapshots
	}
	b = binary.BigEndian.AppendUint64(b, 0) // ends the replicas, because no server has id 0
	b = strconv.AppendBool(b, c.GetOwnerless())
	b = binary.AppendUvarint(b, c.GetAsOf())
	for _, pin := range c.GetPins() {
		b = binary.AppendUvarint(b, pin)
	}
	if s := c.GetStripe(); s != nil { // a stripe never changes, so its id stands for it
		b = binary.AppendUvarint(append(b, 0), s.GetId()) // no pin is 0
	}
	return b
}
