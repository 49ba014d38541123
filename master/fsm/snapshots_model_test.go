package fsm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/suite"
	"dfs/master/chunks"
	"dfs/master/internal/state/invariant"
	"dfs/master/internal/state/rebuild"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// copied is what a copy of a tree has under one path.
type copied struct {
	inode   dfs.InodeID
	dir     bool
	content string // all that a diff compares
	rest    string // all else that a snapshot keeps
}

// treeCopy is a full copy of a tree, by relative path. The top's path is empty.
type treeCopy map[string]copied

// snapshotModel changes a state at random, and copies a tree whenever it takes a snapshot of it.
type snapshotModel struct {
	*machine
	r        *rand.Rand
	copies   map[dfs.Index]treeCopy
	writes   map[dfs.ChunkID][]dfs.Version // the versions of each chunk's mutations
	outcomes map[string]int
}

func (m *snapshotModel) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("at index %d: %v", m.index, err)
	}
}

// writesBelow returns how many mutations of a chunk a replica shows as of an index.
func (m *snapshotModel) writesBelow(id dfs.ChunkID, index dfs.Index) int {
	n, _ := slices.BinarySearch(m.writes[id], dfs.Version(index))
	return n
}

// copyTree reads a tree as of an index through a view.
func (m *snapshotModel) copyTree(v *View, top dfs.InodeID, asOf dfs.Index) treeCopy {
	tree := treeCopy{}
	var visit func(at string, id dfs.InodeID)
	visit = func(at string, id dfs.InodeID) {
		n, err := v.GetInode(id)
		if err != nil {
			m.t.Fatalf("snapshot %d differs from its copy: %v", asOf, err)
		}
		content := fmt.Sprint(n.Mode, n.UID, n.Mtime, n.Length, n.Replication, n.Inline, n.Target)
		m.check(v.XattrNames(id, func(name []byte) bool {
			value, _, _ := v.Xattr(id, name)
			content += fmt.Sprintf(" %s=%s", name, value)
			return true
		}))
		configs, err := v.FileConfigs(id, 0, int(n.Chunks))
		m.check(err)
		for _, c := range configs {
			chunk := dfs.ChunkID(c.GetChunk())
			if rec, _, _ := v.Chunk(chunk); max(rec.Replication, rec.SnapshotReplication()) < n.Replication {
				m.t.Fatalf("chunk %d has the factor %d as of %d, and now %+v", chunk, n.Replication, asOf, rec)
			}
			writes := m.writesBelow(chunk, asOf)
			content += fmt.Sprintf(" chunk %d is %d after %d writes", c.GetIndex(), chunk, writes)
			if writes < len(m.writes[chunk]) && !slices.ContainsFunc(c.GetPins(), func(p uint64) bool { return m.writesBelow(chunk, dfs.Index(p)) == writes }) {
				m.t.Fatalf("no pin keeps chunk %d as of %d: it has the pins %v and the writes %v", chunk, asOf, c.GetPins(), m.writes[chunk])
			}
		}
		for after := []byte(nil); n.IsDir(); { // in pages of one entry, so that every listing also resumes
			var next namespace.Dentry
			m.check(v.Dentries(id, after, func(name []byte, d namespace.Dentry) bool {
				after, next = slices.Clone(name), d
				return false
			}))
			if next.Inode == 0 {
				break
			}
			if d, _, _ := v.Dentry(id, after); d != next {
				m.t.Fatalf("%q in %q is listed as %v and found as %v", after, at, next, d)
			}
			content += fmt.Sprintf(" %s>%d", after, next.Inode)
			visit(path.Join(at, string(after)), next.Inode)
		}
		tree[at] = copied{id, n.IsDir(), content, fmt.Sprint(n.Nlink, n.Ctime, n.Entries, n.Xattrs, n.Holes)}
	}
	visit("", top)
	return tree
}

// someSnapshot returns the index of an existing snapshot, or 0.
func (m *snapshotModel) someSnapshot() dfs.Index {
	return pick(m.r, slices.Sorted(maps.Keys(m.copies)))
}

