package admin

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicas"
	"dfs/master/internal/state/listing"
	dfsv1 "dfs/proto/dfs/v1"
)

// fewChunks is the length, in chunks, up to which a file's chunks are looked up by index together
// with those of other files. A longer file is worth an iterator of its own. A page ends early when
// it has this many chunks for each name that it may have.
const fewChunks = 4

// fsckPage checks one page of a tree. It lists the names, and then reads their inodes, the files'
// chunk ids and the chunk records, each kind in key order.
type fsckPage struct {
	view     *fsm.View // closed before send
	caller   permission.Caller
	snapshot dfs.Index // the one that view shows, or 0
	replicas *replicas.Replicas
	states   map[dfs.ServerID]cluster.Server
	size     int                   // the most names
	at       *dfsv1.FsckCursor     // where the page begins
	writers  func(dfs.InodeID) int // nil unless open files are to be listed
	isOpen   func(dfs.InodeID) bool

	listGivenUp, listStorage, listMisplaced bool

	start   dfs.InodeID
	entries []listing.WalkEntry
	files   []checkedFile  // in the order of the walk
	chunks  []checkedChunk // in the order of the walk

	totals    *dfsv1.FsckReply_Totals // includes the earlier pages
	next      *dfsv1.FsckCursor       // nil after the last page
	findings  []finding
	startPath []byte // absolute; set only if there are findings
}

// checkedFile is one name of a regular file.
type checkedFile struct {
	*listing.WalkEntry
	length, chunkSize, chunks int64
	few                       [fewChunks]dfs.ChunkID // if it has no more than these; 0 is a hole
	path                      []byte                 // absolute; set instead of the entry's if no walk has found the file
	version                   dfs.Index              // of its inode
	open                      bool                   // its tail is open
	found                     bool                   // its inode exists
	missing                   bool                   // one of its chunks has no good replica
	hidden                    bool                   // the caller cannot find it, so it has no findings
	coded, outside            int64                  // its chunks so far that are coded, and that are outside their class
}

// checkedChunk is a chunk and its numbers of replicas. A coded chunk that can lose n more fragments
// counts as having n+1 replicas.
type checkedChunk struct {
	file                *checkedFile
	id                  dfs.ChunkID
	index               int64
	want, live, corrupt int       // want is 0 until the record has been read
	lost                bool      // the snapshot has lost its state of the chunk, whatever the replicas have
	snapshot            dfs.Index // the one in which the file is, or 0
	ownerless, givenUp  bool
	mayBeShort          bool           // its logs may lack recorded writes although it has no mark
	suspectEnd          bool           // see mayBeCut
	lostBySome          *chunks.Record // its record, if some snapshots have lost their states

	code      dfs.Code // zero unless it is coded
	fragments int      // the good ones
	class     string
	outside   bool // a replica or a fragment is on a server of another class

	misplaced *dfsv1.Margin // nil unless a machine or a rack has too many of its members
}

// finding is a problem whose path has not been built yet.
type finding struct {
	file    *checkedFile
	message *dfsv1.FsckReply_Finding
}

// check fills in the totals, the findings and the next cursor.
func (p *fsckPage) check(ctx context.Context, r *dfsv1.FsckRequest) error {
	view, caller, ref, snapshot, err := viewOf(p.view, r.GetCaller(), r.GetRef())
	if err != nil {
		return err
	}
	if p.view, p.snapshot = view, snapshot; snapshot != 0 {
		p.writers = nil
	}
	// One more entry shows where the next page begins.
	start, entries, err := listing.Walk(p.view.Records(), fsm.CallerOf(caller), fsm.RefOf(ref), p.at.GetPath(), p.size+1)
	if err != nil {
		return err
	}
	if was := dfs.InodeID(p.at.GetStart()); was != 0 && was != start {
		return errOtherCursor()
	}
	p.start, p.entries = start, entries
	for _, step := range []func() error{p.readFiles, p.readFewChunks, p.selectChunks, p.countReplicas} {
		if err := step(); err != nil {
			return err
		}
	}
	need, withSnapshots := p.replicas.Settings().MinReplicas, r.GetIncludeSnapshots() && ref == r.GetRef()
	for i := range p.chunks {
		c := &p.chunks[i]
		if err := p.judge(c, need); err != nil {
			return err
		}
		p.countStorage(c, i+1 == len(p.chunks) || p.chunks[i+1].file != c.file)
		if rec := c.lostBySome; rec != nil && withSnapshots {
			holdsPresent := func(s fsm.Snapshot) bool { return len(rec.Pins) == 0 || s.Index > rec.Pins[len(rec.Pins)-1] }
			if err := p.reportLost(c.id, rec, fsm.FileIndex{Inode: c.file.Inode, Index: c.index}, holdsPresent); err != nil {
				return err
			}
		}
	}
	if r.GetListCut() && snapshot == 0 {
		p.compareLengths(ctx, r.GetAllLengths())
	}
	if p.next == nil && withSnapshots {
		p.next = &dfsv1.FsckCursor{Snapshot: 1}
		if p.coversRemoved(start) {
			p.next.Removed = 1
		}
	}
	if p.next != nil {
		p.next.Start, p.next.Totals = uint64(start), p.totals
	}
	if p.next.GetIndex() > 0 {
		f := p.chunks[len(p.chunks)-1].file
		p.next.Missing, p.next.CodedChunks, p.next.OutsideClass = f.missing, f.coded, f.outside
	}
	if len(p.findings) == 0 {
		return nil
	}
	if n, err := p.view.GetInode(start); err != nil || !n.IsDir() || snapshot != 0 {
		p.startPath = r.GetRef().GetPath()
		return err
	}
	p.startPath, err = p.view.PathOf(start)
	return err
}

