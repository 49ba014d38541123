package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"dfs/client/internal/files"
	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/statefile"
	"dfs/internal/statefile/saved"
)

// A mount outlives its process (docs/design/locks.md). Its client keeps records in a state file,
// which are valid at every instant, and the client of the next process continues from them.

// StateFile is memory that outlives the process of a mount (docs/format/mount-state.md).
type StateFile = statefile.File

// Inheritance is what a client continues from.
type Inheritance struct {
	// State is a new file, or one whose previous user has ended. If it is nil, nothing is recorded.
	State *StateFile
	// Orderly says that PrepareHandover has succeeded, and that no change has followed. Otherwise
	// the files that were being written get a new modification time.
	Orderly bool
	// Kept lists the inodes that the caller still refers to. Inherit calls Inodes.Keep once for
	// each, with its saved permit, and drops the other saved permits.
	Kept []InodeID
}

// InheritedFile is a file that an earlier process has opened and saved.
type InheritedFile struct {
	File  *File
	Inode InodeID
	UID   uint32 // of the user that has opened it
	// Err says why calls on File will fail, and is normally nil. It is ErrLocksLost, or the sticky
	// error of a write. If the write-back has died with a process, that is ErrBehindLost, and a
	// File that is open for writing cannot read either.
	Err error
}

// heir is the state of Inherit, which outlasts a call that fails.
type heir struct {
	state   *StateFile
	files   map[uint64]InheritedFile
	open    map[InodeID]bool // the inodes of files: true for each
	written []InodeID        // those of them that are open for writing
	due     bool             // earlier processes have left sessions or handles, which are not taken over yet
	done    bool             // Inherit has succeeded
}

// CheckState returns ErrBehindLost, with a text for the log, if no process may continue from a
// state file. Its last user may then have lost acknowledged directory changes or asynchronously
// closed files, which no handle could report. CheckState changes nothing.
func CheckState(state *StateFile) error {
	if state.Incomplete() {
		return dfserr.Errorf(dfserr.ErrBehindLost, "the state file is incomplete, because it could not grow")
	}
	for _, r := range state.Table(statefile.Counters).Records() {
		switch risk := r.Get(saved.AtRisk); {
		case risk&saved.ClosesAtRisk != 0:
			return dfserr.Errorf(dfserr.ErrBehindLost, "the previous process ended before the cluster had the files that it had closed asynchronously")
		case risk != 0:
			return dfserr.Errorf(dfserr.ErrBehindLost, "the previous process ended before the masters had committed its directory changes")
		}
	}
	return nil
}

// Inherit makes the client record its state in a file from now on, and continues from what is
// there. It returns the saved files by their keys, and the caller must close each. The client takes
// over the locks and unnamed files of the earlier processes, and none of their writes takes effect
// afterwards. It releases the locks on files without a saved handle. If their session has expired,
// or the masters are older, the files that had locks fail with ErrLocksLost.
//
// Call it once after Dial, also with a new file, for which it makes no RPC. Only Stat may precede
// it, and an inode number that Stat has returned from a snapshot may become stale. Inherit waits
// for the masters until ctx ends. It returns the error of CheckState, and ErrNoAccess if the
// previous process used another login. After any error but the first, it may be called again with
// the same argument, or another process may try. Calls must not overlap.
func (i Inodes) Inherit(ctx context.Context, from Inheritance) (map[uint64]InheritedFile, error) {
	c, h := i.c, i.c.heir.Load()
	switch {
	case from.State == nil:
		for _, inode := range from.Kept {
			i.Keep(inode)
		}
		return nil, nil
	case h == nil:
		if err := CheckState(from.State); err != nil {
			return nil, err
		}
		h = c.restore(from)
		c.heir.Store(h)
	case h.done || h.state != from.State:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "the client already has a state file")
	}
	if h.due {
		if err := c.takeOver(ctx, h, from.Orderly); err != nil {
			return nil, fmt.Errorf("taking over the previous process's session: %w", err)
		}
		h.due = false
	}
	if err := c.masters.Reservations.Resume(ctx); err != nil {
		return nil, fmt.Errorf("taking over the previous process's reservations: %w", err)
	}
	inherited := h.files
	for key, f := range inherited {
		lost := f.File.open.Locks.Lost()
		if lost != nil {
			c.cfg.Logger.Error("an open file has lost its locks, and other clients may hold them", "inode", f.Inode)
		}
		f.Err = cmp.Or(f.File.open.Failure(), lost)
		inherited[key] = f
	}
	if c.cfg.State != nil {
		c.keepDialing(h.state)
	}
	h.files, h.open, h.written, h.done = nil, nil, nil, true
	return inherited, nil
}

