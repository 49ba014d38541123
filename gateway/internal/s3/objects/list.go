package objects

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/dfs"
)

// S3 sorts whole keys by their bytes, so the directory "a" sorts as "a/": after "a-b", and before
// "a0". The master returns names in byte order. The walk therefore postpones each directory until
// it meets a name that sorts after the directory's key. Postponed directories form a stack, because
// each one's name is a prefix of the next.

// Query selects a page of keys.
type Query struct {
	Prefix    string
	Delimiter string // keys that contain it after Prefix are rolled up into a common prefix
	After     string // the page has only keys and common prefixes that sort after this
	Limit     int    // on keys and common prefixes together
}

// commonPrefix returns the prefix into which a key is rolled up, or "".
func (q *Query) commonPrefix(key string) string {
	rest, ok := strings.CutPrefix(key, q.Prefix)
	if i := strings.Index(rest, q.Delimiter); ok && q.Delimiter != "" && i >= 0 {
		return key[:len(q.Prefix)+i+len(q.Delimiter)]
	}
	return ""
}

// Listing is a page of keys.
type Listing struct {
	Objects  []Object
	Prefixes []string
	// Next is the After of the next page, or empty on the last page.
	Next string
}

// List returns a page of the bucket's keys in byte order. It follows symbolic links, and leaves out
// those that lead nowhere or back to a directory above them. It fails if the user may not read one
// of the directories, because a program that mirrors a partial listing would delete files.
// An anonymous listing leaves such directories out, and needs permission to read the bucket's own.
func (b Bucket) List(ctx context.Context, q Query) (Listing, error) {
	if b.Anonymous {
		if top, err := b.directory(ctx); err != nil {
			return Listing{}, err
		} else if !b.othersMayList(&top.Attr) {
			return Listing{}, client.ErrPermission
		}
	}
	l := &lister{Bucket: b, Query: q, from: q.Prefix}
	if prefix := q.commonPrefix(q.After); prefix != "" {
		l.from = afterAll(prefix)
	} else if q.After != "" {
		l.from = max(l.from, q.After+"\x00")
	}
	dirKey := q.Prefix[:strings.LastIndexByte(q.Prefix, '/')+1]
	if q.Limit > 0 && strings.HasPrefix(l.from, q.Prefix) && (dirKey == "" || CheckKey(dirKey) == nil) {
		if err := l.walk(ctx, dirKey, nil); err != nil && !errors.Is(err, fs.SkipAll) {
			return Listing{}, err
		}
	}
	if l.last == "" {
		return Listing{}, b.Check(ctx)
	}
	return l.Listing, nil
}

func (b Bucket) othersMayList(dir *client.Attr) bool {
	return othersMay(dir, read|search) && dir.CheckAccess(b.caller(), read|search) == nil
}

// afterAll returns the least string that sorts after every key with a prefix.
func afterAll(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return strings.Repeat("\xff", dfs.NameMax+1)
}

// nameBefore returns a string such that the names after it are exactly those from name on.
func nameBefore(name string) string {
	last := len(name) - 1
	switch {
	case name == "":
		return ""
	case len(name) > dfs.NameMax:
		return name[:dfs.NameMax]
	case name[last] == 0:
		return name[:last]
	}
	return name[:last] + string([]byte{name[last] - 1}) + strings.Repeat("\xff", dfs.NameMax-len(name))
}

// lister is the state of one List. Its methods return fs.SkipAll when the page is full.
type lister struct {
	Bucket
	Query
	Listing
	from string // keys before this are not wanted; it only grows
	last string // the last key or common prefix of the page
	// links counts the links to directories that the walk has followed since last.
	links int
}

// maxFruitlessLinks bounds lister.links. A few directories that link to one another have
// exponentially many paths, and without keys the page would never fill.
const maxFruitlessLinks = 1000

// level is the walk's state in one directory.
type level struct {
	key       string
	inode     dfs.InodeID
	parent    *level
	postponed []string // the keys of subdirectories; the last sorts first
}

// walk adds the keys in and below a directory.
func (l *lister) walk(ctx context.Context, dirKey string, parent *level) error {
	ctx, err := l.confine(ctx, dirKey)
	if err == nil {
		err = l.walkPages(ctx, &level{key: dirKey, parent: parent})
	}
	if isAbsent(err) || errors.Is(err, client.ErrStaleInode) { // It was removed meanwhile.
		return nil
	}
	return err
}

func (l *lister) walkPages(ctx context.Context, dir *level) error {
	for after := ""; !l.isPast(dir.key); {
		// Jump ahead at the start of a later page, and after a common prefix that covers many
		// names.
		if start := l.start(dir); nameBefore(start) > after {
			if err := l.seek(ctx, dir, start); err != nil {
				return err
			}
			after = nameBefore(start)
		}
		page, err := l.read(ctx, dir, after, min(max(l.Limit-len(l.Objects)-len(l.Prefixes)+1, probeEntries), pageEntries))
		if err != nil {
			return err
		}
		if after == "" && dir.key != "" {
			if o, ok := dirObject(dir.key, &page); ok {
				err = l.add(dir.key, &o)
			}
		}
		for _, e := range page.Entries {
			if err != nil {
				return err
			}
			if after = e.Name(); dir.key+after > l.Prefix && !strings.HasPrefix(dir.key+after, l.Prefix) {
				page.End = true
				break
			}
			if err = l.descend(ctx, dir, dir.key+after); err == nil {
				err = l.visit(ctx, dir, e)
			}
		}
		if err != nil {
			return err
		}
		if page.End {
			return l.descend(ctx, dir, afterAll(dir.key))
		}
	}
	return nil
}

