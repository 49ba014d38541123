package listing

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestPageHasEveryAttribute checks that a directory page has every attribute that stat returns.
// Values are random, so that some columns stay unallocated for a while.
func TestPageHasEveryAttribute(t *testing.T) {
	const n = 40
	rng := rand.New(rand.NewPCG(1, 2))
	maybe := func() int64 {
		if rng.IntN(3) > 0 {
			return 0
		}
		return rng.Int64()
	}
	p := newDirPage(&dfsv1.Attr{}, n+5)
	var want []*dfsv1.Attr
	for i := range n {
		inode := &namespace.Inode{Mode: 0o120777, Parent: 1}
		if i%4 != 0 {
			inode.Mode = 0o100644
		} else {
			inode.Target = bytes.Repeat([]byte{'t'}, rng.IntN(5))
		}
		inode.UID, inode.GID, inode.Nlink, inode.Rdev = uint32(maybe()), uint32(maybe()), uint32(maybe()), uint32(maybe())
		inode.Length, inode.Atime, inode.Mtime, inode.Ctime, inode.Btime = maybe(), maybe(), -maybe(), maybe(), maybe()
		inode.ChunkSizeLog2, inode.Replication, inode.Chunks = 20+uint32(rng.IntN(10)), uint32(rng.IntN(5)), maybe()
		inode.Version, inode.Xattrs, inode.Holes, inode.TailOpen = dfs.Index(maybe()), uint32(maybe()), maybe(), maybe() > 0
		id := dfs.InodeID(i + 1)
		if !p.add([]byte("name"), namespace.Dentry{Inode: id}, inode) {
			t.Fatal("full")
		}
		want = append(want, schema.AttrOf(id, inode))
	}
	page := p.page()
	e := page.Entries
	for _, o := range page.Open {
		if !proto.Equal(o.Attr, want[o.At]) {
			t.Errorf("open entry %d is %v, want %v", o.At, o.Attr, want[o.At])
		}
		o.Attr.LengthIsBound, o.Attr.Length = true, 77
		SetEntry(e, o.At, o.Attr)
		want[o.At] = o.Attr
	}
	if len(page.Open) == 0 {
		t.Fatal("no tail was open")
	}
	// By name, so that an attribute without a column is noticed.
	columns := reflect.ValueOf(e).Elem()
	fields := reflect.TypeFor[dfsv1.Attr]()
	targets := e.GetSymlinkTargets()
	for i, a := range want {
		for f := range fields.NumField() {
			field := fields.Field(f)
			value := reflect.ValueOf(a).Elem().Field(f)
			switch {
			case !field.IsExported(), field.Name == "TailOpen": // the master completes those itself
				continue
			case field.Name == "WritesWatched": // only a writer needs it, which asks for the file itself
				continue
			case field.Name == "SymlinkTarget":
				size := e.GetSymlinkTargetBytes()[i]
				if !bytes.Equal(targets[:size], a.GetSymlinkTarget()) {
					t.Errorf("target of entry %d is %q, want %q", i, targets[:size], a.GetSymlinkTarget())
				}
				targets = targets[size:]
				continue
			}
			column := columns.FieldByName(field.Name)
			if !column.IsValid() {
				t.Fatalf("there is no column for %s", field.Name)
			}
			if column.Len() == 0 && value.IsZero() {
				continue
			}
			if column.Len() != n || !column.Index(i).Equal(value) {
				t.Errorf("%s of entry %d: %v of %d, want %v", field.Name, i, column.Index(i), column.Len(), value)
			}
		}
	}
	if len(targets) > 0 {
		t.Errorf("%d bytes of targets are left", len(targets))
	}
}

// TestPageIsBoundedInBytes: long names and targets end a page before its number of entries does.
func TestPageIsBoundedInBytes(t *testing.T) {
	p := newDirPage(&dfsv1.Attr{}, maxPage)
	name, n := []byte(strings.Repeat("n", dfs.NameMax)), &namespace.Inode{Mode: 0o120777, Target: make([]byte, dfs.SymlinkMax)}
	for p.add(name, namespace.Dentry{Inode: 7}, n) {
	}
	page := p.page()
	if size := proto.Size(page.Entries); page.End || size > maxPageBytes || size < maxPageBytes*3/4 {
		t.Errorf("a page of %d bytes, end %t", size, page.End)
	}
	if count := len(page.Entries.GetInode()); count != len(page.Entries.GetNameBytes()) || count == 0 || count == maxPage {
		t.Errorf("%d entries", count)
	}
}
