package fsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/listing"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// names returns the names of a page.
func names(p listing.Page) []string {
	var out []string
	rest := string(p.Entries.GetNames())
	for _, n := range p.Entries.GetNameBytes() {
		out, rest = append(out, rest[:n]), rest[n:]
	}
	return out
}

func TestReadDirPages(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "d")
	for i := range 25 {
		m.mkfile("/d", fmt.Sprintf("f%02d", i))
	}
	v := m.view()
	defer v.Close()
	m.must(removeCmd("/d", "f03", dfsv1.RemoveRequest_FILE)) // after the view began
	var all []string
	var after []byte
	for pages := 1; ; pages++ {
		p, err := listing.ReadDir(v.Records(), CallerOf(&dfsv1.Caller{}), RefOf(&dfsv1.Ref{Path: []byte("d")}), after, 10, false)
		if err != nil {
			t.Fatal(err)
		}
		for i, name := range names(p) {
			all = append(all, name)
			if p.Entries.GetReplication()[i] != dfs.DefaultReplication || p.Entries.GetNlink()[i] != 1 {
				t.Error(p.Entries)
			}
		}
		if p.Dir.GetMode() != 0o40755 {
			t.Error(p.Dir)
		}
		if p.End {
			if pages != 3 {
				t.Errorf("%d pages", pages)
			}
			break
		}
		after = []byte(all[len(all)-1])
	}
	if len(all) != 25 || !slices.IsSorted(all) {
		t.Error(all)
	}
}

func TestReadDirPermissions(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "d")
	m.mkfile("/d", "f")
	chmod := func(mode uint32) {
		m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: &dfsv1.Ref{Path: []byte("d")}, Mode: &mode}}})
	}
	read := func(c *dfsv1.Caller, path string, namesOnly bool) (listing.Page, error) {
		v := m.view()
		defer v.Close()
		return listing.ReadDir(v.Records(), CallerOf(c), RefOf(&dfsv1.Ref{Path: []byte(path)}), nil, 0, namesOnly)
	}
	chmod(0o744)
	// Names need read permission; attributes search permission as well.
	p, err := read(&dfsv1.Caller{Uid: 9, Gid: 9}, "d", false)
	if err != nil || len(names(p)) != 1 || p.Entries.GetMode()[0] != namespace.TypeRegular || p.Entries.GetInode()[0] == 0 {
		t.Error(p, err)
	}
	chmod(0o711)
	if _, err := read(&dfsv1.Caller{Uid: 9, Gid: 9}, "d", false); !errors.Is(err, dfserr.ErrPermission) {
		t.Error(err)
	}
	if p, err := read(&dfsv1.Caller{}, "d", true); err != nil || len(p.Entries.GetNlink()) != 0 {
		t.Error(p, err)
	}
	if _, err := read(&dfsv1.Caller{}, "d/f", false); !errors.Is(err, dfserr.ErrNotDir) {
		t.Error(err)
	}
	// A request without a caller does not run as root.
	if _, err := read(nil, "d", false); !errors.Is(err, dfserr.ErrPermission) {
		t.Error(err)
	}
}

func TestOpen(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "d")
	m.mkfile("/d", "f")
	m.inView(func(v *View) {
		user := &dfsv1.Caller{Uid: 9, Gid: 9}
		file, dir := &dfsv1.Ref{Path: []byte("d/f")}, &dfsv1.Ref{Path: []byte("d")}
		if id, n, err := v.Open(&dfsv1.OpenRequest{Caller: user, Ref: file, Read: true}); err != nil || !n.IsRegular() || id != 3 {
			t.Error(id, n, err)
		}
		if _, _, err := v.Open(&dfsv1.OpenRequest{Caller: user, Ref: file, Read: true, Write: true}); !errors.Is(err, dfserr.ErrPermission) {
			t.Error(err)
		}
		if _, _, err := v.Open(&dfsv1.OpenRequest{Caller: &dfsv1.Caller{}, Ref: dir, Read: true, Write: true}); !errors.Is(err, dfserr.ErrIsDir) {
			t.Error(err)
		}
		if _, err := v.Attr(99); !errors.Is(err, dfserr.ErrStaleInode) {
			t.Error(err)
		}
	})
}