// restore is the part of Inherit that needs no master.
func (c *Client) restore(from Inheritance) *heir {
	h := &heir{state: from.State, files: map[uint64]InheritedFile{}, open: map[InodeID]bool{}}
	opened, unsynced := files.SavedInodes(from.State), files.UnsyncedInodes(from.State)
	h.due = c.masters.Restore(from.State) || len(opened) > 0
	c.masters.Snapshots.Restore(from.State)
	c.masters.Permits.Restore(from.State, slices.Concat(from.Kept, opened, unsynced, c.masters.Reservations.Restore(from.State)))
	c.pending.Restore(from.State)
	c.locks.Restore(from.State)
	written := map[InodeID]bool{}
	for _, r := range c.files.Restore(from.State) {
		inode := r.File.ID()
		h.files[r.Key], h.open[inode] = InheritedFile{File: c.restoredFile(r), Inode: inode, UID: r.UID}, true
		if r.Writes {
			written[inode] = true
		}
	}
	h.written = slices.Sorted(maps.Keys(written))
	for _, inode := range slices.Concat(opened, unsynced) {
		c.masters.Permits.Drop(inode) // package files has pinned it again
	}
	return h
}

// restoredFile wraps a handle of an earlier process in a File.
func (c *Client) restoredFile(r files.Restored) *File {
	flag := os.O_RDONLY
	switch {
	case r.Writes && r.Reads:
		flag = os.O_RDWR
	case r.Writes:
		flag = os.O_WRONLY
	}
	f := c.newFile(fmt.Sprintf("inode %d", r.File.ID()), flag, r.File, &metacache.Attr{Inode: namespace.Inode{Mode: r.Type, Length: r.Length}})
	f.appends, f.owner = r.Appends, r.Owner
	return f
}

// takeOver ends the sessions of the earlier processes, and takes over their locks.
func (c *Client) takeOver(ctx context.Context, h *heir, orderly bool) error {
	for {
		legacy, err := c.masters.Inherit(ctx, h.written, orderly)
		if err != nil {
			return err
		}
		unwanted, ok := c.locks.Inherit(legacy, h.open)
		if !ok {
			continue
		}
		if !legacy.Fenced && !orderly { // only now, because a lock request replaces its file's record
			err = c.fenceEach(ctx, h.written)
		}
		if err == nil {
			err = c.locks.ReleaseAll(ctx, unwanted)
		}
		if err != nil {
			return err
		}
		c.masters.Inherited(legacy)
		return nil
	}
}

// fenceEach fences files one by one, because the leader has not done so in the handover.
func (c *Client) fenceEach(ctx context.Context, inodes []InodeID) error {
	for _, inode := range inodes {
		// A refusal means that the file is gone, or that this client may not use it any more.
		if err := c.locks.FenceFile(ctx, inode); err != nil && !masters.Refused(err) {
			return err
		}
	}
	return nil
}

// Save records the open file in the client's state file until it is closed, under a key that is not
// 0 and that no other open file has. opener is the user that opened it. A mount calls Save before
// it answers the kernel. Without a state file, Save does nothing. It does not save the position,
// nor os.O_APPEND.
func (l LowLevelFile) Save(key uint64, opener Caller) {
	f := l.f
	if f.c.heir.Load() == nil {
		return
	}
	d := files.Description{Reads: f.flag&accessMask != os.O_WRONLY, Appends: f.appends, UID: opener.UID, GID: opener.GID, Owner: f.owner}
	f.scan.mu.Lock()
	d.Length = f.scan.ahead.hint
	f.scan.mu.Unlock()
	switch {
	case f.regular:
		d.Type = namespace.TypeRegular
	case f.isDir:
		d.Type = namespace.TypeDir
	}
	f.open.Save(key, d)
}

// PrepareHandover commits and syncs all write-back, reports the access times and renews the
// session, so that a successor loses nothing if no change follows. The client stays fully usable.
// If a successor would lose something, the error says what to do. Earlier losses are no error: the
// successor reports them. The caller must have recorded the modification times of written files,
// with LowLevelFile.Record.
func (i Inodes) PrepareHandover(ctx context.Context) error {
	c, h := i.c, i.c.heir.Load()
	switch {
	case h == nil:
		return dfserr.Errorf(dfserr.ErrInvalid, "the client has no state file")
	case h.state.Incomplete():
		return dfserr.Errorf(dfserr.ErrNoSpace, "the state file is incomplete, because it could not grow: unmount and mount again")
	}
	if err := c.files.Settle(ctx); err != nil {
		return fmt.Errorf("flushing write-back (try again when 'dfs admin report' shows a healthy cluster): %w", err)
	}
	renew := func() error {
		s, err := c.masters.OpenSession(ctx)
		if err != nil {
			return err
		}
		return s.Renew(ctx)
	}
	err := renew()
	if errors.Is(err, dfserr.ErrUnknownSession) { // The handles have recorded what ended with it.
		err = renew()
	}
	if err == nil {
		err = c.masters.Accesses.Report(ctx)
	}
	if err != nil {
		return fmt.Errorf("reaching the leader (try again when the masters answer): %w", err)
	}
	return nil
}
