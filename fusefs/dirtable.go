package fusefs

import (
	"context"
	"sync"

	"bazil.org/fuse"

	"dfs/internal/dfserr"
	"dfs/internal/statefile"
)

// dirTable holds a mount's open directories, and knows which name each of their cookies identifies.
// It can be handed to the next process of the mount (dirsave.go). It is safe for concurrent use.
type dirTable struct {
	shared *sharedCursors   // nil without Options.Export; otherwise it serves all handles
	saved  *statefile.Table // for the cursors' pages; may be nil

	mu      sync.Mutex
	handles map[fuse.HandleID]*dirHandle // guarded by mu; nil: not read yet, or served by shared
	crashed bool                         // guarded by mu: the kernel may have handles that the table does not know
}

func newDirTable(export bool) *dirTable {
	t := &dirTable{handles: map[fuse.HandleID]*dirHandle{}}
	if export {
		t.shared = newSharedCursors()
	}
	return t
}

// open adds a handle. The caller chooses a number that no earlier process of the mount has used.
func (t *dirTable) open(handle fuse.HandleID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handles[handle] = nil
}

// release removes a handle, if the table knows it.
func (t *dirTable) release(handle fuse.HandleID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.handles[handle]; d != nil {
		d.mu.Lock() // It is free, because the kernel releases a handle only after its reads.
		defer d.mu.Unlock()
		for _, p := range d.pages {
			p.unsave(t.saved)
		}
	}
	delete(t.handles, handle)
}

// count returns the number of open directories. After a crash it omits the inherited ones that have
// never been read.
func (t *dirTable) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.handles)
}

// dirCursor lists a directory from any of the cookies that it has issued.
type dirCursor interface {
	// read adds the entries that follow cookie off to a reply, until it is full. It may add some
	// and then fail.
	read(ctx context.Context, list lister, off int64, reply *dirReply) error
}

// cursor returns what serves a handle.
func (t *dirTable) cursor(handle fuse.HandleID) (dirCursor, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d, known := t.handles[handle]
	switch {
	case d != nil:
		return d, nil
	case !known && !t.crashed:
		return nil, dfserr.Errorf(dfserr.ErrBadHandle, "directory handle %d", handle)
	case t.shared != nil:
		return t.shared, nil
	case known:
		d = newDirHandle()
	default:
		d = newInheritedDirHandle()
	}
	t.handles[handle], d.id, d.saved = d, handle, t.saved
	return d, nil
}

// read fills a reply with the entries that follow cookie off. An empty reply without an error is
// the end of the directory.
func (t *dirTable) read(ctx context.Context, handle fuse.HandleID, list lister, off int64, reply *dirReply) error {
	c, err := t.cursor(handle)
	if err != nil {
		return err
	}
	if err := c.read(ctx, list, off, reply); len(reply.data) == 0 {
		return err
	}
	return nil // the next call gets the error, if any
}