func errOtherCursor() error {
	return dfserr.Errorf(dfserr.ErrInvalid, "the cursor belongs to another path, or the path has been replaced since the check began")
}

// readFiles reads the inodes of the regular files.
func (p *fsckPage) readFiles() error {
	p.files = make([]checkedFile, 0, len(p.entries))
	ids := make([]dfs.InodeID, 0, len(p.entries))
	for i := range p.entries {
		if e := &p.entries[i]; e.Type == namespace.TypeRegular {
			p.files, ids = append(p.files, checkedFile{WalkEntry: e}), append(ids, e.Inode)
		}
	}
	err := p.view.GatherInodes(ids, func(i int, n *namespace.Inode) {
		f := &p.files[i]
		f.found, f.length, f.chunkSize, f.chunks = true, n.Length, n.ChunkSize(), n.Chunks
		f.version, f.open = n.Version, n.TailOpen
	})
	if i := slices.IndexFunc(p.files, func(f checkedFile) bool { return !f.found }); err == nil && i >= 0 {
		return dfserr.Errorf(dfserr.ErrCorrupt, "%q points to inode %d, which does not exist", p.files[i].Path(), ids[i])
	}
	return err
}

// readFewChunks reads the chunk ids of the files that have few.
func (p *fsckPage) readFewChunks() error {
	at := make([]fsm.FileIndex, 0, len(p.files))
	into := make([]*dfs.ChunkID, 0, len(p.files))
	for i := range p.files {
		if f := &p.files[i]; f.chunks <= fewChunks {
			for index := range f.chunks {
				at, into = append(at, fsm.FileIndex{Inode: f.Inode, Index: index}), append(into, &f.few[index])
			}
		}
	}
	return p.view.GatherFileChunks(at, func(i int, id dfs.ChunkID) { *into[i] = id })
}

// selectChunks counts entries and lists their chunks until the page is full, and sets the cursor.
func (p *fsckPage) selectChunks() error {
	p.chunks = make([]checkedChunk, 0, len(p.files))
	files := p.files
	for i := 0; i < len(p.entries) && p.next == nil; i++ {
		switch e := &p.entries[i]; {
		case i == p.size || p.full():
			p.next = &dfsv1.FsckCursor{Path: e.Path()}
		case e.Type == namespace.TypeDir:
			p.totals.Directories++
		case e.Type == namespace.TypeSymlink:
			p.totals.Symlinks++
		case e.Type == namespace.TypeRegular:
			resumed := i == 0 && uint64(e.Inode) == p.at.GetInode() && bytes.Equal(e.Path(), p.at.GetPath())
			if err := p.selectFile(&files[0], resumed); err != nil {
				return err
			}
			files = files[1:]
		}
	}
	return nil
}

func (p *fsckPage) full() bool { return len(p.chunks) >= fewChunks*p.size }

