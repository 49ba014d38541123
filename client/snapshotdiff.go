package client

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"dfs/client/internal/masters"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// DiffKind is the kind of a SnapshotChange.
type DiffKind int

// The kinds.
const (
	DiffCreated  DiffKind = iota + 1 // NewPath is a new name
	DiffDeleted                      // the name OldPath is gone
	DiffModified                     // the data, attributes or entries differ; both paths are set
	DiffRenamed                      // it has moved; if it also differs, it is DiffModified too
	DiffLinked                       // NewPath is a further name of the file that had OldPath
)

// String returns "created", "deleted", "modified", "renamed" or "linked".
func (k DiffKind) String() string {
	return map[DiffKind]string{
		DiffCreated: "created", DiffDeleted: "deleted", DiffModified: "modified", DiffRenamed: "renamed", DiffLinked: "linked",
	}[k]
}

// SnapshotChange is one difference between two snapshots. Paths are relative to the directory that
// is compared, whose own path is empty. A directory that was created, deleted or renamed stands for
// everything in it, except for what has a change of its own.
type SnapshotChange struct {
	Kind    DiffKind
	OldPath string      // in the snapshot from
	NewPath string      // in the snapshot to
	Type    fs.FileMode // only the type bits
	Inode   InodeID     // as in the live tree
}

// SnapshotDiff is the result of DiffSnapshots.
type SnapshotDiff struct {
	From, To Index // the IDs of the snapshots; 0 for the live tree
	Changes  []SnapshotChange
}

// DiffSnapshots compares a directory's tree in two of its snapshots, which may be in either order
// of age. An empty name means the live tree. The cost depends on the changes, not on the size of
// the tree. The error is ErrPermission if the caller may not list a directory that differs.
func (c *Client) DiffSnapshots(ctx context.Context, dir, from, to string) (SnapshotDiff, error) {
	return c.diffSnapshots(ctx, dir, &dfsv1.DiffSnapshotsRequest{From: []byte(from), To: []byte(to)})
}

// DiffSnapshotsWithLinks is DiffSnapshots, but reports each further name of a file that from has as
// DiffLinked, even inside a created directory. The name counts as created if the caller may list
// no old name of the file.
func (c *Client) DiffSnapshotsWithLinks(ctx context.Context, dir, from, to string) (SnapshotDiff, error) {
	return c.diffSnapshots(ctx, dir, &dfsv1.DiffSnapshotsRequest{From: []byte(from), To: []byte(to), Links: true})
}

func (c *Client) diffSnapshots(ctx context.Context, dir string, req *dfsv1.DiffSnapshotsRequest) (SnapshotDiff, error) {
	var diff SnapshotDiff
	err := callAbout(ctx, "diff snapshots", dir, func(r *dfsv1.Ref) error {
		req.Caller, req.Ref, req.BytesPerSecond = c.caller, r, c.cfg.ListBytesPerSecond
		return c.masters.Ask(ctx, masters.Flushed, func(attempt context.Context, m dfsv1.MasterClient) error {
			sctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer cancelWith(attempt, cancel)()
			stream, err := m.DiffSnapshots(sctx, req)
			if err == nil {
				diff, err = receiveDiff(stream)
			}
			return err
		})
	})
	return diff, err
}

func receiveDiff(stream dfsv1.Master_DiffSnapshotsClient) (diff SnapshotDiff, err error) {
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return diff, nil
		}
		if err != nil {
			return SnapshotDiff{}, err
		}
		diff.From, diff.To = Index(reply.GetFrom()), Index(reply.GetTo())
		for _, m := range reply.GetChanges() {
			diff.Changes = append(diff.Changes, SnapshotChange{
				Kind: DiffKind(m.GetKind()), OldPath: string(m.GetOldPath()), NewPath: string(m.GetNewPath()),
				Type: namespace.FileMode(m.GetType()).Type(), Inode: InodeID(m.GetInode()),
			})
		}
	}
}