func pick[T any](r *rand.Rand, list []T) (item T) {
	if len(list) > 0 {
		item = list[r.IntN(len(list))]
	}
	return item
}

func (m *snapshotModel) someInode(want func(n *namespace.Inode) bool) uint64 {
	var ids []uint64
	m.inView(func(v *View) {
		m.check(v.Inodes(0, func(id dfs.InodeID, n *namespace.Inode) bool {
			if want(n) {
				ids = append(ids, uint64(id))
			}
			return true
		}))
	})
	return pick(m.r, ids)
}

// someName returns an existing directory entry, and a name that may be free.
func (m *snapshotModel) someName() (dir *dfsv1.Ref, name []byte, free *dfsv1.Ref, freeName []byte) {
	var keys [][]byte
	m.inView(func(v *View) {
		m.check(v.scan([]byte{schema.KindDentry, '/'}, nil, func(suffix []byte, _ any) bool { keys = append(keys, slices.Clone(suffix)); return true }))
	})
	free, freeName = &dfsv1.Ref{Inode: m.someInode((*namespace.Inode).IsDir)}, []byte(pick(m.r, []string{"a", "aa", "a\x01", "b"}))
	if len(keys) == 0 {
		return free, freeName, free, freeName
	}
	key := pick(m.r, keys)
	parent, _ := schema.IDAt(key, 0)
	return &dfsv1.Ref{Inode: parent}, key[8:], free, freeName
}

// nameChange returns a change of names that is likely to succeed.
func (m *snapshotModel) nameChange() *dfsv1.BatchChange {
	dir, name, free, freeName := m.someName()
	switch kind := m.r.IntN(11); {
	case kind < 4:
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Create{Create: &dfsv1.CreateRequest{
			Parent: free, Name: freeName, Mode: pick(m.r, []uint32{0o40755, 0o100644}), ChunkSize: dfs.MinChunkSize, Exclusive: true,
		}}}
	case kind < 8:
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Rename{Rename: &dfsv1.RenameRequest{
			OldParent: dir, OldName: name, NewParent: free, NewName: freeName, Exchange: kind == 4,
		}}}
	case kind < 10:
		return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Link{Link: &dfsv1.LinkRequest{
			Target: &dfsv1.Ref{Inode: m.someInode((*namespace.Inode).IsRegular)}, Parent: free, Name: freeName,
		}}}
	}
	return &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Remove{Remove: &dfsv1.RemoveRequest{Parent: dir, Name: name}}}
}

// do applies a command as root, and records the truncations that it orders as mutations.
func (m *snapshotModel) do(cmd *dfsv1.Command) (res *dfsv1.Result, ok bool) {
	cmd.Header = asRoot()
	res = m.apply(cmd)
	if res.GetErrorReason() != "" {
		m.outcomes[res.GetErrorReason()]++
		return res, false
	}
	m.outcomes[fmt.Sprintf("%T", cmd.GetOp())]++
	if cmd.GetTruncate() != nil {
		for id, r := range m.records() {
			if r.TruncateVersion != 0 {
				m.writes[id] = append(m.writes[id], r.TruncateVersion)
				m.must(&dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{Chunk: uint64(id), CutVersion: uint64(r.TruncateVersion)}}})
			}
		}
	}
	return res, true
}

// write mutates a chunk as a primary would.
func (m *snapshotModel) write(id dfs.ChunkID) {
	if m.held(id) {
		if _, ok := m.do(keepCmd(id)); !ok {
			return
		}
	}
	m.writes[id] = append(m.writes[id], m.records()[id].Version)
}

