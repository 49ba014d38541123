package client

import (
	"context"
	"fmt"
	"strings"
	"time"

	"dfs/client/masters"
	"dfs/internal/dfserr"
)

// Calls of a client that caches may return before the cluster has what they did: names and small
// files are told to the master a little later, and written bytes may be on their way. So a client
// that is closed first waits until the cluster has everything.

const (
	// closeTimeout bounds what the master is told at the end though nobody depends on it.
	closeTimeout = 2 * time.Second
	// closeNotice is after how long the log says that Close is still waiting.
	closeNotice = 2 * time.Second
)

// Pending is what the cluster does not have yet of what has returned.
type Pending struct {
	Changes int   // of names, and of files of which the master does not know yet
	Files   int   // whose bytes are on their way to chunkservers
	Err     error // why no master has answered the latest call; nil: one has, or is being asked
	Lost    int   // directories in which changes came to nothing after they had returned, unless Inodes.SyncDir has said so
	Bytes   int64 // that are on their way to chunkservers
}

// None reports whether nothing is on its way.
func (p Pending) None() bool { return p.Changes == 0 && p.Files == 0 }

// String names what is pending, as in "3 changes of names, and the bytes of 1 file".
func (p Pending) String() string {
	var parts []string
	if p.Changes > 0 {
		parts = append(parts, count(p.Changes, "change")+" of names")
	}
	if p.Files > 0 {
		parts = append(parts, "the bytes of "+count(p.Files, "file"))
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

// Pending returns what the cluster does not have yet of what this client's calls have done. It is
// on its way without being asked for.
func (c *Client) Pending() Pending {
	s := c.pending.Status()
	return Pending{Changes: s.Changes, Files: len(s.Files), Err: c.masters.LastFailure(), Lost: len(s.Lost), Bytes: s.Bytes}
}

// Flush returns when all that the calls of a client with Config.CacheNames have done is on stable
// storage, as syncfs(2) does: names, and the bytes of files, be they open or closed. ErrBehindLost:
// changes of names came to nothing after they had returned, of which Inodes.SyncDir has not told.
// Other clients keep no list of what they have written: they sync each File (ErrUnsupported).
func (c *Client) Flush(ctx context.Context) error {
	if !c.cfg.CacheNames {
		return dfserr.Errorf(dfserr.ErrUnsupported, "flush without CacheNames")
	}
	if err := c.files.Flush(ctx); err != nil {
		return err
	}
	for dir := range c.pending.Status().Lost {
		err := c.pending.SyncDir(ctx, dir) // so that it is told once
		return dfserr.Errorf(dfserr.ErrBehindLost, "changes of names in directory %d came to nothing: %v", dir, err)
	}
	return nil
}

// Close is Shutdown, for as long as an operation may take (Config.OpTimeout).
func (c *Client) Close() error { return c.Shutdown(context.Background()) }

// Shutdown ends the client. First it waits until the cluster has everything that calls had done and
// returned before it, also while masters or chunkservers are away, until ctx ends or OpTimeout has
// passed. What the cluster does not have by then is lost: the error is ErrBehindLost, and the log
// says what it was. Then it ends the session, and with it the client's locks, and the connections.
//
// Files still open become useless, and what their BufferedWriters hold is lost: close them first.
// Operations in progress fail with ErrClosed or context.Canceled. A client that has been closed, or
// is being closed, gives ErrClosed.
func (c *Client) Shutdown(ctx context.Context) error {
	if c.closing.Swap(true) {
		return dfserr.Errorf(dfserr.ErrClosed, "client")
	}
	ctx, cancel := c.tasks.Op(ctx)
	defer cancel()
	c.reportAccesses()
	lost := c.awaitAll(ctx)
	c.masters.Stop() // not before: what is on its way may have to ask where to go
	c.endSession(ctx, c.locks.Stop())
	c.tasks.End()
	c.files.Chunks.Close()
	c.masters.Close()
	c.dataPool.Close()
	c.tasks.Wait()
	return lost
}

// reportAccesses tells the masters of access times that they do not know yet.
func (c *Client) reportAccesses() {
	ctx, cancel := context.WithTimeout(c.tasks.Life, closeTimeout)
	defer cancel()
	c.masters.Accesses.Stop(ctx)
}

// awaitAll waits until the cluster has everything that has returned. An error: some of it is lost,
// or will be when the client ends.
func (c *Client) awaitAll(ctx context.Context) error {
	log := c.cfg.Logger
	notice := time.AfterFunc(closeNotice, func() {
		log.Warn("closing waits until the cluster has everything that was done", "pending", c.Pending().String())
	})
	defer notice.Stop()
	if err := c.pending.Await(ctx, masters.Flushed); err != nil {
		p := c.Pending()
		for _, inode := range c.pending.Written() {
			log.Error("bytes that were written are given up: the client is closed and their chunkservers do not take them", "inode", inode)
		}
		return dfserr.Errorf(dfserr.ErrBehindLost, "the client was closed and %s given up", p)
	}
	for dir, err := range c.pending.Status().Lost { // of which nobody has been told by SyncDir
		return dfserr.Errorf(dfserr.ErrBehindLost, "changes of names in directory %d came to nothing: %v", dir, err)
	}
	return nil
}

// endSession ends the session at the master, so that others need not wait until it lapses. Only for
// its locks may they be waiting, so without any the master is given a moment.
func (c *Client) endSession(ctx context.Context, locks bool) {
	timeout := closeTimeout
	if e := c.masters.Session(); e != nil && locks {
		timeout = e.TTL
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	c.masters.End(ctx)
}