// selectFile lists a file's chunks, and sets the cursor if they do not all fit. resumed says that
// the previous page ended within this file.
func (p *fsckPage) selectFile(f *checkedFile, resumed bool) error {
	from := int64(0)
	if resumed {
		from, f.missing, f.coded, f.outside = p.at.GetIndex(), p.at.GetMissing(), p.at.GetCodedChunks(), p.at.GetOutsideClass()
	} else {
		p.totals.Files++
		p.totals.Bytes += f.length
		if p.writers != nil && p.writers(f.Inode) > 0 {
			p.findings = append(p.findings, finding{f, &dfsv1.FsckReply_Finding{Inode: uint64(f.Inode), Problem: "open", Length: f.length}})
		}
	}
	if f.chunks <= fewChunks {
		for index := from; index < f.chunks; index++ {
			if id := f.few[index]; id != 0 {
				p.chunks = append(p.chunks, checkedChunk{file: f, id: id, index: index})
			}
		}
		return nil
	}
	return p.view.FileChunks(f.Inode, from, func(index int64, id dfs.ChunkID) bool {
		if p.full() {
			p.next = &dfsv1.FsckCursor{Path: f.Path(), Inode: uint64(f.Inode), Index: index}
			return false
		}
		p.chunks = append(p.chunks, checkedChunk{file: f, id: id, index: index})
		return true
	})
}

// countReplicas compares each chunk's record with the states of its replicas' servers.
func (p *fsckPage) countReplicas() error {
	ids := make([]dfs.ChunkID, len(p.chunks))
	for i, c := range p.chunks {
		ids[i], p.chunks[i].snapshot = c.id, p.snapshot
	}
	err := p.view.GatherChunks(ids, func(i int, r *chunks.Record) {
		c := &p.chunks[i]
		p.describe(c, r)
		c.suspectEnd = c.mayBeCut(r)
		if c.lost = r.Lost(p.snapshot); !c.lost {
			p.countMembers(c, r)
		}
		if r.LostBefore != 0 {
			c.lostBySome = new(*r)
		}
	})
	for i := 0; i < len(p.chunks) && err == nil; i++ {
		if c := &p.chunks[i]; c.want == 0 {
			c.givenUp, c.ownerless, err = true, true, p.checkGivenUp(c.id, c.file.Inode)
		}
	}
	return err
}

// describe sets what a chunk's record says by itself.
func (p *fsckPage) describe(c *checkedChunk, r *chunks.Record) {
	c.want, c.ownerless, c.class = repairer.Wanted(r, p.states), r.Inode == 0, r.Class
	c.mayBeShort = r.NeedsActivation || r.RequiredSeq != 0 && r.RequiredLength == 0 // the latter is from release 0.6.0
	if r.Coded != nil {
		c.code, c.want = r.Coded.Code, r.Coded.Code.Parity+1
	}
}

// countMembers counts the good and the corrupt replicas or fragments of a chunk.
func (p *fsckPage) countMembers(c *checkedChunk, r *chunks.Record) {
	c.outside = p.replicas.Repairer.IsOutside(r, p.states)
	c.misplaced = p.misplaced(c.id, r)
	if r.Coded == nil {
		c.live, c.corrupt = p.replicas.Repairer.Defects.Count(c.id, r, p.states)
		return
	}
	stripe := r.StripeRecord(c.id, 0)
	c.fragments, c.corrupt = p.replicas.Repairer.Defects.Count(r.Coded.ID, &stripe, p.states)
	c.live = max(0, c.fragments-c.code.Data+1)
}

// isCoded reports whether the chunk has fragments instead of replicas.
func (c *checkedChunk) isCoded() bool { return c.code.Data > 0 }

// checkGivenUp returns ErrCorrupt unless a chunk that has no record was given up.
func (p *fsckPage) checkGivenUp(id dfs.ChunkID, file dfs.InodeID) error {
	if is, err := p.view.GivenUp(id); is || err != nil {
		return err
	}
	return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s of inode %d has no record", id, file)
}

// judge adds a chunk to the totals and, if it is defective, to the findings. minReplicas is the
// cluster's setting.
func (p *fsckPage) judge(c *checkedChunk, minReplicas int) error {
	if c.givenUp {
		if p.listGivenUp {
			p.report(c, "given-up")
		}
		return nil
	}
	t := p.totals
	t.Chunks++
	if c.isCoded() {
		p.countFragments(c)
		minReplicas = 1 // a write decodes the chunk first
	} else {
		t.Replicas += int64(c.live)
		t.MissingReplicas += int64(max(0, c.want-c.live))
	}
	if c.outside {
		t.OutsideClass++
		t.OutsideClassBytes += c.length()
	}
	problem := ""
	if c.live > c.want {
		t.OverReplicated++
	}
	if c.live >= dfs.MinReplicas(c.want, minReplicas) {
		t.MinimallyReplicated++
	}
	if c.live < c.want && c.live > 0 {
		t.UnderReplicated++
		problem = "under-replicated"
	}
	if c.corrupt > 0 {
		t.CorruptChunks++
		problem = "corrupt"
	}
	if c.live == 0 {
		p.countMissing(c)
		if c.fragments+c.corrupt < max(1, c.code.Data) { // a corrupt replica or fragment is still partly readable
			problem = "missing"
		}
	}
	if problem == "" {
		p.countMisplaced(c)
		return nil
	}
	found := p.report(c, problem)
	if c.live > 0 || c.lost {
		return nil
	}
	r, _, err := p.view.Chunk(c.id)
	if err != nil {
		return err
	}
	left, revertible := p.replicas.Remains(c.id, &r)
	found.Revertible = revertible
	for _, m := range left {
		found.Left = append(found.Left, remnant(m))
	}
	return nil
}

