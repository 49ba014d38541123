package master

import (
	"errors"
	"fmt"
	"io"
	pathpkg "path"
	"strings"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

func (w *world) takeSnapshot(name string) (*dfsv1.SnapshotInfo, error) {
	r, err := w.client.CreateSnapshot(w.ctx(), &dfsv1.CreateSnapshotRequest{Header: w.header(), Ref: path("/"), Name: []byte(name)})
	return r.GetSnapshot(), err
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

// A client that does not read its large diff holds up other large diffs, but only for a while, and
// never a small one.
func TestLargeDiffsRunOneAtATime(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.close()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		dir := ""
		for range 15 { // long paths make a few changes large
			dir += "/" + strings.Repeat("d", 250)
			parent, name := pathpkg.Split(dir)
			must(w.client.Create(w.ctx(), &dfsv1.CreateRequest{Header: w.header(), Parent: path(parent), Name: []byte(name), Mode: 0o040755}))
		}
		must(w.takeSnapshot("empty"))
		const files = 12_000 // more than the flow control of gRPC lets through
		for i := 0; i < files; {
			batch := &dfsv1.BatchRequest{Header: w.header()}
			for parent := inode(w.mustStat(dir).GetInode()); i < files && len(batch.Changes) < dfs.BatchMax; i++ {
				create := &dfsv1.CreateRequest{Parent: parent, Name: fmt.Append(nil, i), Mode: 0o100644}
				batch.Changes = append(batch.Changes, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Create{Create: create}})
			}
			must(w.client.Batch(w.ctx(), batch))
		}
		must(w.takeSnapshot("full"))
		w.create("f")
		begin := func(from string) dfsv1.Master_DiffSnapshotsClient {
			stream, err := w.client.DiffSnapshots(t.Context(), &dfsv1.DiffSnapshotsRequest{Caller: &dfsv1.Caller{}, Ref: path("/"), From: []byte(from)})
			must(nil, err)
			return stream
		}
		read := func(from string) (changes int, took time.Duration) {
			for began, stream := time.Now(), begin(from); ; {
				part, err := stream.Recv()
				if errors.Is(err, io.EOF) {
					return changes, time.Since(began)
				}
				must(nil, err)
				changes += len(part.GetChanges())
			}
		}
		must(begin("empty").Recv())
		if changes, took := read("full"); changes != 2 || took > time.Second {
			t.Errorf("the small diff has %d changes and took %v", changes, took)
		}
		if changes, took := read("empty"); changes != files+3 || took < 30*time.Second {
			t.Errorf("the second large diff has %d changes and took %v", changes, took)
		}
	})
}
