package client

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"

	"dfs/client/internal/masters"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
)

// Reservation makes one mount the writer of a directory tree, among the mounts that ask for it
// (docs/design/locks.md#reservations).
type Reservation struct {
	Key   uint64  // all mounts must use the same one for a tree
	Links InodeID // the directory in which a symbolic link, named ReservationName of Key, shows the holder
	Tree  InodeID
	// Renew allows only the takeover from an earlier client with the same login. It is for a caller
	// that continues that client's work, which it must not if another has held the reservation.
	Renew bool
}

// ReservationName returns the name of a reservation's link.
func ReservationName(key uint64) string { return masters.ReservationName(key) }

// Reserve takes a reservation, unless the client has it. It lasts until Unreserve, also across
// sessions and Inherit. While the holder has no session, another client can take it over. No
// change of the former holder affects the tree after that call has returned, and that client is
// fenced as a whole (see Fenced). A takeover lists the tree.
//
// Reserve returns ErrWouldBlock if another client has the reservation and a session, and
// ErrConflict if Renew forbids the takeover. It may be repeated after any error.
func (i Inodes) Reserve(ctx context.Context, r Reservation) error {
	c := i.c
	unlock, err := c.reserving.Lock(ctx, r.Key)
	if err != nil {
		return err
	}
	defer unlock()
	s, err := c.masters.OpenSession(ctx)
	if _, held := c.masters.Reservations.All()[r.Key]; held || err != nil {
		return err
	}
	root, name, self := Caller{}, []byte(ReservationName(r.Key)), cmp.Or(c.Member(), hostName())
	old, err := i.Lookup(ctx, root, r.Links, name)
	switch {
	case err != nil && !errors.Is(err, ErrNotExist):
		return err
	case r.Renew && old.Target != self:
		return dfserr.Errorf(dfserr.ErrConflict, "another client has held reservation %s", name)
	case err == nil:
		if err := i.displace(ctx, s, masters.Reservation{Key: r.Key, Dir: r.Links, Link: old.Inode}, r.Tree); err != nil {
			return err
		}
	}
	link, err := i.Make(ctx, root, r.Links, name, NewNode{Mode: namespace.TypeSymlink | 0o777, Target: []byte(self)})
	if err == nil {
		err = c.masters.Reservations.Add(s, masters.Reservation{Key: r.Key, Dir: r.Links, Link: link.Inode})
	}
	return lostRace(err)
}

// lostRace returns ErrWouldBlock if another client has just created or removed a link.
func lostRace(err error) error {
	if errors.Is(err, ErrExist) || errors.Is(err, dfserr.ErrStaleInode) {
		return dfserr.Errorf(dfserr.ErrWouldBlock, "another client is changing the reservation (%v)", err)
	}
	return err
}

// displace removes the link of a client that has no session. The lock keeps that client from
// getting one meanwhile. The fence comes first, because the next holder takes a missing link to
// mean that no write is in flight.
func (i Inodes) displace(ctx context.Context, s *masters.Session, old masters.Reservation, tree InodeID) error {
	i.Keep(old.Link)
	defer i.Drop(old.Link)
	links := i.c.masters.Reservations
	if err := links.Lock(s, old); err != nil {
		return lostRace(err)
	}
	defer links.Unlock(s, old)
	if err := i.fenceTree(ctx, tree); err != nil {
		return err
	}
	return links.Unlink(s, old)
}

// fenceTree fences the files below a directory that have an open tail. No write to a chunk of any
// other file can be in flight.
func (i Inodes) fenceTree(ctx context.Context, tree InodeID) error {
	top, err := i.GetAttr(ctx, tree)
	if err != nil {
		return err
	}
	return i.c.walk(ctx, "/tree", &FileInfo{Attr: top}, func(_ string, e fs.DirEntry, err error) error {
		if a := e.(*FileInfo).Attr; err == nil && a.BeingWritten {
			err = i.c.locks.FenceFile(ctx, a.Inode)
		}
		if dfserr.IsGone(err) {
			return nil
		}
		return err
	})
}

// Unreserve flushes the client's write-back, and ends a reservation if the client has it. The
// caller must have closed the files of the tree.
func (i Inodes) Unreserve(ctx context.Context, key uint64) error {
	c := i.c
	unlock, err := c.reserving.Lock(ctx, key)
	if err != nil {
		return err
	}
	defer unlock()
	r, held := c.masters.Reservations.All()[key]
	if !held {
		return nil
	}
	if err := c.pending.Await(ctx, masters.Flushed); err != nil {
		return err
	}
	s, err := c.masters.OpenSession(ctx)
	if err != nil {
		return err
	}
	return c.masters.Reservations.Release(s, r)
}

// Reserved returns the keys of the client's reservations, in order.
func (i Inodes) Reserved() []uint64 { return slices.Sorted(maps.Keys(i.c.masters.Reservations.All())) }

// Fenced returns a channel that is closed when the client finds that one of its reservations was
// taken over. From then on all its changes fail with ErrLocksLost, also outside that tree.
func (i Inodes) Fenced() <-chan struct{} { return i.c.masters.Reservations.Fenced() }
