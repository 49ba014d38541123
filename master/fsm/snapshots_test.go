package fsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/invariant"
	"dfs/master/internal/state/listing"
	"dfs/master/internal/state/rebuild"
	"dfs/master/internal/state/retained"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

func takeCmd(dir uint64, name string) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_TakeSnapshot{TakeSnapshot: &dfsv1.TakeSnapshotCommand{Directory: dir, Name: []byte(name)}}}
}

func deleteSnapshotCmd(s dfs.Index) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_DeleteSnapshot{DeleteSnapshot: &dfsv1.DeleteSnapshotCommand{Snapshot: uint64(s)}}}
}

func renameSnapshotCmd(s dfs.Index, name string) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_RenameSnapshot{RenameSnapshot: &dfsv1.RenameSnapshotCommand{Snapshot: uint64(s), Name: []byte(name)}}}
}

func scheduleCmd(dir uint64, every int64, keep uint32) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Schedule{Schedule: &dfsv1.ScheduleCommand{Directory: dir, Schedule: &dfsv1.Schedule{EveryNs: every, Keep: keep}}}}
}

func purgeCmd(limit uint32) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Purge{Purge: &dfsv1.PurgeCommand{Limit: limit}}}
}

func keepCmd(id dfs.ChunkID) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Keep{Keep: &dfsv1.KeepCommand{Chunk: uint64(id)}}}
}

func adoptCmd(inode uint64, s dfs.Index, source uint64) *dfsv1.Command {
	return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Adopt{Adopt: &dfsv1.AdoptCommand{
		Inode: inode, Snapshot: uint64(s), Source: source, Count: dfs.AdoptMax,
	}}}
}

func (m *machine) take(dir uint64) dfs.Index {
	m.t.Helper()
	return dfs.Index(m.must(takeCmd(dir, fmt.Sprint("s", m.index))).GetIndex())
}

func (m *machine) purgeAll() (commands int) {
	for more := true; more; commands++ {
		more = m.must(purgeCmd(maxReclaimKeys)).GetMore()
	}
	return commands
}

func (m *machine) countKeys(kinds ...byte) (n int) {
	m.inView(func(v *View) {
		for _, kind := range kinds {
			_ = v.scan([]byte{kind, '/'}, nil, func([]byte, any) bool { n++; return true })
		}
	})
	return n
}

func (m *machine) held(id dfs.ChunkID) (held bool) {
	m.inView(func(v *View) {
		r, _, _ := v.Chunk(id)
		held, _ = v.Held(&r)
	})
	return held
}

// chunkedFile creates a closed file whose chunks are full.
func (m *machine) chunkedFile(dir, name string, chunks int64) (inode uint64, ids []dfs.ChunkID) {
	inode = m.mkfile(dir, name)
	var last *dfsv1.ChunkConfig
	for i := range chunks {
		last = m.addChunk(inode, i, i*dfs.DefaultChunkSize)
		ids = append(ids, dfs.ChunkID(last.GetChunk()))
	}
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
		Inode: inode, Length: chunks * dfs.DefaultChunkSize, Chunk: last.GetChunk(), Version: last.GetVersion(), Modified: true, Closing: true,
	}}})
	return inode, ids
}

