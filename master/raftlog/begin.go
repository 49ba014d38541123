package raftlog

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// firstTerm is the initial term of a log that Begin creates.
const firstTerm = 1

// Begin initializes an empty directory so that Open starts from a state that has no log, such as a
// restored backup. It writes a checkpoint of the state and a snapshot record with this node as the
// only voter. state writes the state's stream as of index, like State.WriteStream. The result is
// durable on return. After a crash or an error, the caller must empty the directory and call Begin
// again.
func Begin(ctx context.Context, fsys vfs.FS, dir, id string, index dfs.Index, state func(w io.Writer) error) error {
	snap := path.Join(dir, "snap")
	for _, d := range []string{dir, path.Join(dir, "log"), snap} {
		if err := mkdirDurable(fsys, d); err != nil {
			return err
		}
	}
	if entries, err := fsys.ReadDir(snap); err != nil || len(entries) > 0 {
		return errors.Join(err, dfserr.Errorf(dfserr.ErrNotEmpty, "create a raft log in %s", dir))
	}
	if err := beginCheckpoint(ctx, fsys, snap, index, state); err != nil {
		return err
	}
	l := newLatch(hclog.NewNullLogger())
	stable, err := openStable(fsys, dir, l)
	if err == nil {
		err = errors.Join(stable.SetUint64([]byte("CurrentTerm"), firstTerm), l.err())
	}
	if err != nil {
		return err
	}
	voters := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: raft.ServerAddress(id)}}}
	rec := record{index: uint64(index), term: firstTerm, state: index, conf: raft.EncodeConfiguration(voters), confIndex: uint64(index)}
	return writeDurable(fsys, snap, fileName(recordPrefix, rec.index), rec.encode())
}

// beginCheckpoint writes the checkpoint as of index.
func beginCheckpoint(ctx context.Context, fsys vfs.FS, snap string, index dfs.Index, state func(w io.Writer) error) error {
	name := path.Join(snap, fileName(ckptPrefix, uint64(index)))
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return beginError(err)
	}
	w := &fileWriter{f: f, off: ckptHeadSize, step: func(time.Duration) error { return ctx.Err() }}
	buf := bufio.NewWriterSize(w, 1<<20)
	err = state(buf)
	if err == nil {
		err = buf.Flush()
	}
	if w.err != nil {
		err = beginError(w.err)
	}
	if err == nil {
		_, err = f.WriteAt(encodeCkptHead(index, w.off-ckptHeadSize, w.sum), 0)
		if err == nil {
			err = f.Sync()
		}
		if err == nil {
			err = fsys.SyncDir(snap)
		}
		if err != nil {
			err = beginError(err)
		}
	}
	return errors.Join(err, f.Close())
}

func beginError(err error) error {
	if vfs.IsNoSpace(err) {
		return dfserr.Errorf(dfserr.ErrNoSpace, "not enough free space for the first checkpoint")
	}
	return dfserr.Errorf(err, "write the first checkpoint")
}

// Checkpoint verifies the newest checkpoint in the directory of a node that is not open, and
// returns the state's stream and its index. ErrNotExist when there is none.
func Checkpoint(ctx context.Context, fsys vfs.FS, dir string) (dfs.Index, io.ReadCloser, error) {
	s := &snapshotStore{fs: fsys, dir: path.Join(dir, "snap")}
	entries, err := fsys.ReadDir(s.dir)
	if err != nil {
		return 0, nil, dfserr.Errorf(err, "look for a checkpoint")
	}
	for _, e := range entries {
		if n, ok := parseName(e.Name(), ckptPrefix); ok {
			s.checkpoint = max(s.checkpoint, dfs.Index(n))
		}
	}
	if s.checkpoint == 0 {
		return 0, nil, dfserr.Errorf(dfserr.ErrNotExist, "a checkpoint in %s", s.dir)
	}
	return s.openCheckpoint(ctx)
}