func TestFileConfigs(t *testing.T) {
	m := newMachine(t)
	f, empty := m.mkfile("/", "f"), m.mkfile("/", "empty")
	for _, i := range []int64{0, 1, 4, 9} {
		m.addChunk(f, i, 0)
	}
	m.inView(func(v *View) {
		for _, c := range []struct {
			first int64
			count int
			want  []int64
		}{
			{0, 1, []int64{0}},
			{1, 2, []int64{1}},
			{2, 2, nil},
			{0, 1024, []int64{0, 1, 4, 9}},
			{1, 4, []int64{1, 4}},
			{5, 3, nil},
			{9, 5, []int64{9}},
			{10, 5, nil},
			{3, 0, nil},
		} {
			configs, err := v.FileConfigs(dfs.InodeID(f), c.first, c.count)
			var got []int64
			for _, x := range configs {
				got = append(got, x.GetIndex())
				if len(x.GetReplicas()) != 3 || x.GetInode() != f || x.GetChunkSize() != dfs.DefaultChunkSize {
					t.Error(x)
				}
			}
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("%+v: got %v, %v", c, got, err)
			}
		}
		if _, err := v.FileConfigs(dfs.InodeID(f), -1, 1); !errors.Is(err, dfserr.ErrInvalid) {
			t.Error(err)
		}
		if last, err := v.lastConfig(dfs.InodeID(f)); err != nil || last.GetIndex() != 9 {
			t.Error(last, err)
		}
		if last, err := v.lastConfig(dfs.InodeID(empty)); err != nil || last != nil {
			t.Error(last, err)
		}
		n := 0
		if err := v.Chunks(1, func(id dfs.ChunkID, r *chunks.Record) bool { n++; return id > 1 && r.Index > 0 }); err != nil || n != 3 {
			t.Error(n, err)
		}
	})
}

func TestWalkAndPathOf(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "a")
	b := m.mkdir("/a", "b")
	c := m.mkdir("/a/b", "c")
	m.mkfile("/a/b", "f")
	m.mkfile("/a", "z")
	for i := range listing.WalkPageSize + 5 {
		m.mkfile("/a/b/c", fmt.Sprintf("%04d", i))
	}
	mode := uint32(0o700)
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: &dfsv1.Ref{Inode: c}, Mode: &mode}}})
	m.inView(func(v *View) {
		walk := func(uid uint32, start, from string, limit int) (paths []string) {
			_, entries, err := listing.Walk(v.Records(), CallerOf(&dfsv1.Caller{Uid: uid}), RefOf(&dfsv1.Ref{Path: []byte(start)}), []byte(from), limit)
			if err != nil {
				t.Error(err)
			}
			for _, e := range entries {
				path := strings.TrimSuffix(start+"/"+string(e.Path()), "/")
				paths = append(paths, string(e.Path()))
				a, err := v.LookupPath(&dfsv1.Caller{}, &dfsv1.Ref{Path: []byte(path)})
				if err != nil || a.GetInode() != uint64(e.Inode) || a.GetMode()&namespace.TypeMask != e.Type {
					t.Error(path, a, err)
				}
			}
			return paths
		}
		if got := walk(0, "/", "", 2*listing.WalkPageSize); len(got) != 6+listing.WalkPageSize+5 ||
			!slices.Equal(got[:6], []string{"", "a", "a/b", "a/b/c", "a/b/c/0000", "a/b/c/0001"}) || got[len(got)-1] != "a/z" {
			t.Error(len(got), got[:6])
		}
		for _, c := range []struct {
			uid         uint32
			start, from string
			want        []string
		}{
			{0, "/a/b/f", "", []string{""}},
			{0, "/", "a/b", []string{"a/b", "a/b/c", "a/b/c/0000", "a/b/c/0001"}},
			{0, "/", "a/b/c/1028", []string{"a/b/c/1028", "a/b/f", "a/z"}},
			{0, "/", "a/b/d/gone", []string{"a/b/f", "a/z"}},
			{0, "/", "a/b/f/was-a-directory", []string{"a/z"}},
			{0, "/a/b", "../z", []string{"c", "c/0000", "c/0001", "c/0002"}},
			// The user may not enter /a/b/c, and a cursor does not change that.
			{5, "/a/b", "", []string{"", "c", "f"}},
			{5, "/a/b", "c/0001", []string{"f"}},
		} {
			if got := walk(c.uid, c.start, c.from, 4); !slices.Equal(got, c.want) {
				t.Errorf("%+v: got %q", c, got)
			}
		}
		for id, want := range map[dfs.InodeID]string{dfs.RootInode: "/", dfs.InodeID(b): "/a/b", dfs.InodeID(c): "/a/b/c"} {
			if p, err := v.PathOf(id); err != nil || string(p) != want {
				t.Error(string(p), err)
			}
		}
	})
	m.must(removeCmd("/a", "b", dfsv1.RemoveRequest_TREE))
	m.inView(func(v *View) {
		if _, err := v.PathOf(dfs.InodeID(c)); !errors.Is(err, dfserr.ErrNotExist) {
			t.Error(err)
		}
	})
}

