package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

// uploader is the user who owns the unnamed files of these tests.
const uploader = 1000

// mkunnamed creates an unnamed file with mode 04755, in a session of its own.
func (m *machine) mkunnamed(data string) uint64 {
	m.t.Helper()
	cmd := createCmd("/", "", 0o100600)
	cmd.GetCreate().Unnamed, cmd.GetCreate().Data = true, []byte(data)
	id := m.must(inSession(cmd, m.openSession(m.index), 1)).GetAttr().GetInode()
	for _, set := range []*dfsv1.SetAttrRequest{{Uid: new(uint32(uploader))}, {Mode: new(uint32(0o4755))}} {
		set.Ref = &dfsv1.Ref{Inode: id}
		m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: set}})
	}
	return id
}

// TestRestoreChoosesUploads checks which orphans a restore links into lost+found.
func TestRestoreChoosesUploads(t *testing.T) {
	m := newMachine(t)
	stored := map[dfs.ChunkID]bool{}
	store := func(inode uint64, chunks int64) uint64 {
		for i := range chunks {
			stored[dfs.ChunkID(m.addChunk(inode, i, i*dfs.DefaultChunkSize).GetChunk())] = true
		}
		return inode
	}
	inline, chunked, seeded := m.mkunnamed("inline"), store(m.mkunnamed(""), 2), m.mkunnamed("seed")
	m.addChunk(seeded, 0, 0) // The chunk's record holds the bytes until its first write.

	m.mkunnamed("")                   // The file is empty.
	m.addChunk(m.mkunnamed(""), 0, 0) // No chunkserver has its chunk.
	store(m.mkfile("/", "unlinked"), 1)
	m.must(removeCmd("/", "unlinked", dfsv1.RemoveRequest_FILE))
	halfReclaimed := store(m.mkunnamed(""), 3)
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{Inodes: []uint64{halfReclaimed}, Limit: 1}}})

	r := restorationOf(t, m)
	r.Find = func(id dfs.ChunkID) (rebuild.Found, bool, error) {
		if !stored[id] {
			return rebuild.Found{}, false, nil
		}
		return rebuild.Found{Replicas: []dfs.ServerID{7}, Written: true, Length: 5000}, true, nil
	}
	r.Unknown = []rebuild.UnknownChunk{{ID: 500, Found: rebuild.Found{Replicas: []dfs.ServerID{7}, Length: 5, Written: true}}}
	next := restoredFrom(t, m, r)
	dir := dfs.InodeID(next.attr(lostFound).GetInode())
	next.inView(func(v *View) {
		checkState(t, v)
		var got []string
		if err := v.Dentries(dir, nil, func(name []byte, _ namespace.Dentry) bool {
			got = append(got, string(name[strings.LastIndex(string(name), "-")+1:]))
			return true
		}); err != nil {
			t.Fatal(err)
		}
		want := []string{dfs.ChunkID(500).String(), fmt.Sprint("inode", inline), fmt.Sprint("inode", chunked), fmt.Sprint("inode", seeded)}
		if !slices.Equal(got, want) {
			t.Errorf("the names in lost+found end in %v, want %v", got, want)
		}
		if stats, err := v.Stats(); err != nil || stats.Orphans != 4 {
			t.Errorf("%d orphans are left to reclaim, want 4 (%v)", stats.Orphans, err)
		}
	})
	next.mkdir("/", "after") // It must not get the number of an upload.
	next.inView(func(v *View) { checkState(t, v) })
}

// A restored upload keeps its owner and extended attributes, and is closed to other users.
func TestRestoredUploadIsPrivate(t *testing.T) {
	m := newMachine(t)
	id := m.mkunnamed("secret")
	acl, err := permission.NewACL([]permission.ACLEntry{
		{Tag: permission.ACLOwner, Perm: 6},
		{Tag: permission.ACLUser, ID: 2000, Perm: 4},
		{Tag: permission.ACLOwnerGroup, Perm: 4},
		{Tag: permission.ACLMask, Perm: 4},
		{Tag: permission.ACLOther, Perm: 4},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range [][2]string{{permission.AccessACLName, string(acl)}, {"user.origin", "camera"}} {
		set := &dfsv1.SetXattrRequest{Ref: &dfsv1.Ref{Inode: id}, Name: []byte(x[0]), Value: []byte(x[1])}
		m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetXattr{SetXattr: set}})
	}
	r := restorationOf(t, m)
	next := restoredFrom(t, m, r)
	if dir := next.attr(lostFound); dir.GetMode() != namespace.TypeDir|0o700 || dir.GetUid() == uploader {
		t.Errorf("lost+found is %v", dir)
	}
	name := fmt.Sprint("partial-upload-19700101T000000Z-inode", id)
	restored := dfs.InodeID(next.attr(lostFound + "/" + name).GetInode())
	next.inView(func(v *View) {
		n, err := v.GetInode(restored)
		if err != nil || n.Mode != namespace.TypeRegular|0o600 || n.ACL != "" || n.UID != uploader || n.Nlink != 1 || string(n.Inline) != "secret" {
			t.Errorf("the upload is %+v (%v)", n, err)
		}
		if value, _, err := v.Xattr(restored, []byte("user.origin")); err != nil || string(value) != "camera" {
			t.Errorf("its extended attribute is %q (%v)", value, err)
		}
		if _, ok, err := v.Inode(dfs.InodeID(id)); ok || err != nil {
			t.Errorf("the old inode number %d is still in use (%v)", id, err)
		}
	})
}