// adoptSome offers a new file the chunks of a file in a snapshot.
func (m *snapshotModel) adoptSome() {
	s := m.someSnapshot()
	for _, at := range slices.Sorted(maps.Keys(m.copies[s])) {
		source := m.copies[s][at]
		if source.dir || m.r.IntN(2) == 0 {
			continue
		}
		_, _, free, name := m.someName()
		made, ok := m.do(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{
			Parent: free, Name: name, Mode: 0o100644, ChunkSize: dfs.MinChunkSize, Exclusive: true, Unnamed: m.r.IntN(4) > 0,
		}}})
		if !ok {
			continue
		}
		cmd := adoptCmd(made.GetAttr().GetInode(), s, uint64(source.inode))
		cmd.TailLength = 3 * dfs.MinChunkSize
		for _, c := range m.must(cmd).GetChunks() {
			m.outcomes["adopted"]++
			if id := dfs.ChunkID(c.GetChunk()); m.writesBelow(id, s) != len(m.writes[id]) {
				m.t.Fatalf("chunk %d was written after snapshot %d and is adopted", id, s)
			}
		}
	}
}

func (m *snapshotModel) step() {
	r, file := m.r, m.someInode((*namespace.Inode).IsRegular)
	switch kind := r.IntN(40); {
	case kind < 12:
		batch := &dfsv1.BatchRequest{}
		for range 1 + r.IntN(2) {
			batch.Changes = append(batch.Changes, m.nameChange())
		}
		m.do(&dfsv1.Command{Op: &dfsv1.Command_Batch{Batch: batch}})
	case kind < 13:
		dir, name, _, _ := m.someName()
		m.do(&dfsv1.Command{Op: &dfsv1.Command_Remove{Remove: &dfsv1.RemoveRequest{Parent: dir, Name: name, What: dfsv1.RemoveRequest_TREE}}})
	case kind < 17:
		orphan := func() uint64 { return m.someInode(func(n *namespace.Inode) bool { return n.Nlink == 0 }) }
		m.do(&dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{
			Inodes: []uint64{orphan(), orphan()}, Below: []uint64{file}, Limit: 1 + r.Uint32N(60),
		}}})
	case kind < 20:
		m.do(addChunkCmd(file, r.Int64N(3), 0, 1, 2))
	case kind < 21 && r.IntN(3) > 0:
		m.do(setReplicationCmd(file, 1+r.Uint32N(4)))
	case kind < 22:
		m.do(truncateCmd(file, r.Int64N(3*dfs.MinChunkSize), 0))
	case kind < 23:
		m.do(&dfsv1.Command{Op: &dfsv1.Command_WriteInline{WriteInline: &dfsv1.WriteInlineRequest{Inode: file, Data: fmt.Append(nil, m.index)}}})
	case kind < 25:
		ref, name := &dfsv1.Ref{Inode: m.someInode(func(*namespace.Inode) bool { return true })}, []byte(pick(r, []string{"user.a", "user.ab"}))
		if r.IntN(3) == 0 {
			m.do(&dfsv1.Command{Op: &dfsv1.Command_RemoveXattr{RemoveXattr: &dfsv1.RemoveXattrRequest{Ref: ref, Name: name}}})
		} else {
			m.do(&dfsv1.Command{Op: &dfsv1.Command_SetXattr{SetXattr: &dfsv1.SetXattrRequest{Ref: ref, Name: name, Value: fmt.Append(nil, m.index)}}})
		}
	case kind < 30:
		if id := pick(r, slices.Sorted(maps.Keys(m.records()))); id != 0 {
			m.write(id)
		}
	case kind < 33:
		dir := m.someInode(func(n *namespace.Inode) bool { return n.Entries > 0 })
		if res, ok := m.do(takeCmd(dir, fmt.Sprint(m.index))); ok {
			m.inView(func(v *View) { m.copies[dfs.Index(res.GetIndex())] = m.copyTree(v, dfs.InodeID(dir), v.at) })
		}
	case kind < 36:
		if len(m.copies) > r.IntN(12) {
			m.deleteSome()
		}
	case kind < 38:
		m.do(purgeCmd(1 + r.Uint32N(30)))
	case kind < 39:
		m.adoptSome()
	default:
		m.compareDiffs()
	}
}