func TestXattrViews(t *testing.T) {
	m := newMachine(t)
	m.mkfile("/", "f")
	ref := &dfsv1.Ref{Path: []byte("f")}
	for _, name := range []string{"user.b", "user.a", "trusted.t"} {
		m.must(&dfsv1.Command{
			Header: asRoot(), Op: &dfsv1.Command_SetXattr{SetXattr: &dfsv1.SetXattrRequest{Ref: ref, Name: []byte(name), Value: []byte("v-" + name)}},
		})
	}
	m.inView(func(v *View) {
		names, err := v.ListXattr(&dfsv1.Caller{Uid: 5}, ref)
		if err != nil || fmt.Sprintf("%s", names) != "[user.a user.b]" {
			t.Errorf("%s %v", names, err)
		}
		value, err := v.GetXattr(&dfsv1.Caller{}, ref, []byte("trusted.t"))
		if err != nil || string(value) != "v-trusted.t" {
			t.Errorf("%s %v", value, err)
		}
	})
}

// TestViewAt reads an old index while the cache holds newer values.
func TestViewAt(t *testing.T) {
	m := newMachine(t)
	m.mkfile("/", "f")
	at := m.db.Applied()
	m.must(removeCmd("/", "f", dfsv1.RemoveRequest_FILE))
	m.mkfile("/", "g")
	v, err := m.fsm.viewAt(at)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	p, err := listing.ReadDir(v.Records(), CallerOf(&dfsv1.Caller{}), RefOf(nil), nil, 0, false)
	if err != nil || len(names(p)) != 1 || names(p)[0] != "f" || p.Entries.GetNlink()[0] != 1 || v.Index() != at {
		t.Error(p, err)
	}
	if _, err := m.fsm.viewAt(at + 100); !errors.Is(err, dfserr.ErrUnavailable) {
		t.Error(err)
	}
}

// TestCacheRules checks the three rules in the comment of cache, one by one.
func TestCacheRules(t *testing.T) {
	c := newCache(cacheShards*1000, 0)
	key := schema.AppendInodeKey(nil, 5)
	value := func(mode uint32) *namespace.Inode { return &namespace.Inode{Mode: mode} }
	get := func(at dfs.Index) uint32 {
		v, ok := c.get(key, at)
		if !ok {
			return 0
		}
		if v == nil {
			return 999
		}
		return v.(*namespace.Inode).Mode
	}
	c.fill(key, value(1), 10)
	c.put(string(key), value(2), 20)
	if get(19) != 0 || get(20) != 2 || get(30) != 2 {
		t.Error("an index sees a value that is not its own", get(19), get(20))
	}
	c.fill(key, value(1), 15)
	if get(20) != 2 {
		t.Error("an old reader replaced a newer value")
	}
	c.put(string(key), nil, 25)
	if get(25) != 999 {
		t.Error("a deletion is not kept")
	}
	// Evict the change; a reader from before it must not bring the old value back.
	s := c.shard(key)
	for i := dfs.InodeID(1000); s.find(key) != nil; i++ {
		if k := schema.AppendInodeKey(nil, i); c.shard(k) == s {
			c.fill(k, value(3), 26)
		}
	}
	if s.floor != 25 {
		t.Errorf("floor is %d", s.floor)
	}
	c.fill(key, value(2), 24)
	if get(100) != 0 {
		t.Error("a reader from before an evicted change filled")
	}
	c.fill(key, nil, 25)
	if get(25) != 999 {
		t.Error("a reader from after the change could not fill")
	}
	if s.bytes > s.max {
		t.Errorf("%d bytes, the limit is %d", s.bytes, s.max)
	}
}

// FuzzDecode: no stored bytes make the decoder panic.
func FuzzDecode(f *testing.F) {
	f.Add([]byte("i/12345678"), []byte{0x08, 0x01})
	f.Add([]byte("z/counters"), []byte{0x08, 0x01})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		v, err := schema.Decode(key, value)
		if err != nil {
			return
		}
		if _, err := schema.Encode(v); err != nil {
			t.Errorf("%T was read and cannot be written: %v", v, err)
		}
	})
}
