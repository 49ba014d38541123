package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"dfs/client/internal/masters"
	"dfs/internal/dfserr"
)

// A caching client uses write-back: its calls may return before names and small files are
// committed, and before written bytes reach the replicas. Closing the client therefore first waits
// until the cluster has everything.

const (
	// closeTimeout bounds the final RPCs on which nothing depends.
	closeTimeout = 2 * time.Second
	// closeNotice is how long Close waits before it logs a warning.
	closeNotice = 2 * time.Second
)

// Pending describes a client's write-back: work that has returned to the application, but that the
// cluster does not have yet.
type Pending struct {
	Changes int   // uncommitted changes of names and small files
	Files   int   // files with writes in flight to chunkservers
	Err     error // why no master answered the latest call; nil if one did, or the call is in flight
	Lost    int   // directories with lost changes that Inodes.SyncDir has not reported
	Bytes   int64 // bytes in flight to chunkservers

	LostFiles int // files that have ever been lost after their close had returned
}

// None reports whether no write-back is pending.
func (p Pending) None() bool { return p.Changes == 0 && p.Files == 0 }

// String names what is pending, as in "3 changes of names, and the bytes of 1 file".
func (p Pending) String() string {
	var parts []string
	if p.Changes > 0 {
		parts = append(parts, count(p.Changes, "metadata change"))
	}
	if p.Files > 0 {
		parts = append(parts, "the data of "+count(p.Files, "file"))
	}
	if len(parts) == 0 {
		return "nothing"
	}
	s := strings.Join(parts, " and ")
	if p.Err != nil {
		s += fmt.Sprintf(" (%v)", p.Err)
	}
	return s
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Pending returns the client's pending write-back, which proceeds in the background.
func (i Inodes) Pending() Pending {
	s := i.c.pending.Status()
	return Pending{Changes: s.Changes, Files: len(s.Files), Err: i.c.masters.LastFailure(), Lost: len(s.Lost), Bytes: s.Bytes, LostFiles: s.LostFiles}
}

// SyncFS returns when all earlier changes of this client are on stable storage, as syncfs(2) does.
// That includes names, and the bytes of both open and closed files. It returns ErrBehindLost if
// write-back changes of a directory were lost and Inodes.SyncDir has not reported that. SyncFS
// requires Config.CacheNames, and otherwise returns ErrUnsupported: other clients do not track what
// they have written, and must sync each File.
func (i Inodes) SyncFS(ctx context.Context) error {
	if !i.c.cfg.CacheNames {
		return dfserr.Errorf(dfserr.ErrUnsupported, "syncing all files requires Config.CacheNames")
	}
	err := i.c.files.Flush(ctx)
	if err != nil && !errors.Is(err, dfserr.ErrUnsyncedLost) {
		return err
	}
	for dir := range i.c.pending.Status().Lost {
		lost := i.c.pending.SyncDir(ctx, dir) // so that one call reports all losses, and only once
		err = cmp.Or(err, dfserr.Errorf(dfserr.ErrBehindLost, "write-back operations in directory %d failed: %v", dir, lost))
	}
	return err
}

// Close is Shutdown, bounded only by Config.OpTimeout.
func (c *Client) Close() error { return c.Shutdown(context.Background()) }

// Shutdown closes the client. It first waits until the cluster has all pending write-back, even
// through an outage of masters or chunkservers, until ctx ends or OpTimeout has passed. Whatever is
// still pending then is lost: Shutdown returns ErrBehindLost, and logs the details. It then ends
// the session, which releases the client's locks, and closes the connections.
//
// Files that are still open become unusable, and the data in their BufferedWriters is lost, so
// close them first. Operations in progress fail with ErrClosed or context.Canceled. If the client
// is already closed or closing, Shutdown returns ErrClosed.
func (c *Client) Shutdown(ctx context.Context) error {
	if c.closing.Swap(true) {
		return dfserr.Errorf(dfserr.ErrClosed, "client")
	}
	ctx, cancel := c.tasks.Op(ctx)
	defer cancel()
	c.reportAccesses()
	lost := c.awaitAll(ctx)
	c.masters.Stop() // not earlier: writes in flight may need to locate their chunks
	c.endSession(ctx, c.locks.Stop())
	c.tasks.End()
	c.files.Chunks.Close()
	c.masters.Close()
	c.dataPool.Close()
	c.tasks.Wait()
	return lost
}

// reportAccesses sends the buffered access times to the leader.
func (c *Client) reportAccesses() {
	ctx, cancel := context.WithTimeout(c.tasks.Life, closeTimeout)
	defer cancel()
	c.masters.Accesses.Stop(ctx)
}

// awaitAll waits for all pending write-back. An error means that some of it is lost, or will be
// when the client ends.
func (c *Client) awaitAll(ctx context.Context) error {
	log := c.cfg.Logger
	notice := time.AfterFunc(closeNotice, func() {
		log.Warn("waiting for pending write-back before closing", "pending", c.Inodes().Pending().String())
	})
	defer notice.Stop()
	if err := c.pending.Await(ctx, masters.Flushed); err != nil {
		p := c.Inodes().Pending()
		for _, inode := range c.pending.Written() {
			log.Error("written data is lost: the client closed before the chunkservers acknowledged it", "inode", inode)
		}
		return dfserr.Errorf(dfserr.ErrBehindLost, "the client closed and discarded %s", p)
	}
	for dir, err := range c.pending.Status().Lost { // not yet reported by SyncDir
		return dfserr.Errorf(dfserr.ErrBehindLost, "write-back operations in directory %d failed: %v", dir, err)
	}
	return nil
}

// endSession closes the session, so that other clients need not wait until it expires. They can
// only be waiting for its locks, so without locks a short timeout is enough.
func (c *Client) endSession(ctx context.Context, locks bool) {
	timeout := closeTimeout
	if e := c.masters.Session(); e != nil && locks {
		timeout = e.TTL
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	c.masters.End(ctx)
}