func (m *snapshotModel) deleteSome() {
	s := m.someSnapshot()
	m.must(deleteSnapshotCmd(s))
	delete(m.copies, s)
}

// compareSnapshots compares every snapshot with its copy, and checks which ones a directory lists.
func (m *snapshotModel) compareSnapshots() {
	dir := dfs.InodeID(m.someInode((*namespace.Inode).IsDir))
	m.inView(func(v *View) {
		m.check(invariant.Snapshots(v.Records()))
		checkState(m.t, v)
		around, err := v.SnapshotsAround(dir, nil)
		m.check(err)
		for index, want := range m.copies {
			past, err := v.AsOf(index)
			if err != nil {
				m.t.Fatalf("snapshot %d differs from its copy: %v", index, err)
			}
			if got := m.copyTree(past, want[""].inode, index); !maps.Equal(got, want) {
				m.t.Fatalf("snapshot %d differs from its copy at index %d:\n%v\n%v", index, m.index, got, want)
			}
			if listed := slices.ContainsFunc(around, func(s Snapshot) bool { return s.Index == index }); listed != want.has(dir) {
				m.t.Fatalf("directory %d lists snapshot %d: %v", dir, index, listed)
			}
		}
	})
}

func (t treeCopy) has(id dfs.InodeID) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(t)), func(c copied) bool { return c.inode == id })
}

// compareDiffs compares a directory between one snapshot and all others that contain it.
func (m *snapshotModel) compareDiffs() {
	s := m.someSnapshot()
	if s == 0 {
		return
	}
	dir := m.copies[s][""].inode
	m.inView(func(v *View) {
		trees := map[dfs.Index]treeCopy{}
		if v.isWithin(dir, dfs.RootInode) {
			trees[0] = m.copyTree(v, dir, v.at+1)
		}
		for index, tree := range m.copies {
			if past, _ := v.AsOf(index); tree.has(dir) {
				trees[index] = m.copyTree(past, dir, index)
			}
		}
		if changed, err := v.ChangedSince(s); err != nil || !changed && !maps.Equal(trees[s], trees[0]) {
			m.t.Fatalf("snapshot %d counts as unchanged (%v)", s, err)
		}
		for other := range trees {
			for _, pair := range [][2]dfs.Index{{s, other}, {other, s}} {
				changes, err := diffOf(m.t.Context(), v, permission.Root(), dir, pair[0], pair[1])
				m.check(err)
				if err := checkDiff(changes, trees[pair[0]], trees[pair[1]]); err != nil {
					m.t.Fatalf("diff of directory %d from %d to %d: %v\n%v\n%v\n%v", dir, pair[0], pair[1], err, changes, trees[pair[0]], trees[pair[1]])
				}
				for _, c := range changes {
					m.outcomes[c.GetKind().String()]++
				}
			}
		}
	})
}

// checkDiff follows each path of both trees through the changes, and compares what it finds.
func checkDiff(changes []*dfsv1.SnapshotChange, from, to treeCopy) error {
	const nowhere = "/"
	forward, back, modified := map[string]string{"": ""}, map[string]string{"": ""}, map[string]string{}
	for _, c := range changes {
		was, is, id := string(c.GetOldPath()), string(c.GetNewPath()), dfs.InodeID(c.GetInode())
		switch c.GetKind() {
		case dfsv1.SnapshotChange_CREATED:
			back[is], was = nowhere, nowhere
		case dfsv1.SnapshotChange_DELETED:
			forward[was], is = nowhere, nowhere
		case dfsv1.SnapshotChange_RENAMED:
			forward[was], back[is] = is, was
		default:
			modified[is] = was
		}
		if was != nowhere && from[was].inode != id || is != nowhere && to[is].inode != id {
			return fmt.Errorf("{%v} names another inode", c)
		}
	}
	var follow func(moves map[string]string, at string) string
	follow = func(moves map[string]string, at string) string {
		if target, ok := moves[at]; ok {
			return target
		}
		dir, name := path.Split(at)
		if dir = follow(moves, dir[:max(0, len(dir)-1)]); dir == nowhere {
			return nowhere
		}
		return path.Join(dir, name)
	}
	for was, c := range from {
		if is := follow(forward, was); is == nowhere && c.dir && to.has(c.inode) || is != nowhere && to[is].inode != c.inode {
			return fmt.Errorf("%q has not become %q", was, is)
		}
	}
	for is, c := range to {
		was := follow(back, is)
		if was == nowhere {
			continue
		}
		if named, reported := modified[is]; from[was].inode != c.inode || reported && named != was || !reported && from[was].content != c.content ||
			reported && from[was] == c && !strings.Contains(c.content, "chunk") { // a chunk counts as written once it is pinned
			return fmt.Errorf("%q was %q, and is reported as modified: %v", is, was, reported)
		}
	}
	return nil
}

