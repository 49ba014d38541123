package method

import (
	"reflect"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/internal/dfs"
	"dfs/internal/event"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// Pseudo-roles, in addition to the names of the roles of package auth.
const (
	// Newcomers matches every encrypted connection, with or without a certificate.
	Newcomers = "newcomers"
	// Anybody also matches unencrypted connections.
	Anybody = "anybody"
	// Provisioners matches the clients that manage a subtree. Package callauth limits their
	// requests.
	Provisioners = "provisioners"
)

// Slot says whether a call occupies an admission slot at the leader.
type Slot int

// The rules for slots.
const (
	TakesSlot   Slot = iota
	NoSlot           // never: it only waits, or followers make it periodically
	GatewayPoll      // not if it comes from a gateway, which makes it periodically even when idle
)

// Needs says what a request needs from a client that may only read.
type Needs int

// Like the client of a read-only NFS export, such a client may only read and take shared locks.
const (
	NeedsWrite Needs = iota
	NeedsRead
	NeedsExclusiveLock
)

// AnyAccess matches any way of opening a file. A machine must read a file that its user may write
// or execute.
const AnyAccess = permission.Read | permission.Write | permission.Exec

// row describes one RPC. Only roles is required. The exported function of a column's name says what
// the column means, and what holds if it is empty.
type row struct {
	roles []string
	slot  Slot

	needs   func(req any) Needs
	mutates func(req any) bool
	grows   func(req any) bool
	closes  func(req any) bool

	inodes   func(req any, fn InodeFunc)
	parts    func(req any) []any // nested requests, whose inodes count as its own
	openFile func(req any) permission.Access
	locks    func(req any) bool

	written func(req any) int
	echoes  bool // the inline data in the reply is not a read
	audit   func(e *event.Event, req, reply any)
}

// InodeFunc gets an inode that a request names, and a pointer to its permit.
type InodeFunc = func(inode uint64, permit *uint64)

// byRequest has the rows of package dfs.v1, by the type of their requests.
var byRequest = sync.OnceValue(func() map[reflect.Type]*row {
	rows := map[reflect.Type]*row{}
	for name, r := range table() {
		d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name[1:], "/", ".")))
		if m, ok := d.(protoreflect.MethodDescriptor); ok && strings.HasPrefix(name, "/dfs.v1.") {
			t, _ := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName()) // registered along with its method
			rows[reflect.TypeOf(t.Zero().Interface())] = r
		}
	}
	return rows
})

// rowOf returns the row of a request, or an empty one for any other value.
func rowOf(req any) row {
	if r := byRequest()[reflect.TypeOf(req)]; r != nil {
		return *r
	}
	return row{}
}

// Roles returns a new map from each method ("/package.Service/Method") to the roles that may call
// it. Handlers check everything else, for example that a chunkserver acts only in its own name.
func Roles() map[string][]string {
	roles := map[string][]string{}
	for name, r := range table() {
		roles[name] = slices.Clone(r.roles)
	}
	return roles
}

// SlotOf returns the rule for a method's admission slot.
func SlotOf(name string) Slot {
	if r := table()[name]; r != nil {
		return r.slot
	}
	return TakesSlot
}

// NeedsOf returns what a request needs from a read-only client. The default is NeedsWrite.
func NeedsOf(req any) Needs { return cell(rowOf(req).needs, req) }

// Mutates reports whether the metrics count a request as a change of files, locks or sessions. The
// few calls with which administrators change the cluster count as reads.
func Mutates(req any) bool { return cell(rowOf(req).mutates, req) }

// Grows reports whether a request grows the metadata, and so is refused while the masters' disks
// are nearly full.
func Grows(req any) bool { return cell(rowOf(req).grows, req) }

// Closes reports whether a request is part of closing a file, which a gateway must be able to do
// even after the key has expired.
func Closes(req any) bool { return cell(rowOf(req).closes, req) }

// Inodes calls fn with each inode that a request names by number. A path from the root names no
// inode, and the root's own number needs no permit. The fields ref and parent need no entry in the
// table.
func Inodes(req any, fn InodeFunc) {
	if r, ok := req.(interface{ GetRef() *dfsv1.Ref }); ok {
		refs(fn, r.GetRef())
	}
	if r, ok := req.(interface{ GetParent() *dfsv1.Ref }); ok {
		refs(fn, r.GetParent())
	}
	row := rowOf(req)
	if row.inodes != nil {
		row.inodes(req, fn)
	}
	for _, part := range cell(row.parts, req) {
		Inodes(part, fn)
	}
}

// OpenFile returns the open file that a request concerns, and the access that it needs. It returns
// inode 0 for a request that is checked against its caller instead.
func OpenFile(req any) (dfs.InodeID, permission.Access) {
	if want := cell(rowOf(req).openFile, req); want != 0 {
		return fileOf(req), want
	}
	return 0, 0
}

// Locks returns the inode whose locks a request takes, awaits or inspects. ok is false for other
// requests, including those that unlock or leave a queue.
func Locks(req any) (id dfs.InodeID, ok bool) {
	if cell(rowOf(req).locks, req) {
		return fileOf(req), true
	}
	return 0, false
}

// InlineBytes returns how much inline data a successful call has written and read.
func InlineBytes(req, reply any) (written, read int64) {
	row := rowOf(req)
	if r, ok := reply.(interface{ GetInlineData() []byte }); ok && !row.echoes {
		read = int64(len(r.GetInlineData()))
	}
	if r, ok := reply.(*dfsv1.GetChunksReply); ok {
		for _, file := range r.GetPrefetched() {
			read += int64(len(file.GetInlineData()))
		}
	}
	return int64(cell(row.written, req)), read
}

// Audit fills in what a call did. It leaves e.Op empty for a request that is not audited. reply may
// be nil.
func Audit(e *event.Event, req, reply any) {
	if describe := rowOf(req).audit; describe != nil {
		describe(e, req, reply)
	}
}

// cell evaluates a column for a request. An empty one gives the zero value.
func cell[T any](column func(req any) T, req any) (value T) {
	if column != nil {
		value = column(req)
	}
	return value
}

// fileOf returns the inode that a request about an open file names.
func fileOf(req any) dfs.InodeID {
	switch r := req.(type) {
	case *dfsv1.TruncateRequest:
		return dfs.InodeID(r.GetHandleInode())
	case *dfsv1.OpenRequest:
		return dfs.InodeID(r.GetRef().GetInode())
	}
	return dfs.InodeID(req.(interface{ GetInode() uint64 }).GetInode())
}

func refs(fn InodeFunc, list ...*dfsv1.Ref) {
	for _, r := range list {
		if r.GetInode() != 0 {
			fn(r.Inode, &r.Permit)
		}
	}
}
