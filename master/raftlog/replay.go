package raftlog

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Replay applies all entries above an index, committed or not, from the directory of a node that is
// not open. It changes nothing there, and stops with an error where entries are damaged or missing.
func Replay(ctx context.Context, fsys vfs.FS, dir string, after dfs.Index, to FSM) error {
	dir = path.Join(dir, "log")
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return dfserr.Errorf(err, "raft log")
	}
	var firsts []uint64
	for _, e := range entries {
		if first, ok := parseSegmentName(e.Name()); ok {
			firsts = append(firsts, first)
		}
	}
	slices.Sort(firsts)
	next := uint64(after) + 1
	for i, first := range firsts {
		newest := i == len(firsts)-1
		switch {
		case !newest && firsts[i+1] <= next:
			continue
		case first > next:
			return dfserr.Errorf(dfserr.ErrCorrupt, "raft log: entries %d to %d are missing", next, first-1)
		}
		name := path.Join(dir, segmentName(first))
		f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
		if err != nil {
			return dfserr.Errorf(err, "raft log")
		}
		seg, _, err := scanSegment(f, name, first, newest)
		if seg != nil {
			err = seg.replay(ctx, next, to)
			next = max(next, seg.last()+1)
		}
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// replay applies the segment's commands from an index on.
func (s *segment) replay(ctx context.Context, from uint64, to FSM) error {
	var batch []*raft.Log
	for index := from; index <= s.last() && ctx.Err() == nil; index++ {
		l := new(raft.Log)
		err := s.read(index, l)
		if err == nil && l.Type == raft.LogCommand {
			l, err = unsealLog(l)
			batch = append(batch, l)
		}
		if err != nil {
			return err
		}
	}
	for part := range slices.Chunk(batch, maxAppendEntries) {
		to.ApplyBatch(part)
	}
	return ctx.Err()
}