// restore continues with a state that is restored from a backup, after which some chunks were
// written or truncated.
func (m *snapshotModel) restore(t *testing.T) {
	r, found := restorationOf(t, m.machine), map[dfs.ChunkID]rebuild.Found{}
	records := m.records()
	for _, id := range slices.Sorted(maps.Keys(records)) {
		f := rebuild.Found{Replicas: []dfs.ServerID{1}, Written: true, Length: 1000}
		if rec := records[id]; (rec.Inode != 0 || rec.Adoptable != 0) && m.r.IntN(2) == 0 {
			m.writes[id] = append(m.writes[id], dfs.Version(r.Backup+1))
			f.TruncatedAt = pick(m.r, []dfs.Version{0, dfs.Version(r.Backup + 1)})
		}
		f.WrittenAt = slices.Max(append([]dfs.Version{0}, m.writes[id]...))
		found[id] = f
	}
	r.Find = func(id dfs.ChunkID) (rebuild.Found, bool, error) { return found[id], true, nil }
	r.Unknown = []rebuild.UnknownChunk{{ID: r.NextChunk - 1, Found: rebuild.Found{Replicas: []dfs.ServerID{9}, Length: 5, Written: true}}}
	m.machine = restoredFrom(t, m.machine, r)
}

func (m *machine) records() map[dfs.ChunkID]*chunks.Record {
	all := map[dfs.ChunkID]*chunks.Record{}
	m.inView(func(v *View) {
		_ = v.Chunks(0, func(id dfs.ChunkID, r *chunks.Record) bool { all[id] = r; return true })
	})
	return all
}

// TestSnapshotsEqualTheirCopies changes, moves and links files at random under nested snapshots,
// deletes those in any order, and restores the master on the way.
func TestSnapshotsEqualTheirCopies(t *testing.T) {
	suite.NoRace(t)
	outcomes := map[string]int{}
	for seed := range suite.SeedRange(t, suite.Scale(t, 1, 4)) {
		m := &snapshotModel{newMachine(t), rand.New(rand.NewPCG(seed, 14)), map[dfs.Index]treeCopy{}, map[dfs.ChunkID][]dfs.Version{}, outcomes}
		for i := range 1200 {
			switch i {
			case 800:
				m.restore(t)
			case 900:
				m.countAll()
			}
			if m.step(); i%20 == 0 {
				m.compareSnapshots()
			}
		}
		m.checkSums()
		for len(m.copies) > 0 {
			m.deleteSome()
			m.purgeAll()
			m.compareSnapshots()
		}
		m.purgeAll()
		if n := m.countKeys(schema.KindOld, schema.KindReference, schema.KindSnapshot, schema.KindDeleted, schema.KindDirSnaps); n > 0 {
			t.Fatalf("seed %d: %d keys are left after the last snapshot", seed, n)
		}
	}
	for _, outcome := range []string{"*dfsv1.Command_Keep", "*dfsv1.Command_Remove", "adopted", "NOT_EMPTY", "RENAMED", "MODIFIED", "CREATED"} {
		if outcomes[outcome] == 0 {
			t.Errorf("none of %s: %v", outcome, outcomes)
		}
	}
	t.Log(outcomes)
}
