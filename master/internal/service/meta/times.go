package meta

import (
	"context"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// The leader's part in the modification times of files with open tails: it finds out whether a
// write follows a time that a program sets, and whether a writer has gone without recording its
// writes (docs/design/write-path.md).

func setsTime(r *dfsv1.SetAttrRequest) bool { return r != nil && (r.MtimeNs != nil || r.GetMtimeNow()) }

// awaitEarlierWrites waits for another session's write-back to the file whose time a request sets.
// Those writes have returned, so they must not count as later ones.
func (s *Service) awaitEarlierWrites(ctx context.Context, r *dfsv1.SetAttrRequest) error {
	v, err := s.View()
	if err != nil {
		return err
	}
	id, n, err := v.Resolve(fsm.CallerOf(r.GetHeader().GetCaller()), fsm.RefOf(r.GetRef()))
	if v.Close(); err != nil || !n.TailOpen {
		return nil // the command reports any error
	}
	return s.recallWrite(ctx, id, &n)
}

// watchingWrites proposes a command, which sets modification times if sets is true. For the files
// among those that may still be written, it then makes the primaries ask before the next write. A
// retry gets the same files from the reply cache, and so finishes what a failed call has left.
func (s *Service) watchingWrites(
	ctx context.Context, sets bool, propose func(context.Context, *dfsv1.Command) (*dfsv1.Result, error), cmd *dfsv1.Command,
) (*dfsv1.Result, error) {
	if !sets {
		return propose(ctx, cmd)
	}
	ctx, release := s.Detach(ctx) // if it stopped halfway, later writes would go unnoticed
	defer release()
	cmd.WatchesWrites = true
	res, err := propose(ctx, cmd)
	for _, id := range res.GetWatched() {
		if err := s.replicas.Configs.HoldWrites(ctx, dfs.InodeID(id)); err != nil {
			return nil, dfserr.Errorf(dfserr.BusyAfter(err), "inode %d has its new time, but a primary of its chunks does not answer (%v)", id, err)
		}
	}
	return res, err
}

// datesDiscardedWrites reports whether a request gives the time of writes to a file that has lost
// all its chunks since. The truncation has dated the file, and a program may have set its time
// afterwards, which no flag protects without an open tail.
func (s *Service) datesDiscardedWrites(r *dfsv1.CommitLengthRequest) bool {
	// A request without a handle precedes a write, and must clear setuid and setgid.
	if r.GetHandle() == 0 || r.GetModifiedNs() == 0 || fsm.SetsCloseTime(r) {
		return false
	}
	n, err := s.Inode(dfs.InodeID(r.GetInode()))
	return err == nil && n.Chunks == 0
}

// tailFates records what this term has learned of the writers of files with open tails. For a file
// that is missing, also at the limit, Inode.Unclosed decides. The zero value is ready for use.
type tailFates struct {
	mu    sync.Mutex
	files map[dfs.InodeID]tailFate // guarded by mu
}

// tailFate is the latest news of a file's writers.
type tailFate uint8

const (
	fateUnknown    tailFate = iota
	writesRecorded          // a writer has recorded its writes
	writerGone              // a session has ended while it had the file open for writing
)

func (r *tailFates) set(fate tailFate, ids []dfs.InodeID) {
	if len(ids) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.files == nil || len(r.files) >= maxOpenTails {
		r.files = map[dfs.InodeID]tailFate{}
	}
	for _, id := range ids {
		r.files[id] = fate
	}
}

func (r *tailFates) forget(id dfs.InodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.files, id)
}

func (r *tailFates) of(id dfs.InodeID) tailFate {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.files[id]
}

// abandoned reports whether all writers of a file with an open tail have gone, and one of them may
// have left writes unrecorded. An open tail alone is no evidence of that: a close can leave it
// open, and a restore opens all.
func (s *Service) abandoned(id dfs.InodeID) bool {
	if s.sessions.Writers(id) > 0 || !s.sessions.AllAnnounced() {
		return false
	}
	if fate := s.fates.of(id); fate != fateUnknown {
		return fate == writerGone
	}
	n, err := s.Inode(id)
	return err == nil && n.Unclosed
}

// anticipateDate shows the present time for an abandoned file that has not been dated yet. A new
// leader learns of such a file only when a client asks for it, and that client may be a backup.
func (s *Service) anticipateDate(id dfs.InodeID, a *dfsv1.Attr) {
	if !a.GetTailOpen() || a.GetLength() == 0 || !s.abandoned(id) {
		return
	}
	// Read again, because a file leaves s.fates once its tail is finalized.
	if n, err := s.Inode(id); err == nil && n.TailOpen && !n.TimeSet {
		a.MtimeNs = s.Now().UnixNano()
	} else if err == nil {
		a.MtimeNs = n.Mtime
	}
}
