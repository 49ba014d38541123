package fusefs

import (
	"bytes"
	"container/list"
	"context"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

const (
	// sharedPageEntries is the maximum number of entries in a shared page. It is small because each
	// READDIR fetches its page again. It divides pageEntries.
	sharedPageEntries = 256
	// sharedBytes bounds the memory of the shared pages. It is enough for 3.5 million names in
	// large directories, or for 100,000 small directories.
	sharedBytes = 32 * dfs.MiB
)

// sharedCursors serves the listings of an exported mount. An NFS server opens a directory anew for
// each reply and seeks to its client's cookie, so cookies belong to the directory and not to a
// handle (ADR 96).
//
// As in a dirHandle, a cookie is a page's base plus the place of a name in that page. But the base
// is a hash of the page's names, so all listings of unchanged names have the same cookies, on any
// mount. A page that is not in the table can be found again for as long as the directory still
// yields it. Any other cookie is an error.
//
// The table holds no entries. Each READDIR fetches them on behalf of its own caller, so the backend
// checks that caller's permission, and no removed name is returned. The latter matters because an
// NFS server looks up every name that it has read.
type sharedCursors struct {
	seed  uint64           // as in dirHandle; a successor adopts it
	limit int              // of size
	saved *statefile.Table // has the pages (dirpages.go)

	mu     sync.Mutex
	pages  map[sharedKey]*list.Element // guarded by mu: the elements of recent
	recent list.List                   // guarded by mu: of *sharedPage, least recently used first
	size   int                         // guarded by mu: bytes
}

type sharedKey struct {
	dir  dfs.InodeID
	base int64
}

// sharedPage is an unloaded page with at least one name. Only saved changes, under mu.
type sharedPage struct {
	dir dfs.InodeID
	dirPage
}

func (p *sharedPage) key() sharedKey { return sharedKey{p.dir, p.base} }

// size estimates the bytes that a page takes in the table.
func (p *sharedPage) size() int { return 256 + len(p.after) + len(p.last) + 8*len(p.hashes) }

func newSharedCursors() *sharedCursors {
	return &sharedCursors{seed: rand.Uint64(), limit: sharedBytes, pages: map[sharedKey]*list.Element{}}
}

// sharedBase returns the base of the page that has issued a cookie.
func sharedBase(cookie int64) int64 { return (cookie - 1) &^ (sharedPageEntries - 1) }

// baseFor returns the base of a page with these entries. NFS clients keep cookies across upgrades
// of the mount, so the result must not change.
func baseFor(dir dfs.InodeID, entries []DirEntry) int64 {
	h := uint64(dir)
	for _, e := range entries {
		h = xxh3.HashSeed(e.Name, h)
	}
	return largeCookie(h) &^ (sharedPageEntries - 1)
}

// read implements dirCursor.
func (c *sharedCursors) read(ctx context.Context, list lister, off int64, reply *dirReply) error {
	var after []byte
	if off > dots {
		p, err := c.find(ctx, list, reply.dir, off)
		if err != nil {
			return err
		}
		if after = p.last; off < p.top {
			entries, err := p.refetch(ctx, list, c.seed)
			if err != nil || !reply.addAll(entries[off-p.base:], off) {
				return err
			}
		}
	}
	for ; ; off = dots {
		fetched, err := list.full(ctx, after, sharedPageEntries)
		if err != nil || !reply.addDots(off, fetched.Parent) || len(fetched.Entries) == 0 {
			return err
		}
		p := c.add(reply.dir, after, fetched.Entries)
		if !reply.addAll(fetched.Entries, p.base) || fetched.End {
			return nil
		}
		after = p.last
	}
}

// find returns the page that has issued a cookie.
func (c *sharedCursors) find(ctx context.Context, list lister, dir dfs.InodeID, cookie int64) (p *sharedPage, err error) {
	key := sharedKey{dir, sharedBase(cookie)}
	c.mu.Lock()
	p = c.useLocked(key)
	c.mu.Unlock()
	if p == nil && key.base >= largeCookie(0) {
		if p, err = c.search(ctx, list, key); err != nil {
			return nil, err
		}
	}
	if p == nil || p.key() != key || cookie > p.top {
		return nil, unknownCookie(cookie)
	}
	return p, nil
}

// search lists a directory from its start to find a page that the table has evicted, or that
// another process has issued. It returns nil if the directory no longer yields that page.
func (c *sharedCursors) search(ctx context.Context, list lister, key sharedKey) (*sharedPage, error) {
	var after []byte
	for {
		fetched, err := list.full(ctx, after, pageEntries)
		if err != nil {
			return nil, err
		}
		for entries := range slices.Chunk(fetched.Entries, sharedPageEntries) {
			if baseFor(key.dir, entries) == key.base {
				return c.add(key.dir, after, entries), nil
			}
			after = entries[len(entries)-1].Name
		}
		if fetched.End {
			return nil, nil
		}
	}
}

// add returns the page for the entries that follow after, and creates it if necessary.
func (c *sharedCursors) add(dir dfs.InodeID, after []byte, entries []DirEntry) *sharedPage {
	p := &sharedPage{dir, dirPage{after: bytes.Clone(after), last: bytes.Clone(entries[len(entries)-1].Name), base: baseFor(dir, entries)}}
	p.hashes, p.sum = hashNames(entries, c.seed)
	c.mu.Lock()
	defer c.mu.Unlock()
	for old := c.useLocked(p.key()); old != nil; old = c.useLocked(p.key()) {
		if slices.Equal(old.hashes, p.hashes) {
			return old
		}
		p.base += sharedPageEntries // other names have the same base
	}
	p.top = p.base + int64(len(entries))
	c.save(p)
	c.insertLocked(p)
	return p
}

// useLocked returns a page or nil, and marks it as the most recently used.
func (c *sharedCursors) useLocked(key sharedKey) *sharedPage {
	e := c.pages[key]
	if e == nil {
		return nil
	}
	c.recent.MoveToBack(e)
	return e.Value.(*sharedPage)
}

// insertLocked adds a page with a new key, and evicts the least recently used ones.
func (c *sharedCursors) insertLocked(p *sharedPage) {
	c.pages[p.key()] = c.recent.PushBack(p)
	for c.size += p.size(); c.size > c.limit; {
		old := c.recent.Remove(c.recent.Front()).(*sharedPage)
		delete(c.pages, old.key())
		old.unsave(c.saved)
		c.size -= old.size()
	}
}