// countFragments adds a coded chunk to the totals.
func (p *fsckPage) countFragments(c *checkedChunk) {
	t := p.totals
	t.CodedChunks++
	t.Fragments += int64(c.fragments)
	t.MissingFragments += int64(c.code.Fragments() - c.fragments)
	switch {
	case c.live == 0:
		t.MissingCodedChunks++
	case c.live < c.want:
		t.DegradedChunks++
	}
}

// countStorage adds a chunk of the walk to its file's counts. last says that the page has no more
// chunks of that file, which is then reported unless the next page continues it.
func (p *fsckPage) countStorage(c *checkedChunk, last bool) {
	f := c.file
	if c.isCoded() {
		p.totals.CodedBytes += c.length()
		if f.coded++; f.coded == 1 {
			p.totals.CodedFiles++
		}
	}
	if c.outside {
		f.outside++
	}
	continues := p.next.GetIndex() > 0 && f == p.chunks[len(p.chunks)-1].file
	if p.listStorage && last && !continues && f.coded+f.outside > 0 {
		p.findings = append(p.findings, finding{f, &dfsv1.FsckReply_Finding{
			Inode: uint64(f.Inode), Problem: "storage", Length: f.length, CodedChunks: f.coded, OutsideClass: f.outside,
		}})
	}
}

// length returns how many of the file's bytes lie in the chunk.
func (c *checkedChunk) length() int64 {
	return max(0, min(c.file.chunkSize, c.file.length-c.index*c.file.chunkSize))
}

// countMissing adds a chunk that cannot be read to the totals.
func (p *fsckPage) countMissing(c *checkedChunk) {
	p.totals.MissingChunks++
	p.totals.MissingBytes += c.length()
	if !c.file.missing {
		c.file.missing = true
		p.totals.MissingFiles++
	}
}

// report returns a finding about a chunk, and adds it to the page unless the file is hidden.
func (p *fsckPage) report(c *checkedChunk, problem string) *dfsv1.FsckReply_Finding {
	found := &dfsv1.FsckReply_Finding{
		Inode: uint64(c.file.Inode), Chunk: uint64(c.id), Index: c.index, Problem: problem, Live: uint32(c.live), Want: uint32(c.want),
		Length: c.length(), Snapshot: uint64(c.snapshot), Ownerless: c.ownerless, StateLost: c.lost,
		DataFragments: uint32(c.code.Data), ParityFragments: uint32(c.code.Parity), Fragments: uint32(c.fragments), Class: c.class,
	}
	if !c.file.hidden {
		p.findings = append(p.findings, finding{c.file, found})
	}
	return found
}

// send streams the findings. It holds only one path at a time, because paths can be long.
func (p *fsckPage) send(stream grpc.ServerStreamingServer[dfsv1.FsckReply]) error {
	for i, f := range p.findings {
		f.message.Path = p.startPath
		if below := f.file.Path(); f.file.path != nil {
			f.message.Path = f.file.path
		} else if len(below) > 0 {
			f.message.Path = slices.Concat(bytes.TrimSuffix(p.startPath, []byte("/")), []byte("/"), below)
		}
		if err := stream.Send(&dfsv1.FsckReply{Finding: f.message, Paged: true}); err != nil {
			return err
		}
		p.findings[i] = finding{}
	}
	return nil
}

func remnant(m replicas.Remnant) *dfsv1.Remnant {
	out := &dfsv1.Remnant{Server: uint64(m.ID), Addr: m.Addr, State: m.Presence(), Worth: m.Worth()}
	if !m.HeardAt.IsZero() {
		out.HeardAtNs = m.HeardAt.UnixNano()
	}
	return out
}