func TestWhatSnapshotsRefuse(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "top")
	dir, file := m.mkdir("/top", "dir"), m.mkfile("/", "file")
	m.mkdir("/", "empty")
	m.mkdir("/", "gone")
	removed := m.mkdir("/gone", "sub")
	m.must(removeCmd("/", "gone", dfsv1.RemoveRequest_TREE))
	trash := createCmd("/user/ann/.Trash", "Current", 0o040700)
	trash.GetCreate().MakeParents = true
	m.must(trash)
	m.must(takeCmd(dir, "taken"))
	s := m.take(dir)
	m.must(scheduleCmd(dir, 5, 1000))
	for name, c := range map[string]struct {
		cmd  *dfsv1.Command
		want error
	}{
		"an empty name":           {takeCmd(dir, ""), dfserr.ErrInvalid},
		"a slash":                 {takeCmd(dir, "a/b"), dfserr.ErrInvalid},
		"a long name":             {takeCmd(dir, strings.Repeat("n", 256)), dfserr.ErrNameTooLong},
		"a name in use":           {takeCmd(dir, "taken"), dfserr.ErrExist},
		"a new name in use":       {renameSnapshotCmd(s, "taken"), dfserr.ErrExist},
		"the new name ..":         {renameSnapshotCmd(s, ".."), dfserr.ErrInvalid},
		"a file":                  {takeCmd(file, "n"), dfserr.ErrNotDir},
		"a removed tree":          {takeCmd(removed, "n"), dfserr.ErrNotExist},
		"an unknown snapshot":     {deleteSnapshotCmd(1), dfserr.ErrNotExist},
		"no interval":             {scheduleCmd(dir, 0, 1), dfserr.ErrInvalid},
		"too many to keep":        {scheduleCmd(dir, 6, 24), dfserr.ErrInvalid},
		"rmdir":                   {removeCmd("/top", "dir", dfsv1.RemoveRequest_DIRECTORY), dfserr.ErrNotEmpty},
		"rm -r above":             {removeCmd("/", "top", dfsv1.RemoveRequest_TREE), dfserr.ErrNotEmpty},
		"a rename that replaces":  {moveCmd("/", "empty", "/top", "dir"), dfserr.ErrNotEmpty},
		"a move into the trash":   {moveCmd("/", "top", "/user/ann/.Trash/Current", "top"), dfserr.ErrNotEmpty},
		"keeping a missing chunk": {keepCmd(7), dfserr.ErrNotExist},
	} {
		if err := ResultError(m.apply(c.cmd)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	m.must(moveCmd("/top", "dir", "/user/ann", "dir"))
	m.must(removeCmd("/", "top", dfsv1.RemoveRequest_TREE))
	for range MaxSnapshots - 2 {
		m.take(dir)
	}
	if err := ResultError(m.apply(takeCmd(dir, "n"))); !errors.Is(err, dfserr.ErrTooBig) {
		t.Errorf("beyond the limit: %v", err)
	}

	old := newOldMachine(t)
	old.must(levelCmd(levelSnapshots - 1))
	if err := ResultError(old.apply(takeCmd(1, "n"))); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("below the level: %v", err)
	}
}

// A client that holds a delegation on a directory can acknowledge its removal by itself.
func TestDirectoriesWithSnapshotsAreNotDelegated(t *testing.T) {
	m := newMachine(t)
	s, dir := m.sender(), m.mkdir("/", "d")
	create := func(name string) uint64 {
		cmd := createCmd("", name, 0o100644)
		cmd.GetCreate().Parent = &dfsv1.Ref{Inode: dir}
		return s.send(withDelegation(cmd)).GetNames()
	}
	if create("a") == 0 {
		t.Fatal("no delegation was granted")
	}
	res := m.apply(takeCmd(dir, "n"))
	if !errors.Is(ResultError(res), dfserr.ErrNamesHeld) || m.countKeys(schema.KindSnapshot) > 0 {
		t.Fatalf("got %v", res)
	}
	m.must(&dfsv1.Command{Op: &dfsv1.Command_EndNames{EndNames: &dfsv1.EndNamesCommand{Rights: res.GetHeld()}}})
	m.take(dir)
	if create("b") != 0 {
		t.Error("a directory with a snapshot is delegated")
	}
}

func TestSchedulesGoWithTheirDirectory(t *testing.T) {
	m := newMachine(t)
	dir := m.mkdir("/", "d")
	for _, rule := range [][2]int{{9, 1}, {5, 2}, {7, 3}, {9, 4}, {7, 0}} {
		m.must(scheduleCmd(dir, int64(rule[0]), uint32(rule[1])))
	}
	list := func() (rules []int64) {
		m.inView(func(v *View) {
			err := v.SnapshotDirs(0, func(_ dfs.InodeID, d *dfsv1.DirectorySnapshots) bool {
				for _, s := range d.GetSchedules() {
					rules = append(rules, s.GetEveryNs(), int64(s.GetKeep()))
				}
				return true
			})
			if err := errors.Join(err, invariant.Snapshots(v.Records())); err != nil {
				t.Fatal(err)
			}
		})
		return rules
	}
	if got := list(); !slices.Equal(got, []int64{5, 2, 9, 4}) {
		t.Errorf("got %v", got)
	}
	m.must(removeCmd("/", "d", dfsv1.RemoveRequest_ANY))
	removed := list()
	m.reclaimAll()
	if len(removed)+len(list())+m.countKeys(schema.KindDirSnaps) > 0 {
		t.Error("the schedules outlive their directory")
	}
}

