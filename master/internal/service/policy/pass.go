package policy

import (
	"bytes"
	"cmp"
	"path"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/trash"
	"dfs/master/fsm"
)

// pageItems is about how many names and chunks a pass reads under one view.
const pageItems = 256

// amount counts files, and the bytes of those of their chunks that something holds for.
type amount struct {
	files, bytes int64
	example      string // a path below the tree's top; empty for the top itself
}

// counts are the result of a pass.
type counts struct {
	policy  fsm.Policy
	beganAt time.Time
	index   dfs.Index // of the first page's view

	all          amount
	byReason     [reasonCount]amount
	coded, saved int64     // bytes
	nextIdleAt   time.Time // when the first file with the reason notIdle is idle; zero if there is none
}

// pass is a depth-first walk over one tree. It recalls no delegation, and keeps no view between
// its pages.
type pass struct {
	counts
	top     dfs.InodeID
	topPath string // if top is a directory
	stack   []frame
	file    *position // the file in which the last page ended, or nil

	snapshots []fsm.Snapshot // those that follow the live names
	keptAfter []byte         // the position in the first of them
}

// frame is a directory that the pass is in.
type frame struct {
	dir     dfs.InodeID
	path    string // empty, or ending in a slash
	exempt  bool
	after   []byte
	entries []entry              // read, but not visited
	ended   bool                 // no name follows the entries
	linked  map[dfs.InodeID]bool // the files with several names that have been counted here
}

type entry struct {
	name string
	namespace.Dentry
}

// position is a file whose chunks are being counted.
type position struct {
	id      dfs.InodeID
	path    string
	exempt  bool  // as its directory
	next    int64 // the index of the next chunk
	counted int64 // bytes
	has     [reasonCount]bool
}

// page is one step of a pass.
type page struct {
	*pass
	*walker
	v      *fsm.View
	judge  judge
	paused bool
	left   int
}

// exempt reports whether policies ignore the directory with an absolute path. Its files are about
// to be deleted or written again, and decoding them would only take space. The exception is a code
// that is wider than that of every policy, which would keep the cluster from shrinking.
func exempt(dir string) bool {
	return trash.Contains(dir) || strings.Contains(dir, "/"+dfs.UploadsPrefix)
}

// enter begins a pass whose top is a directory.
func (p *pass) enter(v *fsm.View) {
	topPath, _ := v.DirPath(p.top) // a removed directory has none, and the view keeps any other error
	p.topPath = string(topPath)
	p.stack = []frame{{dir: p.top, exempt: exempt(p.topPath)}}
	if !exempt(p.topPath) {
		p.snapshots = snapshotsAround(v, p.top)
	}
}

// read goes on with the pass until the page is full, and reports whether the pass has ended.
func (p *page) read() (ended bool, err error) {
	for ; p.left > 0 && err == nil; p.left-- {
		if p.file != nil {
			err = p.countChunks()
			continue
		}
		if len(p.stack) == 0 {
			if len(p.snapshots) == 0 {
				return true, nil
			}
			err = p.readKept()
			continue
		}
		switch f := &p.stack[len(p.stack)-1]; {
		case len(f.entries) > 0:
			e := f.entries[0]
			f.entries = f.entries[1:]
			err = p.visit(f, e)
		case f.ended:
			p.stack = p.stack[:len(p.stack)-1]
		default:
			err = p.readNames(f)
		}
	}
	return false, err
}

func (p *page) readNames(f *frame) error {
	var last []byte
	names := 0
	err := p.v.Dentries(f.dir, f.after, func(name []byte, d namespace.Dentry) bool {
		f.entries = append(f.entries, entry{string(name), d})
		if names++; names == pageItems {
			last = bytes.Clone(name)
		}
		return last == nil
	})
	f.after, f.ended = last, last == nil
	return err
}

