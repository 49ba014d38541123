package client

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// EventKind is what has happened to a name.
type EventKind int

// The kinds.
const (
	Made    EventKind = iota + 1 // it was not there
	Changed                      // content or attributes, or it stands for another file
	Removed                      // it is not there any more
)

// String returns "made", "changed" or "removed".
func (k EventKind) String() string {
	return map[EventKind]string{Made: "made", Changed: "changed", Removed: "removed"}[k]
}

// Event is what Watch tells of a name in a directory.
type Event struct {
	Kind EventKind
	Name string
	Info *FileInfo // as it is now; of one that is Removed, as it was last
}

// MaxWatched is how many entries a directory may have that is watched.
const MaxWatched = dfs.WatchMax

// Watch tells what happens to the names in a directory, by whatever client or mount, until ctx
// ends. It begins with all that are there, as Made. A rename is a Removed and a Made. Bytes that go
// to chunks show when their file is closed, and when its writing begins.
//
// Events are the differences between one look and the next. So they are merged, and none is lost: a
// program that is slower than the changes gets fewer, delays nobody, and always comes to know the
// directory as it is. Of a name that came and went in between it hears nothing.
//
// An error is the last that it yields: that of ctx, ErrNotExist when the directory has gone,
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

// entries lists a directory, as of an index or later.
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
			err = dfserr.Errorf(dfserr.ErrTooBig, "more than %d entries", MaxWatched)
		}
		if p.last {
			break
		}
	}
	return all, index, err
}

// differences returns what has become of the entries of a directory: first what is gone, each in
// the order of names.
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

// awaitChange returns when a directory may be different from what it was at an index.
func (c *Client) awaitChange(ctx context.Context, dir string, index uint64) error {
	r, err := ref(ctx, dir, false)
	if err != nil {
		return err
	}
	// Also when nothing has changed it is listed anew: the path may lead elsewhere by now.
	_, err = ask(ctx, c, dfsv1.MasterClient.Watch, &dfsv1.WatchRequest{Caller: c.caller, Ref: r, After: index})
	if errors.Is(err, dfserr.ErrUnsupported) { // an older master
		err = (&rpc.Backoff{First: time.Second, Last: time.Second}).Wait(ctx)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