// Only what a snapshot contains is preserved, and only once.
func TestSnapshotsKeepNothingElse(t *testing.T) {
	m := newMachine(t)
	dir := m.mkdir("/", "d")
	_, inside := m.chunkedFile("/d", "f", 1)
	_, outside := m.chunkedFile("/", "later", 1)
	first := m.take(dir)
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Accessed{Accessed: &dfsv1.AccessedRequest{Accesses: []*dfsv1.Access{{Inode: dir, AtNs: 1e18}}}}})
	m.mkfile("/", "other")
	m.inView(func(v *View) {
		if changed, err := v.ChangedSince(first); changed || err != nil || m.countKeys(schema.KindOld) > 0 {
			t.Errorf("a change outside counts: %v, %v", changed, err)
		}
	})
	if !m.held(inside[0]) || m.held(outside[0]) {
		t.Fatal("the wrong chunks are held")
	}
	kept := m.must(keepCmd(inside[0])).GetChunks()[0]
	again := m.must(keepCmd(inside[0])).GetChunks()[0]
	if kept.GetVersion() <= uint64(first) || again.GetVersion() != kept.GetVersion() || !slices.Equal(again.GetPins(), []uint64{uint64(first)}) {
		t.Errorf("kept {%v}, then {%v}", kept, again)
	}

	m.must(moveCmd("/", "later", "/d", "later"))
	if m.held(outside[0]) {
		t.Error("a snapshot holds a file that was moved in afterwards")
	}
	second := m.take(dir)
	m.must(removeCmd("/d", "later", dfsv1.RemoveRequest_ANY))
	m.reclaimAll()
	m.must(deleteSnapshotCmd(second))
	m.purgeAll()
	if m.records()[outside[0]] != nil {
		t.Error("a chunk outlives the only snapshot that contained it")
	}
}

func TestSpaceReturnsWithTheLastSnapshot(t *testing.T) {
	const size = 2 * dfs.DefaultChunkSize
	for _, order := range [][]int{{0, 1, 2}, {2, 1, 0}, {1, 2, 0}, {1, 0, 2}} {
		m := newMachine(t)
		dir := m.mkdir("/", "d")
		m.chunkedFile("/d", "f", 2)
		all := []dfs.Index{m.take(dir), m.take(dir), m.take(1)}
		m.must(removeCmd("/d", "f", dfsv1.RemoveRequest_ANY))
		m.reclaimAll()
		for i, at := range order {
			last := int64(i / (len(order) - 1))
			m.inView(func(v *View) {
				retained := v.snapshot(all[at]).GetRetainedBytes()
				if frees, err := v.Frees(all[at]); frees != last*size || retained < frees || err != nil {
					t.Errorf("order %v: snapshot %d retains %d and frees %d (%v)", order, at, retained, frees, err)
				}
			})
			m.must(deleteSnapshotCmd(all[at]))
			m.purgeAll()
			if garbage := m.countKeys(schema.KindGarbage); garbage != 2*int(last) || len(m.records()) != 2-garbage {
				t.Fatalf("order %v: %d chunks are garbage after snapshot %d", order, garbage, at)
			}
		}
	}
}

func TestChunkOutlivesItsFirstSnapshot(t *testing.T) {
	m := newMachine(t)
	_, ids := m.chunkedFile("/", "f", 1)
	first := m.take(1)
	m.must(keepCmd(ids[0]))
	second := m.take(1)
	m.must(removeCmd("/", "f", dfsv1.RemoveRequest_ANY))
	m.reclaimAll()
	m.must(deleteSnapshotCmd(first))
	res := m.must(purgeCmd(maxReclaimKeys))
	m.inView(func(v *View) {
		if err := invariant.Snapshots(v.Records()); err != nil {
			t.Fatal(err)
		}
	})
	if c := res.GetChunks(); len(c) != 1 || c[0].GetVersion() != res.GetIndex() || !slices.Equal(c[0].GetPins(), []uint64{uint64(second)}) {
		t.Errorf("got %v", c)
	}
}

func TestRestorePinsWrittenChunks(t *testing.T) {
	m := newMachine(t)
	dir := m.mkdir("/", "d")
	_, inside := m.chunkedFile("/d", "f", 3)
	_, outside := m.chunkedFile("/", "g", 1)
	s := m.take(dir)
	r := restorationOf(t, m)
	r.Find = func(id dfs.ChunkID) (rebuild.Found, bool, error) {
		f := rebuild.Found{Replicas: []dfs.ServerID{7}, Written: true, WrittenAt: dfs.Version(r.Backup + 1)}
		if id == inside[0] {
			f.WrittenAt = dfs.Version(s - 1)
		}
		return f, id != inside[2], nil
	}
	records := restoredFrom(t, m, r).records()
	for id, want := range map[dfs.ChunkID][]dfs.Index{inside[0]: nil, inside[1]: {s}, inside[2]: {s}, outside[0]: nil} {
		if got := records[id].Pins; !slices.Equal(got, want) {
			t.Errorf("chunk %d has the pins %v, want %v", id, got, want)
		}
	}
}

