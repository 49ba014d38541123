package web

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/trash"
)

// What an entry of the trash stands for. A checkpoint mixes the entries that the user has deleted
// with the private directories that the trash has created to hold them. Package trashcan, WebHDFS
// and expiry rules mark those, but earlier releases do not.

const (
	// suffixDigits is the length of the time in milliseconds that follows a name which was taken.
	suffixDigits = 13
	// suffixSlack allows for the difference between the clocks of a client and the leader.
	suffixSlack = time.Minute
	// maxSimilarNames bounds a search among the names with one prefix.
	maxSimilarNames = 1000
)

// maker says who has created an entry of the trash.
type maker int

const (
	byUser maker = iota
	byEither
	// probablyByTrash is for an unmarked directory whose origin is a directory that is older. It
	// decides what the trash's page lists, and never whether a restore is safe.
	probablyByTrash
	byTrash
)

// trashed is a checkpoint, or an entry below one.
type trashed struct {
	path   string
	attr   client.Attr
	maker  maker
	dir    *trashed  // nil for a checkpoint
	since  time.Time // when its checkpoint was created
	origin string    // caches originOf
}

func (q *request) checkpoint(info *client.FileInfo) *trashed {
	return &trashed{path: child(q.trashRoot(), info.Name()), attr: info.Attr, maker: byTrash, since: info.Attr.Btime, origin: "/"}
}

// trashedAt describes the entry at a path below a checkpoint.
func (q *request) trashedAt(ctx context.Context, checkpoint, rest string) (*trashed, error) {
	info, err := q.FS.Peek(ctx, child(q.trashRoot(), checkpoint), true)
	if err != nil {
		return nil, err
	}
	e := q.checkpoint(info)
	for name := range strings.SplitSeq(rest, "/") {
		if info, err = q.FS.Peek(ctx, child(e.path, name), true); err == nil {
			e, err = q.trashedIn(ctx, e, info)
		}
		if err != nil {
			return nil, err
		}
	}
	return e, nil
}

// trashedIn describes an entry of dir.
//
// The trash creates a directory after its parent and never moves it, so its last change is that of
// its entries. A deletion is a move, which sets only the ctime. These times outrank a mark, because
// a marked directory may have left the trash and been deleted later.
func (q *request) trashedIn(ctx context.Context, dir *trashed, info *client.FileInfo) (*trashed, error) {
	e, a := &trashed{path: child(dir.path, info.Name()), attr: info.Attr, dir: dir, since: dir.since}, &info.Attr
	moved, unused := !a.Ctime.Equal(a.Mtime), a.Mtime.Equal(a.Btime)
	if dir.maker == byUser || !info.IsDir() || a.UID != q.User.UID || a.Mode.Perm() != 0o700 || a.Btime.Before(dir.attr.Btime) {
		return e, nil
	}
	if a.Xattrs > 0 && (!moved || unused) { // setting the mark has changed the ctime of an unused one
		mark, err := q.FS.Getxattr(ctx, e.path, trash.Mark)
		if err != nil && !errors.Is(err, client.ErrNoAttr) {
			return nil, err
		}
		if name := string(mark); checkName(name) == nil && (name == info.Name() || isSuffixed(info.Name(), name)) {
			parent, err := q.originOf(ctx, dir)
			e.maker, e.origin = byTrash, child(parent, name)
			return e, err
		}
	}
	if moved {
		return e, nil
	}
	e.maker = byEither
	origin, err := q.originOf(ctx, e)
	if err != nil {
		return nil, err
	}
	if live, err := q.FS.Peek(ctx, origin, true); err == nil && live.IsDir() && live.Attr.Btime.Before(a.Btime) {
		e.maker = probablyByTrash
	}
	return e, nil
}

// originOf returns the path from which an entry was removed, or for which it stands.
func (q *request) originOf(ctx context.Context, e *trashed) (string, error) {
	if e.origin == "" {
		parent, err := q.originOf(ctx, e.dir)
		if err != nil {
			return "", err
		}
		name, err := q.originalName(ctx, e)
		if err != nil {
			return "", err
		}
		e.origin = child(parent, name)
	}
	return e.origin, nil
}

// cutSuffix splits a name that ends with a time in milliseconds.
func cutSuffix(name string) (stem string, at time.Time, ok bool) {
	stem = name[:max(0, len(name)-suffixDigits)]
	ms, err := strconv.ParseUint(name[len(stem):], 10, 63)
	return stem, time.UnixMilli(int64(ms)), err == nil && checkName(stem) == nil
}

// isSuffixed reports whether name is original with a suffix.
func isSuffixed(name, original string) bool {
	stem, _, ok := cutSuffix(name)
	return ok && stem == trash.Shortened(original, suffixDigits)
}

// originalName returns an entry's name without the time that the trash has appended. Users end
// names with times too. So the time must lie between the creation of the checkpoint and the entry's
// last change, and exactly one sibling must have a name that explains the suffix.
func (q *request) originalName(ctx context.Context, e *trashed) (string, error) {
	name := path.Base(e.path)
	stem, at, ok := cutSuffix(name)
	// An expiry rule appends to its directories the time at which it was set.
	if !ok || at.Sub(e.attr.Ctime) > suffixSlack || e.maker == byUser && e.since.Sub(at) > suffixSlack {
		return name, nil
	}
	var siblings []string
	if _, err := q.FS.Peek(ctx, child(e.dir.path, stem), true); err == nil {
		siblings = append(siblings, stem)
	} else if !errors.Is(err, client.ErrNotExist) {
		return "", err
	}
	if len(name) > dfs.NameMax-utf8.UTFMax { // the stem may have been shortened
		longer, complete, err := q.namesAfter(ctx, e.dir.path, stem)
		if err != nil || !complete {
			return name, err
		}
		for _, other := range longer {
			if isSuffixed(name, other) && !isSuffixed(other, stem) {
				siblings = append(siblings, other)
			}
		}
	}
	if len(siblings) != 1 {
		return name, nil
	}
	return siblings[0], nil
}

// namesAfter returns the names in dir that consist of a prefix and more.
func (q *request) namesAfter(ctx context.Context, dir, prefix string) (names []string, complete bool, err error) {
	err = q.FS.ReadDirFunc(ctx, dir, prefix, func(info *client.FileInfo) error {
		if !strings.HasPrefix(info.Name(), prefix) || len(names) == maxSimilarNames {
			return fs.SkipAll
		}
		names = append(names, info.Name())
		return nil
	})
	return names, len(names) < maxSimilarNames, err
}

// removeEmptied removes dir and the directories above it, as far as the trash has created them and
// they are empty. It keeps one whose name explains a sibling's suffix. The trash's page omits what
// stays, so a failure does no harm.
func (q *request) removeEmptied(ctx context.Context, dir *trashed) {
	for ; dir.dir != nil && dir.maker == byTrash; dir = dir.dir {
		name := path.Base(dir.path)
		similar, complete, err := q.namesAfter(ctx, dir.dir.path, trash.Shortened(name, suffixDigits))
		needed := slices.ContainsFunc(similar, func(other string) bool { return other != name && isSuffixed(other, name) })
		if err != nil || !complete || needed || q.FS.Rmdir(ctx, dir.path) != nil {
			return
		}
	}
}
