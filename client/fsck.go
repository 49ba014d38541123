package client

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"math"

	"dfs/client/internal/masters"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// OpenForWrite is the problem of the findings that FsckOptions.ListOpen adds.
const OpenForWrite = "open"

// GivenUp is the problem of the findings that FsckOptions.ListGivenUp adds.
const GivenUp = "given-up"

// Misplaced is the Problem of a chunk that lacks nothing, but has too many replicas or fragments on
// one machine or in one rack.
const Misplaced = "misplaced"

// Cut is the Problem of the findings that FsckOptions.ListCut adds.
const Cut = "cut"

// Storage is the Problem of the findings that FsckOptions.ListStorage adds.
const Storage = "storage"

// FsckOptions configures Admin.Fsck. The zero value checks the whole tree.
type FsckOptions struct {
	// Resume is a cursor that Progress has received during an earlier check of the same path. The
	// check continues there, and its totals include those of the earlier check.
	Resume string
	// PageSize is the most names that one call to the leader checks. 0 lets the leader choose.
	PageSize int
	// ListOpen adds a Finding with the problem OpenForWrite, and without a chunk, for each file
	// that is open for writing.
	ListOpen bool
	// IncludeSnapshots also checks the chunks that only the snapshots of the directory, and of
	// those below it, still hold. A state that a snapshot has lost counts as a missing chunk. Such
	// a Finding has a path through .snapshot.
	IncludeSnapshots bool
	// ListGivenUp adds a Finding with the problem GivenUp for the chunks of snapshots that
	// Admin.GiveUpChunk has deleted. The totals leave those out.
	ListGivenUp bool
	// ListStorage adds a Finding with the problem Storage, and without a chunk, for each file that
	// has an erasure-coded chunk, or a chunk outside its class.
	ListStorage bool
	// ListMisplaced adds a Finding for each chunk with the problem Misplaced.
	ListMisplaced bool
	// ListCut adds a Finding with the problem Cut for each closed file whose replicas reach beyond
	// its size. The leader asks the chunkservers about at most 1,024 files, or with AllLengths
	// about all that may be affected.
	ListCut, AllLengths bool
	// Progress, if not nil, is called between two pages with the totals so far and the cursor of
	// the next page.
	Progress func(sofar *FsckTotals, cursor string)
}

// Fsck walks the tree at path, calls each for every problem, and returns the totals. An error from
// each stops the walk. Fsck checks the tree page by page, and continues after a change of leader or
// a broken connection. Each page sees the tree as it is then, so a file that is renamed meanwhile
// may be skipped or counted twice. It returns ErrInvalid for a cursor of another path.
func (a Admin) Fsck(ctx context.Context, path string, o FsckOptions, each func(Finding) error) (*FsckTotals, error) {
	r, err := ref(ctx, path, true)
	if err == nil {
		err = a.c.masters.Snapshots.TranslateRef(r)
	}
	if err != nil {
		return nil, pathErr("fsck", path, err)
	}
	req := &dfsv1.FsckRequest{
		Caller: a.c.caller, Ref: r, PageSize: math.MaxInt32, ListOpen: o.ListOpen, IncludeSnapshots: o.IncludeSnapshots, ListGivenUp: o.ListGivenUp,
		ListStorage: o.ListStorage, ListMisplaced: o.ListMisplaced, ListCut: o.ListCut, AllLengths: o.AllLengths,
	}
	if o.PageSize > 0 {
		req.PageSize = uint32(min(o.PageSize, math.MaxInt32))
	}
	if req.Cursor, err = base64.RawURLEncoding.DecodeString(o.Resume); err != nil {
		return nil, pathErr("fsck", path, dfserr.Errorf(dfserr.ErrInvalid, "the cursor is not one that fsck has returned"))
	}
	for {
		end, err := a.c.fsckPage(ctx, req, each)
		if err != nil {
			return nil, pathErr("fsck", path, err)
		}
		totals := totalsOf(end.GetTotals())
		if req.Cursor = end.GetCursor(); len(req.Cursor) == 0 {
			return totals, nil
		}
		if o.Progress != nil {
			o.Progress(totals, base64.RawURLEncoding.EncodeToString(req.Cursor))
		}
	}
}

// fsckPage checks one page, and returns the message with the totals. It passes findings to each
// only when the page is complete, so that a retry does not repeat them.
func (c *Client) fsckPage(ctx context.Context, req *dfsv1.FsckRequest, each func(Finding) error) (*dfsv1.FsckReply, error) {
	ready, err := c.masters.Await(ctx, masters.Committed)
	if err != nil {
		return nil, err
	}
	var page []*dfsv1.FsckReply
	retries, cancelRetries := c.tasks.Op(ctx)
	defer cancelRetries()
	err = ready.Call(retries, func(attempt context.Context, m dfsv1.MasterClient) error {
		// A busy leader may need longer for a page than for other calls, so the stream ignores the
		// attempt's deadline. It does end when another master is found to be the leader.
		sctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer cancelWith(attempt, cancel)()
		stream, err := m.Fsck(sctx, req)
		if err != nil {
			return err
		}
		msg, err := nextFsckReply(stream)
		for page = nil; err == nil; msg, err = nextFsckReply(stream) {
			if page = append(page, msg); msg.GetTotals() != nil {
				break
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, msg := range page[:len(page)-1] {
		if err := each(findingOf(msg.GetFinding())); err != nil {
			return nil, err
		}
	}
	return page[len(page)-1], nil
}

// nextFsckReply receives a message. A stream must not end before its totals.
func nextFsckReply(stream dfsv1.Master_FsckClient) (*dfsv1.FsckReply, error) {
	msg, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return msg, err
}