// A backup can bring a deleted snapshot back, so later writes must not have a version below it.
func TestChunksOfADeletedSnapshotGetANewVersion(t *testing.T) {
	m := newMachine(t)
	_, ids := m.chunkedFile("/", "f", 1)
	s := m.take(1)
	m.must(deleteSnapshotCmd(s))
	if !m.held(ids[0]) {
		t.Fatal("the chunk may be written under its old version")
	}
	if c := m.must(keepCmd(ids[0])).GetChunks()[0]; c.GetVersion() <= uint64(s) || len(c.GetPins()) > 0 || m.held(ids[0]) {
		t.Errorf("got {%v}", c)
	}
}

func TestTruncationUnderASnapshot(t *testing.T) {
	m := newMachine(t)
	file, ids := m.chunkedFile("/", "f", 2)
	s := m.take(1)
	res := m.must(truncateCmd(file, 10, 0))
	for i, id := range ids {
		if r := m.records()[id]; uint64(r.Version) != res.GetIndex() || !slices.Equal(r.Pins, []dfs.Index{s}) || (r.Inode == 0) != (i == 1) {
			t.Errorf("chunk %d is %+v", i, r)
		}
	}
	m.inView(func(v *View) {
		if fence, err := v.TruncatedOwnerless(dfs.Index(res.GetIndex())); !slices.Equal(fence, ids[1:]) || res.GetDropped() != 1 || err != nil {
			t.Errorf("%d dropped, %v to fence, %v", res.GetDropped(), fence, err)
		}
	})
}

// A revert changes bytes, which diffs must show. In older logs it names no surviving log.
func TestRevertPinsTheChunk(t *testing.T) {
	m := newMachine(t)
	_, ids := m.chunkedFile("/", "f", 1)
	s := m.take(1)
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
		Chunk: uint64(ids[0]), ExpectVersion: uint64(m.records()[ids[0]].Version), Replicas: []uint64{11}, RevertedTo: new(uint64(s - 1)),
	}}})
	if pins := m.records()[ids[0]].Pins; !slices.Equal(pins, []dfs.Index{s}) {
		t.Errorf("the pins are %d, want %d", pins, s)
	}
}

func TestAdoption(t *testing.T) {
	m := newMachine(t)
	source, ids := m.chunkedFile("/", "f", 4)
	s := m.take(1)
	m.must(keepCmd(ids[1]))
	m.take(1)
	revert := &dfsv1.ReconfigureCommand{
		Chunk: uint64(ids[2]), ExpectVersion: uint64(m.records()[ids[2]].Version), Replicas: []uint64{11}, RevertedTo: new(uint64(s - 1)),
	}
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: revert}})
	adopt := func(name string, h *dfsv1.MutationHeader) (indexes []int64, a *dfsv1.Attr) {
		cmd := adoptCmd(m.mkfile("/", name), s, source)
		cmd.Header = h
		res := m.must(cmd)
		for _, c := range res.GetChunks() {
			indexes = append(indexes, c.GetIndex())
		}
		return indexes, res.GetAttr()
	}
	if got, _ := adopt("while it exists", asRoot()); got != nil {
		t.Errorf("adopted %v of a live file", got)
	}
	m.must(removeCmd("/", "f", dfsv1.RemoveRequest_ANY))
	m.reclaimAll()
	if got, _ := adopt("by another user", as(7)); got != nil {
		t.Errorf("another user adopted %v", got)
	}
	got, a := adopt("g", asRoot())
	if !slices.Equal(got, []int64{0, 3}) || a.GetLength() != 4*dfs.DefaultChunkSize || a.GetHoles() != 2*dfs.DefaultChunkSize || a.GetTailOpen() {
		t.Errorf("adopted %v: {%v}", got, a)
	}
	if got, _ := adopt("again", asRoot()); got != nil {
		t.Errorf("adopted %v twice", got)
	}
	m.checkSums()
	m.inView(func(v *View) {
		checkState(t, v)
		past, _ := v.AsOf(s)
		if got, err := past.FileConfigs(dfs.InodeID(source), 2, 1); err != nil || len(got) != 1 || len(got[0].GetReplicas()) > 0 {
			t.Errorf("the reverted chunk: %v, %v", got, err)
		}
	})
}