// visit enters a subdirectory, or begins to count a file. A file with several names counts only in
// its home.
func (p *page) visit(f *frame, e entry) error {
	if e.Type == namespace.TypeDir {
		own, err := p.v.HasOwnPolicy(e.Inode)
		if !own {
			p.stack = append(p.stack, frame{dir: e.Inode, path: f.path + e.name + "/", exempt: exempt(path.Join(p.topPath, f.path, e.name))})
		}
		return err
	}
	if e.Type != namespace.TypeRegular {
		return nil
	}
	n, ok, err := p.v.Inode(e.Inode)
	if !ok || n.Home != f.dir || f.linked[e.Inode] {
		return err
	}
	if n.Nlink > 1 {
		if f.linked == nil {
			f.linked = map[dfs.InodeID]bool{}
		}
		f.linked[e.Inode] = true
	}
	p.file = &position{id: e.Inode, path: f.path + e.name, exempt: f.exempt}
	return p.countChunksOf(&n)
}

// countChunks goes on with the file in which the last page ended, or with a top that is a file.
func (p *page) countChunks() error {
	n, _, err := p.v.Inode(p.file.id) // a file that has gone has no chunks
	return cmp.Or(err, p.countChunksOf(&n))
}

func (p *page) countChunksOf(n *namespace.Inode) error {
	f, whyOpen := p.file, open
	if n.TailOpen && !f.exempt && p.finalizeSoon(f.id) {
		whyOpen = closing
		f.has[closing] = true // its chunks may be done, but its length is not final
	}
	if n.Chunks == 0 && n.Length > 0 && !f.exempt && p.policy.Code() != (dfs.Code{}) {
		p.add(small, n.Length)
	}
	ids, err := p.nextChunks(n)
	for _, id := range ids {
		r, ok, err := p.v.Chunk(id)
		if err != nil {
			return err
		}
		if ok && (!f.exempt || r.Coded != nil && r.Coded.Code.Fragments() > p.widestCode) {
			p.countChunk(&subject{id, &r, n}, whyOpen)
		}
	}
	if p.left -= len(ids); f.next >= n.Chunks {
		p.endFile(n)
	}
	return err
}

// nextChunks returns the next few chunks of the file, and advances its position.
func (p *page) nextChunks(n *namespace.Inode) (ids []dfs.ChunkID, err error) {
	f := p.file
	if n.Chunks <= 1 { // not worth an iterator
		if f.next++; f.next > n.Chunks {
			return nil, nil
		}
		id, ok, err := p.v.FileChunk(f.id, 0)
		if ok {
			ids = append(ids, id)
		}
		return ids, err
	}
	from := f.next
	f.next = n.Chunks
	err = p.v.FileChunks(f.id, from, func(index int64, id dfs.ChunkID) bool {
		if len(ids) == pageItems {
			f.next = index
			return false
		}
		ids = append(ids, id)
		return true
	})
	return ids, err
}

func (p *page) countChunk(c *subject, whyOpen reason) {
	why, step := p.judge.decide(c)
	switch {
	case why == open:
		why = whyOpen
	case why == notIdle:
		if at := time.Now().Add(p.judge.idleIn(c.file)); p.nextIdleAt.IsZero() || at.Before(p.nextIdleAt) {
			p.nextIdleAt = at
		}
	case step != leave && p.paused:
		why = paused
	case step == reclass:
		p.work.reclassing.add(p.top, c.id)
	case step != leave:
		p.work.converting.add(p.top, c.id)
	}
	p.add(why, c.length())
	if s := c.record.Coded; s != nil {
		p.coded += s.Length
		p.saved += s.Length*int64(c.record.Copies()) - s.FragmentBytes*int64(s.Code.Fragments())
	}
}

// add counts bytes of the present file.
func (p *page) add(why reason, bytes int64) {
	p.byReason[why].bytes += bytes
	p.file.counted += bytes
	p.file.has[why] = true
}

// endFile counts the present file. Its holes and inline bytes need nothing, so they are done.
func (p *page) endFile(n *namespace.Inode) {
	f, allDone := p.file, true
	if f.exempt && f.counted == 0 {
		p.file = nil
		return
	}
	p.add(done, max(0, n.Length-f.counted))
	for why := done + 1; why < reasonCount; why++ {
		if a := &p.byReason[why]; f.has[why] {
			allDone = false
			if a.files++; a.files == 1 {
				a.example = f.path
			}
		}
	}
	if allDone {
		p.byReason[done].files++
	}
	p.all.files, p.all.bytes, p.file = p.all.files+1, p.all.bytes+f.counted, nil
}
