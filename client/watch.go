package client

import (
	"context"
	"iter"
	"maps"
	"slices"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// EventKind says what happened to a directory entry.
type EventKind int

// The kinds.
const (
	Made    EventKind = iota + 1 // the name is new
	Changed                      // its content or attributes changed, or it refers to another file
	Removed                      // the name is gone
)

// String returns "made", "changed" or "removed".
func (k EventKind) String() string {
	return map[EventKind]string{Made: "made", Changed: "changed", Removed: "removed"}[k]
}

// Event describes a change of one entry of a watched directory.
type Event struct {
	Kind EventKind
	Name string
	Info *FileInfo // the current state, or the last known one for Removed
}

// MaxWatched is the maximum number of entries in a watched directory.
const MaxWatched = 10_000

// Watch yields the changes of a directory's entries, by any client or mount, until ctx ends. It
// first yields all existing entries as Made. A rename is a Removed and a Made. Writes to chunks
// show when the writing begins and when the file is closed.
//
// Events are the differences between successive listings, so they are coalesced and never dropped.
// A slow consumer gets fewer events, delays no writer, and always converges on the directory's
// current state. It sees nothing of a name that was created and removed between two listings.
//
// An error ends the sequence. It is the error of ctx, ErrNotExist if the directory is gone, or
// ErrTooBig beyond MaxWatched entries.
func (c *Client) Watch(ctx context.Context, dir string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		var known map[string]*FileInfo
		for {
			now, index, err := c.entries(ctx, dir)
			if err == nil {
				for _, e := range differences(known, now) {
					if !yield(e, nil) {
						return
					}
				}
				known, err = now, c.awaitChange(ctx, dir, index)
			}
			if err != nil {
				yield(Event{}, pathErr("watch", dir, err))
				return
			}
		}
	}
}

// entries lists a directory. The listing reflects at least the returned Raft index.
func (c *Client) entries(ctx context.Context, dir string) (all map[string]*FileInfo, index uint64, err error) {
	r, err := ref(ctx, dir, false)
	all = map[string]*FileInfo{}
	for after := []byte(nil); err == nil; {
		p := c.readDirPage(ctx, r, after, longListPage)
		if err = p.err; after == nil {
			index = p.index
		}
		for _, i := range p.entries {
			all[i.name], after = i, []byte(i.name)
		}
		if len(all) > MaxWatched {
			err = dfserr.Errorf(dfserr.ErrTooBig, "cannot watch a directory with more than %d entries", MaxWatched)
		}
		if p.last {
			break
		}
	}
	return all, index, err
}

// differences returns the events between two listings: first the removals and then the others, each
// in order of name.
func differences(before, now map[string]*FileInfo) (events []Event) {
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if now[name] == nil {
			events = append(events, Event{Removed, name, before[name]})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(now)) {
		switch old, i := before[name], now[name]; {
		case old == nil:
			events = append(events, Event{Made, name, i})
		case old.Attr.Inode != i.Attr.Inode || old.Attr.Version != i.Attr.Version:
			events = append(events, Event{Changed, name, i})
		}
	}
	return events
}

// awaitChange returns when a directory may have changed since a Raft index.
func (c *Client) awaitChange(ctx context.Context, dir string, index uint64) error {
	r, err := ref(ctx, dir, false)
	if err != nil {
		return err
	}
	// The caller lists it again even if nothing has changed, because the path may now lead
	// elsewhere.
	_, err = ask(ctx, c, dfsv1.MasterClient.Watch, &dfsv1.WatchRequest{Caller: c.caller, Ref: r, After: index})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