func TestPathsStayInTheSnapshot(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "up")
	dir := m.mkdir("/up", "d")
	m.mkdir("/up/d", "sub")
	m.mkfile("/", "secret")
	link := createCmd("/up/d", "link", 0o120777)
	link.GetCreate().SymlinkTarget = []byte("/secret")
	m.must(link)
	s := m.take(dir)
	m.inView(func(v *View) {
		past, err := v.AsOf(s)
		if err != nil {
			t.Fatal(err)
		}
		for path, want := range map[string]error{"sub/..": nil, "..": dfserr.ErrNotExist, "link": dfserr.ErrNotExist} {
			if _, _, err := past.Resolve(permission.Root(), namespace.Ref{Inode: dfs.InodeID(dir), Path: []byte(path)}); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", path, err, want)
			}
		}
	})
}

func TestDiff(t *testing.T) {
	m := newMachine(t)
	dir := m.mkdir("/", "d")
	for _, name := range []string{"moved", "quiet", "removed"} {
		m.mkdir("/d", name)
		m.mkfile("/d/"+name, "f")
	}
	m.must(createCmd("/d", "private", 0o040700))
	_, ids := m.chunkedFile("/d/private", "data", 1)
	for i := range 500 {
		m.mkfile("/d/quiet", fmt.Sprint(i))
	}
	from := m.take(dir)
	m.mkdir("/d", "new")
	m.mkfile("/d/new", "g")
	m.must(moveCmd("/d", "moved", "/d/new", "here"))
	m.must(removeCmd("/d", "removed", dfsv1.RemoveRequest_TREE))
	public := m.take(dir)
	m.must(keepCmd(ids[0]))
	to := m.take(dir)
	m.inView(func(v *View) {
		before := m.db.RecordsRead()
		changes, err := diffOf(t.Context(), v, permission.Root(), dfs.InodeID(dir), from, to)
		var got []string
		for _, c := range changes {
			got = append(got, fmt.Sprintf("%v %s>%s", c.GetKind(), c.GetOldPath(), c.GetNewPath()))
		}
		want := []string{"MODIFIED >", "CREATED >new", "RENAMED moved>new/here", "MODIFIED private/data>private/data", "DELETED removed>"}
		if read := m.db.RecordsRead() - before; !slices.Equal(got, want) || err != nil || read > 100 {
			t.Errorf("got %q, %v, after reading %d records", got, err, read)
		}
		for index, want := range map[dfs.Index]error{public: nil, to: dfserr.ErrPermission} {
			if _, err := diffOf(t.Context(), v, permission.Caller{UID: 7, GID: 7}, dfs.InodeID(dir), from, index); !errors.Is(err, want) {
				t.Errorf("as a user up to %d: got %v, want %v", index, err, want)
			}
		}
		ended, end := context.WithCancel(t.Context())
		end()
		if changes, err := diffOf(ended, v, permission.Root(), dfs.InodeID(dir), from, to); !errors.Is(err, context.Canceled) {
			t.Errorf("for a caller that has gone: got %v, %v", changes, err)
		}
	})
}

// Old values are much larger than deletions, and must count towards the size of a step.
func TestStepsUnderASnapshotAreBounded(t *testing.T) {
	const files = 600
	m := newMachine(t)
	m.mkdir("/", "d")
	reclaim := &dfsv1.ReclaimCommand{Inodes: []uint64{m.attr("/d").GetInode()}, Limit: maxReclaimKeys}
	for i := range files {
		cmd := createCmd("/d", fmt.Sprint(i), 0o100644)
		cmd.GetCreate().Data = make([]byte, dfs.InlineMax)
		reclaim.Below = append(reclaim.Below, m.must(cmd).GetAttr().GetInode())
	}
	s := m.take(1)
	m.must(removeCmd("/", "d", dfsv1.RemoveRequest_TREE))
	for m.must(&dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: reclaim}}).GetMore() {
	}
	m.inView(func(v *View) {
		if got := v.snapshot(s).GetRetainedBytes(); got != files*dfs.InlineMax {
			t.Errorf("the snapshot retains %d bytes", got)
		}
	})
	m.must(deleteSnapshotCmd(s))
	before := m.countKeys(schema.KindOld, schema.KindReference)
	if more := m.must(purgeCmd(100)).GetMore(); !more || before-m.countKeys(schema.KindOld, schema.KindReference) != 100 {
		t.Errorf("a step has deleted %d keys", before-m.countKeys(schema.KindOld, schema.KindReference))
	}
}

