package master

import (
	"errors"
	"strings"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

func (w *world) takeSnapshot(name string) (*dfsv1.SnapshotInfo, error) {
	r, err := w.client.CreateSnapshot(w.ctx(), &dfsv1.CreateSnapshotRequest{Header: w.header(), Ref: path("/"), Name: []byte(name)})
	return r.GetSnapshot(), err
}

// The scripted chunkservers do not announce snapshots, like those of earlier releases.
func TestChunkserverWithoutSnapshots(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.close()
		if _, err := w.takeSnapshot("s"); err != nil {
			t.Fatal(err)
		}
		old := w.addServer(1)
		w.eventually("the refusal", 10*time.Second, func() bool {
			old.mu.Lock()
			defer old.mu.Unlock()
			return old.hbErr != nil && strings.Contains(old.hbErr.Error(), "upgrade it")
		})
		if _, err := w.client.DeleteSnapshot(w.ctx(), &dfsv1.DeleteSnapshotRequest{Header: w.header(), Ref: path("/"), Name: []byte("s")}); err != nil {
			t.Fatal(err)
		}
		w.eventually("the registration", 10*time.Second, old.serving)
		if _, err := w.takeSnapshot("t"); !errors.Is(err, dfserr.ErrUnsupported) || !strings.Contains(err.Error(), old.addr()) {
			t.Errorf("a snapshot with such a server: %v", err)
		}
	})
}

// A client that does not announce snapshots sees none. No request changes a live inode by naming
// the one with its number in a snapshot.
func TestSnapshotsAndRawRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.close()
		file := w.create("f").GetAttr()
		s, err := w.takeSnapshot("")
		if err != nil || !strings.HasPrefix(string(s.GetName()), "s2000") {
			t.Fatalf("a snapshot without a name: %v, %v", s, err)
		}
		if _, err := w.stat(".snapshot"); !errors.Is(err, dfserr.ErrNotExist) {
			t.Errorf("an earlier client finds .snapshot: %v", err)
		}
		past, top := &dfsv1.Ref{Inode: file.GetInode(), Snapshot: s.GetId()}, &dfsv1.Ref{Inode: 1, Snapshot: s.GetId()}
		remove := &dfsv1.RemoveRequest{Parent: top, Name: []byte("f")}
		failure := func(_ any, err error) error { return err }
		for what, err := range map[string]error{
			"chmod":    failure(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: past, Mode: new(uint32(0))})),
			"truncate": failure(w.client.Truncate(w.ctx(), &dfsv1.TruncateRequest{Header: w.header(), Ref: past, Length: 1})),
			"link":     failure(w.client.Link(w.ctx(), &dfsv1.LinkRequest{Header: w.header(), Target: past, Name: []byte("g")})),
			"open":     failure(w.client.Open(w.ctx(), &dfsv1.OpenRequest{Ref: past, Write: true})),
			"chunks":   failure(w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: file.GetInode(), Snapshot: s.GetId(), ForWrite: true})),
			"batch": failure(w.client.Batch(w.ctx(), &dfsv1.BatchRequest{
				Header: w.header(), Changes: []*dfsv1.BatchChange{{Change: &dfsv1.BatchChange_Remove{Remove: remove}}},
			})),
			"write-back": failure(w.client.ChangeNames(w.ctx(), &dfsv1.ChangeNamesRequest{
				Header: w.header(), Changes: []*dfsv1.NameChange{{Change: &dfsv1.NameChange_Remove{Remove: remove}}},
			})),
			"mkdir -p": failure(w.client.Create(w.ctx(), &dfsv1.CreateRequest{
				Header: w.header(), Parent: path(".snapshot/a"), Name: []byte("b"), Mode: 0o040755, MakeParents: true,
			})),
		} {
			if !errors.Is(err, dfserr.ErrReadOnly) {
				t.Errorf("%s: %v", what, err)
			}
		}
		gone := w.mkdir("gone").GetAttr()
		if _, err := w.takeSnapshot("later"); err != nil || w.remove("gone") != nil {
			t.Fatal(err)
		}
		inGone := &dfsv1.GetAttrRequest{Ref: &dfsv1.Ref{Inode: gone.GetInode(), Path: []byte(".snapshot")}, Snapshots: true}
		if _, err := w.client.GetAttr(w.ctx(), inGone); !errors.Is(err, dfserr.ErrNotExist) {
			t.Errorf(".snapshot in a removed directory: %v", err)
		}
		if now := w.mustStat("f"); now.GetVersion() != file.GetVersion() {
			t.Errorf("the live file has changed: %v", now)
		}
	})
}