// start returns the part of from that lies in a directory, up to and including the first slash.
func (l *lister) start(dir *level) string {
	rest, ok := strings.CutPrefix(l.from, dir.key)
	if !ok {
		return ""
	}
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		return rest[:i+1]
	}
	return rest
}

// probeEntries is the size of the smallest page that the walk reads.
const probeEntries = 64

// seek prepares to continue a directory at start. Subdirectories whose names sort before start
// still have wanted keys if start continues their name with a slash or a lower byte. One page shows
// which of these names exist up to its end, so a name with many dashes needs few calls.
func (l *lister) seek(ctx context.Context, dir *level, start string) error {
	dir.postponed = nil
	var page *client.XattrPage
	for i := max(1, len(l.Prefix)-len(dir.key)); i < min(len(start), dfs.NameMax+1); i++ {
		if start[i] > '/' {
			continue
		}
		name := start[:i]
		if page == nil || !page.End && page.Entries[len(page.Entries)-1].Name() < name {
			next, err := l.read(ctx, dir, nameBefore(name), probeEntries)
			if err != nil {
				return err
			}
			page = &next
		}
		if at := slices.IndexFunc(page.Entries, func(e client.XattrInfo) bool { return e.Name() == name }); at >= 0 {
			if err := l.visit(ctx, dir, page.Entries[at]); err != nil {
				return err
			}
		}
	}
	return l.descend(ctx, dir, dir.key+start+"\x00")
}

func (l *lister) read(ctx context.Context, dir *level, after string, limit int) (client.XattrPage, error) {
	page, err := l.readDir(ctx, l.path(dir.key), after, limit)
	if err != nil {
		return page, err
	}
	onlyNames := len(page.Entries) > 0 && page.Entries[0].Attr.Nlink == 0 // The user may not look them up.
	if onlyNames || l.Anonymous && !othersMay(&page.Dir.Attr, read) {
		return page, &fs.PathError{Op: "list", Path: l.path(dir.key), Err: client.ErrPermission}
	}
	dir.inode = page.Dir.Attr.Inode
	return page, nil
}

// visit adds a file, or postpones a directory.
func (l *lister) visit(ctx context.Context, dir *level, e client.XattrInfo) (err error) {
	key := dir.key + e.Name()
	if strings.HasPrefix(e.Name(), reservedPrefix) || l.isPast(key+"/") && key < l.from {
		return nil
	}
	linked := e.Type() == fs.ModeSymlink
	if l.Anonymous && (linked || e.IsDir() && (e.Name() == dfs.SnapshotDir || !l.othersMayList(&e.Attr))) {
		return nil
	}
	if l.Anonymous && !othersMay(&e.Attr, read) {
		e.Value = nil // It has the hashes of the content.
	}
	if linked {
		if e.FileInfo, err = l.linkTarget(ctx, l.path(key)); e.FileInfo == nil {
			return err
		}
		if e.Mode().IsRegular() {
			if e.Value, err = l.readRecord(ctx, l.path(key), e.FileInfo); err != nil {
				return err
			}
		}
	}
	switch {
	case e.Mode().IsRegular():
		return l.add(key, new(fileObject(key, &e.Attr, e.Value)))
	case e.IsDir():
		for above := dir; above != nil; above = above.parent {
			if above.inode == e.Attr.Inode {
				return nil
			}
		}
		if linked {
			if l.links++; l.links > maxFruitlessLinks {
				return s3err.New(s3err.InvalidRequest, "The listing has followed %d symbolic links to directories without finding a key.", maxFruitlessLinks)
			}
		}
		dir.postponed = append(dir.postponed, key+"/")
	}
	return nil
}

// isPast reports whether no key in a directory is wanted any more.
func (l *lister) isPast(dirKey string) bool {
	return dirKey < l.from && !strings.HasPrefix(l.from, dirKey)
}

// descend walks the postponed directories whose keys sort before end.
func (l *lister) descend(ctx context.Context, dir *level, end string) (err error) {
	for n := len(dir.postponed); err == nil && n > 0 && dir.postponed[n-1] < end; n-- {
		key := dir.postponed[n-1]
		dir.postponed = dir.postponed[:n-1]
		switch {
		case l.isPast(key):
		case l.commonPrefix(key) != "":
			err = l.add(key, nil)
		default:
			err = l.walk(ctx, key, dir)
		}
	}
	return err
}

// add adds an object or its common prefix to the page, if it is wanted.
func (l *lister) add(key string, o *Object) error {
	if key < l.from {
		return nil
	}
	if len(l.Objects)+len(l.Prefixes) == l.Limit {
		l.Next = l.last
		return fs.SkipAll
	}
	l.links = 0
	if prefix := l.commonPrefix(key); prefix != "" {
		l.Prefixes, l.last, l.from = append(l.Prefixes, prefix), prefix, afterAll(prefix)
	} else {
		l.Objects, l.last = append(l.Objects, *o), key
	}
	return nil
}