// BenchmarkCreateUnderSnapshots creates files three levels below a directory with snapshots.
func BenchmarkCreateUnderSnapshots(b *testing.B) {
	for _, snapshots := range []int{0, 24} {
		b.Run(fmt.Sprint(snapshots), func(b *testing.B) {
			m := newMachine(b)
			dir := m.mkdir("/", "a")
			m.mkdir("/a", "b")
			m.mkdir("/a/b", "c")
			for range snapshots {
				m.take(dir)
			}
			for b.Loop() {
				m.mkfile("/a/b/c", fmt.Sprint(m.index))
			}
		})
	}
}

// BenchmarkListSnapshot lists a directory of 1,000 files with their attributes: live, in a snapshot
// that shares them all, and in one that alone has them. Without the cache, every listing is a
// first.
func BenchmarkListSnapshot(b *testing.B) {
	m := newMachine(b)
	kept, gone := m.mkdir("/", "kept"), m.mkdir("/", "gone")
	for i := range 1000 {
		m.mkfile("/kept", fmt.Sprint(i))
		m.mkfile("/gone", fmt.Sprint(i))
	}
	s := m.take(1)
	m.must(removeCmd("/", "gone", dfsv1.RemoveRequest_TREE))
	m.reclaimAll()
	for _, cached := range []bool{true, false} {
		for _, c := range []struct {
			name string
			dir  uint64
		}{{"live", kept}, {"shared", kept}, {"removed", gone}} {
			b.Run(fmt.Sprintf("%s/cached=%v", c.name, cached), func(b *testing.B) {
				v := m.view()
				defer v.Close()
				if !cached {
					v.cache = nil
				}
				if c.name != "live" {
					v, _ = v.AsOf(s)
				}
				for b.Loop() {
					if page, err := listing.ReadDir(v.Records(), CallerOf(&dfsv1.Caller{}), RefOf(&dfsv1.Ref{Inode: c.dir}), nil, 0, false); err != nil || len(page.Entries.GetInode()) != 1000 {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

func TestGiveUp(t *testing.T) {
	m := newOldMachine(t)
	m.must(levelCmd(levelGiveUp - 1))
	dir := m.mkdir("/", "d")
	inode, ids := m.chunkedFile("/d", "f", 1)
	first := m.take(dir)
	m.must(keepCmd(ids[0]))
	second := m.take(dir)
	giveUp := func(when string, version dfs.Version, want error) {
		t.Helper()
		cmd := &dfsv1.GiveUpCommand{Chunk: uint64(ids[0]), ExpectVersion: uint64(version)}
		if err := ResultError(m.apply(&dfsv1.Command{Op: &dfsv1.Command_GiveUp{GiveUp: cmd}})); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", when, err, want)
		}
	}
	version := func() dfs.Version { return m.records()[ids[0]].Version }
	giveUp("below its level", version(), dfserr.ErrUnsupported)
	m.must(levelCmd(levelGiveUp))
	giveUp("with an owner", version(), dfserr.ErrInvalid)
	m.must(truncateCmd(inode, 0, 0))
	giveUp("with an old version", version()-1, dfserr.ErrStaleVersion)
	wantRetained := func(want int) {
		t.Helper()
		m.inView(func(v *View) {
			if got, _, err := retained.By(v.Records(), dfs.InodeID(dir), nil, 100); err != nil || len(got) != want {
				t.Errorf("the snapshots retain %+v, %v; want %d chunks", got, err, want)
			}
		})
	}
	wantRetained(1)
	giveUp("without an owner", version(), nil)
	wantRetained(0)
	for _, s := range []dfs.Index{second, first} {
		m.inView(func(v *View) {
			past, err := v.AsOf(s)
			if err := errors.Join(err, invariant.Snapshots(v.Records())); err != nil {
				t.Fatal(err)
			}
			if got, err := past.FileConfigs(dfs.InodeID(inode), 0, 1); err != nil || len(got) != 1 || len(got[0].GetReplicas()) > 0 {
				t.Errorf("snapshot %d has %v, %v", s, got, err)
			}
		})
		m.must(deleteSnapshotCmd(s))
		m.purgeAll()
	}
	if n := m.countKeys(schema.KindGivenUp, schema.KindOld, schema.KindChunk, schema.KindReplica); n > 0 {
		t.Errorf("%d keys are left", n)
	}
}
