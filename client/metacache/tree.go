package metacache

import (
	"container/list"
	"slices"
	"sync"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
)

// Tree remembers attributes of type A by inode, and what names in directories stand for or that
// they are absent, as far as the master has granted leases on them. Everything in it is true while
// it is trusted (Answered): whoever changes an inode has it dropped here first (Drop). The changes
// of its own client come in between Begin and End, and what they concern is not answered meanwhile.
//
// An answer of the master that was on its way while something about its inode changed is not
// stored: every call for one takes a Mark before it is sent, and the Put functions compare. The
// memory is bounded; the inodes used least recently are forgotten, which the master need not know.
// Safe for concurrent use.
type Tree[A any] struct {
	boot  *boottime.Clock
	limit int
	trust time.Duration
	kind  Kind[A]

	mu      sync.Mutex
	until   boottime.Instant         // guarded by mu: trusted before
	usedAt  boottime.Instant         // guarded by mu: when something was last asked for
	clock   Mark                     // guarded by mu: grows with every change
	gen     uint64                   // guarded by mu: grows whenever everything is forgotten
	nodes   map[dfs.InodeID]*node[A] // guarded by mu
	recent  list.List                // guarded by mu: of *node[A], most recently used first
	serial  uint64                   // guarded by mu: of the newest node or edition
	size    int                      // guarded by mu: nodes and names
	changed map[dfs.InodeID]Mark     // guarded by mu: when an inode was last changed, if after floor
	floor   Mark                     // guarded by mu: what was asked for before may be out of date
	attrs   map[dfs.InodeID]*ownChanges[A]  // guarded by mu: own changes of attributes under way
	names   map[Name]*ownChanges[A]         // guarded by mu: own changes of names under way
	ended   chan struct{}            // guarded by mu: closed when the next own change ends; nil: nobody waits
	written                          // guarded by mu
}

// Kind says what attributes of type A mean.
type Kind[A any] struct {
	NoXattrs   func(A) bool      // there are no extended attributes
	Open   func(A) bool      // of a file to which its only writer, this client, may be writing: its length changes without the master
	Size   func(A) int64     // length of a file
	Resize func(A, int64) A  // with another length
	Later  func(a, b A) bool // of what two changes of one inode have led to: a's was the later
}

// Mark is a moment in the life of a Tree.
type Mark uint64

// Name is a name in a directory.
type Name struct {
	Dir  dfs.InodeID
	Name string
}

// node is what is known of an inode with a lease.
type node[A any] struct {
	inode    dfs.InodeID
	serial   uint64
	attr     A
	known    bool                   // attr is
	noXattrs     bool                   // there are no extended attributes, whatever else may have changed
	dataVersion  uint64                 // of a file's bytes; see Edition
	names    map[string]dfs.InodeID // 0: absent
	complete bool                   // what is not in names is absent
	listed   string                 // names has all up to this one that are there; empty: nothing of the kind is known
	parent   dfs.InodeID            // of a directory that was listed whole; 0: not known
	at       *list.Element
}

// ownChanges counts the client's own changes of one thing that overlap one another in time.
type ownChanges[A any] struct {
	pending int
	overlapped   bool // there were several at a time: their order is not known
	wrote   bool // chunks were written meanwhile
	newest  *A   // of attributes: what they are after the latest of those that have ended; nil: none has
	unknown    bool // of attributes: what they are is not known
}

// changedMax bounds the memory of changes.
const changedMax = 1 << 16

// NewTree returns a Tree of at most limit inodes and names, which is trusted for the given time
// after the sending of a message that was answered.
func NewTree[A any](boot *boottime.Clock, limit int, trust time.Duration, kind Kind[A]) *Tree[A] {
	return &Tree[A]{
		boot: boot, limit: max(2, limit), trust: trust, kind: kind, written: newWritten(boot), nodes: map[dfs.InodeID]*node[A]{}, changed: map[dfs.InodeID]Mark{},
		attrs: map[dfs.InodeID]*ownChanges[A]{}, names: map[Name]*ownChanges[A]{},
	}
}

// Answered says that a message sent at an instant has been answered by a master that leads, so that
// the Tree is trusted for a while longer. When trust had ended everything is forgotten: the master
// may have thought so and not have told us of changes.
func (t *Tree[A]) Answered(sentAt boottime.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.trustedLocked() {
		t.resetLocked()
	}
	if until := sentAt.Add(t.trust); t.until.Before(until) {
		t.until = until
	}
}

// Reset forgets everything and ends trust.
func (t *Tree[A]) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.resetLocked()
	t.until = boottime.Instant{}
}

func (t *Tree[A]) resetLocked() {
	t.gen++
	t.ageLocked()
	t.resizedAllLocked()
	clear(t.nodes)
	t.recent.Init()
	t.size = 0
}

func (t *Tree[A]) trustedLocked() bool { return t.boot.Now().Before(t.until) }

// Trusted reports whether the Tree is trusted, and since which generation without a gap.
func (t *Tree[A]) Trusted() (gen uint64, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.gen, t.trustedLocked()
}

// TrustedFor reports whether the Tree is trusted for some time yet.
func (t *Tree[A]) TrustedFor(d time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.boot.Until(t.until) >= d
}

// UsedSince reports whether anything was asked for after an instant.
func (t *Tree[A]) UsedSince(at boottime.Instant) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return at.Before(t.usedAt)
}

// Mark returns the present moment. It is taken before the master is asked for what is to be stored.
func (t *Tree[A]) Mark() Mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.clock
}

// Attr returns the attributes of an inode, if they are known.
func (t *Tree[A]) Attr(inode dfs.InodeID) (attr A, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.attrLocked(inode)
}

func (t *Tree[A]) attrLocked(inode dfs.InodeID) (attr A, ok bool) {
	if t.usedAt = t.boot.Now(); !t.usedAt.Before(t.until) {
		return attr, false
	}
	return t.knownLocked(inode)
}

// knownLocked is attrLocked, trusted or not.
func (t *Tree[A]) knownLocked(inode dfs.InodeID) (attr A, ok bool) {
	n := t.nodes[inode]
	if n == nil || !n.known || t.attrs[inode] != nil || t.growingLocked(inode, n.attr) {
		return attr, false
	}
	t.recent.MoveToFront(n.at)
	return n.attr, true
}

// Lookup returns the attributes of what a name stands for, or that it is absent. ok is false when
// either is not known.
func (t *Tree[A]) Lookup(name Name) (attr A, absent, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	n := t.nodes[name.Dir]
	if n == nil || t.names[name] != nil {
		return attr, false, false
	}
	inode, known := n.names[name.Name]
	switch {
	case !known && !n.complete:
		return attr, false, false
	case inode == 0:
		if !t.trustedLocked() {
			return attr, false, false
		}
		t.recent.MoveToFront(n.at)
		return attr, true, true
	}
	if attr, ok = t.attrLocked(inode); ok {
		t.recent.MoveToFront(n.at)
	}
	return attr, false, ok
}

// Serial returns a number of the lease under which something about an inode is held, 0 when nothing
// is. While it stays the same nobody but this client has changed the inode or had it open for
// writing.
func (t *Tree[A]) Serial(inode dfs.InodeID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[inode]; n != nil && t.trustedLocked() {
		return n.serial
	}
	return 0
}

// Target returns the inode that a name stands for, 0 when it is absent, trusted or not. ok is false
// when that is not known. When it is, it is so as long as the lease on the directory is not
// recalled.
func (t *Tree[A]) Target(name Name) (inode dfs.InodeID, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.targetLocked(name)
}

func (t *Tree[A]) targetLocked(name Name) (inode dfs.InodeID, ok bool) {
	n := t.nodes[name.Dir]
	if n == nil || t.names[name] != nil {
		return 0, false
	}
	inode, ok = n.names[name.Name]
	return inode, ok || n.complete
}

// PutAttr stores attributes that came under a lease, if nothing about the inode has changed since
// m.
func (t *Tree[A]) PutAttr(m Mark, inode dfs.InodeID, attr A) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.putAttrLocked(m, inode, attr)
	t.shrinkLocked()
}

func (t *Tree[A]) putAttrLocked(m Mark, inode dfs.InodeID, attr A) {
	if !t.freshLocked(m, inode) || t.attrs[inode] != nil || !t.cacheableLocked(inode, attr) || t.outgrownLocked(m, inode, attr) {
		return
	}
	n := t.nodeLocked(inode)
	n.attr, n.known, n.noXattrs = attr, true, t.kind.NoXattrs(attr)
}

// Update changes attributes that are known, without anything having happened to the lease, and
// makes answers that are on their way worthless. update must not call the Tree.
func (t *Tree[A]) Update(inode dfs.InodeID, update func(attr *A)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[inode]; n != nil && n.known {
		update(&n.attr)
	}
	if o := t.attrs[inode]; o != nil {
		o.unknown = true // an answer to come may be from before
	}
	t.touchLocked(inode)
}

// NoXattrs reports whether an inode is known to have no extended attributes.
func (t *Tree[A]) NoXattrs(inode dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	n := t.nodes[inode]
	return n != nil && n.noXattrs && t.trustedLocked()
}

// MayHaveXattrs says that a change that has begun sets an extended attribute.
func (t *Tree[A]) MayHaveXattrs(inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[inode]; n != nil {
		n.noXattrs = false
	}
}

// PutName stores what a name stands for, 0 if it is absent, as it came under a lease on the
// directory.
func (t *Tree[A]) PutName(m Mark, name Name, inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.freshLocked(m, name.Dir) || t.names[name] != nil {
		return
	}
	t.setNameLocked(t.nodeLocked(name.Dir), name.Name, inode)
	t.shrinkLocked()
}

// Entry is a name in a directory and what it stands for. Attr is nil when the attributes are not
// under a lease.
type Entry[A any] struct {
	Name  string
	Inode dfs.InodeID
	Attr  *A
}

// Page is a part of a directory.
type Page[A any] struct {
	Parent  dfs.InodeID // of the directory
	Entries []Entry[A]  // in byte order of names
	End     bool        // no name follows
}

// PutPage stores a part of a directory's names that came under a lease on it, all those that follow
// after ("": from the first). From parts without a gap it learns which names are absent.
func (t *Tree[A]) PutPage(m Mark, dir dfs.InodeID, after string, page Page[A]) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.freshLocked(m, dir) {
		return
	}
	entries, end := page.Entries, page.End
	for _, e := range entries {
		if e.Attr != nil {
			t.putAttrLocked(m, e.Inode, *e.Attr)
		}
	}
	n := t.nodeLocked(dir)
	n.parent = page.Parent
	follows := after == n.listed
	for _, e := range entries {
		t.setNameLocked(n, e.Name, e.Inode) // of a name that is being changed it counts only if the change is refused
	}
	if follows && len(n.names) >= len(entries) { // else there were too many
		if len(entries) > 0 {
			n.listed = entries[len(entries)-1].Name
		}
		n.complete = n.complete || end
	}
	t.shrinkLocked()
}

// maxListed bounds how many names List looks through, while others wait.
const maxListed = 1 << 14

// List returns at most limit entries of a directory that follow a name, with their attributes. ok
// is false unless all of that is known.
func (t *Tree[A]) List(dir dfs.InodeID, after string, limit int) (page Page[A], ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	n := t.nodes[dir]
	if n == nil || !n.complete || n.parent == 0 || len(n.names) > maxListed || !t.trustedLocked() {
		return page, false
	}
	for name := range t.names {
		if name.Dir == dir { // it is being changed
			return page, false
		}
	}
	names := make([]string, 0, len(n.names))
	for name, inode := range n.names {
		if inode != 0 && name > after {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	page.Parent, page.End = n.parent, len(names) <= limit
	names = names[:min(len(names), limit)]
	page.Entries = make([]Entry[A], len(names))
	attrs := make([]A, len(names))
	for i, name := range names {
		if attrs[i], ok = t.attrLocked(n.names[name]); !ok {
			return Page[A]{}, false
		}
		page.Entries[i] = Entry[A]{Name: name, Inode: n.names[name], Attr: &attrs[i]}
	}
	t.recent.MoveToFront(n.at)
	return page, true
}

// Listed reports whether all names in a directory are known.
func (t *Tree[A]) Listed(dir dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[dir]
	return n != nil && n.complete && t.trustedLocked()
}

// PutEmptyDir stores the attributes of a directory that was made just now, under a lease: nothing
// is in it.
func (t *Tree[A]) PutEmptyDir(m Mark, inode, parent dfs.InodeID, attr A) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.freshLocked(m, inode) || t.nodes[inode] != nil {
		return
	}
	n := t.nodeLocked(inode)
	n.attr, n.known, n.complete, n.parent = attr, true, true, parent
	t.shrinkLocked()
}

func (t *Tree[A]) freshLocked(m Mark, inode dfs.InodeID) bool {
	return m >= t.floor && m >= t.changed[inode]
}

func (t *Tree[A]) nodeLocked(inode dfs.InodeID) *node[A] {
	n := t.nodes[inode]
	if n == nil {
		t.serial++
		n = &node[A]{inode: inode, serial: t.serial, dataVersion: t.serial}
		n.at = t.recent.PushFront(n)
		t.nodes[inode] = n
		t.size++
	} else {
		t.recent.MoveToFront(n.at)
	}
	return n
}

func (t *Tree[A]) setNameLocked(n *node[A], name string, inode dfs.InodeID) {
	if n.names == nil {
		n.names = map[string]dfs.InodeID{}
	}
	if _, ok := n.names[name]; !ok {
		t.size++
	}
	n.names[name] = inode
	if len(n.names) > t.limit/2 { // one directory may not push everything else out
		t.size -= len(n.names)
		n.names = nil
		n.unlist()
	}
}

// unlist says that names are missing of which nothing is known.
func (n *node[A]) unlist() { n.complete, n.listed = false, "" }

func (t *Tree[A]) shrinkLocked() {
	for t.size > t.limit {
		t.forgetLocked(t.recent.Back().Value.(*node[A]))
	}
}

func (t *Tree[A]) forgetLocked(n *node[A]) {
	t.recent.Remove(n.at)
	delete(t.nodes, n.inode)
	t.size -= 1 + len(n.names)
}

// Drop forgets inodes, because others are about to change them.
func (t *Tree[A]) Drop(inodes ...dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, inode := range inodes {
		if n := t.nodes[inode]; n != nil {
			t.forgetLocked(n)
		}
		t.touchLocked(inode)
		t.resizedLocked(inode)
	}
}

// touchLocked makes answers that are on their way worthless.
func (t *Tree[A]) touchLocked(inode dfs.InodeID) {
	if t.clock++; len(t.changed) >= changedMax {
		t.ageLocked()
	}
	t.changed[inode] = t.clock
}

// ageLocked makes all answers that are on their way worthless.
func (t *Tree[A]) ageLocked() {
	t.clock++
	t.floor = t.clock
	clear(t.changed)
}

// Change is one change that the client makes itself.
type Change[A any] struct {
	t     *Tree[A]
	mark  Mark
	keeps bool // the length
	attrs []dfs.InodeID
	names []Name
	nodes []*node[A] // of attrs and then of the directories of names, as they were at the beginning
}

// Begin says that a request is about to be sent that changes the attributes of inodes, those of the
// names' directories included, and what names stand for. End or Cancel follows, once.
func (t *Tree[A]) Begin(attrs []dfs.InodeID, names ...Name) *Change[A] {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := &Change[A]{t: t, mark: t.clock, attrs: attrs, names: names, nodes: make([]*node[A], 0, len(attrs)+len(names))}
	for _, inode := range attrs {
		t.attrs[inode] = t.attrs[inode].begin()
		t.attrs[inode].wrote = t.attrs[inode].wrote || t.writes[inode] != nil
		t.bumpDataVersionLocked(inode)
		c.nodes = append(c.nodes, t.nodes[inode])
	}
	for _, name := range names {
		t.names[name] = t.names[name].begin()
		c.nodes = append(c.nodes, t.nodes[name.Dir])
	}
	return c
}

// BeginKeeping is Begin for a change of attributes that leaves the length of a file as it is, and
// of which the answer need not tell it.
func (t *Tree[A]) BeginKeeping(attrs []dfs.InodeID, names ...Name) *Change[A] {
	c := t.Begin(attrs, names...)
	c.keeps = true
	return c
}

func (o *ownChanges[A]) begin() *ownChanges[A] {
	if o == nil {
		o = &ownChanges[A]{}
	}
	o.pending++
	o.overlapped = o.overlapped || o.pending > 1
	return o
}

// Mark returns the moment of the beginning: what the answer tells of inodes that are not among the
// changed ones is stored as of it.
func (c *Change[A]) Mark() Mark { return c.mark }

// attrsEndedLocked stores what own changes have made of attributes once the last of those that
// overlap has ended, if it is known of all.
func (t *Tree[A]) attrsEndedLocked(n *node[A], o *ownChanges[A], keeps bool) {
	if n == nil || o.newest == nil && !o.unknown {
		return // they were all refused
	}
	var none A
	old := *n
	n.attr, n.known = none, false
	if o.pending == 0 && !o.unknown {
		n.attr, n.known = t.mergedLocked(&old, *o.newest, keeps, o.wrote)
	}
}

// Cancel says that the request was refused: nothing has changed.
func (c *Change[A]) Cancel() {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	defer c.t.endedLocked()
	for _, inode := range c.attrs {
		c.t.attrsEndedLocked(c.t.nodes[inode], endOwn(c.t.attrs, inode), false)
	}
	for _, name := range c.names {
		endOwn(c.t.names, name)
	}
}

func endOwn[K comparable, A any](m map[K]*ownChanges[A], k K) *ownChanges[A] {
	o := m[k]
	if o.pending--; o.pending == 0 {
		delete(m, k)
	}
	return o
}

// End says that the request has been answered, or never will be (then the caller calls Reset).
// targets are what the names stand for now, 0: absent; nil when that is not known. attrs are what
// the request has made of the attributes of the inodes, in their order, nil where that is not
// known; it may be shorter.
func (c *Change[A]) End(targets []dfs.InodeID, attrs []*A) {
	t := c.t
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.endedLocked()
	for i, inode := range c.attrs {
		o, n := endOwn(t.attrs, inode), t.nodes[inode]
		if n != nil && len(c.names) > 1 {
			n.parent = 0 // a rename may have moved it
		}
		switch {
		// With the same node the lease was there all the time, so nobody else has changed the
		// inode.
		case n == nil || n != c.nodes[i] || i >= len(attrs) || attrs[i] == nil:
			o.unknown = true
		case o.overlapped && (c.keeps || t.kind.Open(*attrs[i])):
			o.unknown = true // the latest need not know the length
		case o.newest == nil || t.kind.Later(*attrs[i], *o.newest):
			o.newest = attrs[i]
		}
		t.attrsEndedLocked(n, o, c.keeps)
		t.touchLocked(inode)
		if !c.keeps {
			t.resizedLocked(inode)
		}
	}
	for i, name := range c.names {
		o, n := endOwn(t.names, name), t.nodes[name.Dir]
		switch {
		case n == nil:
		case targets != nil && !o.overlapped && n == c.nodes[len(c.attrs)+i]:
			t.setNameLocked(n, name.Name, targets[i])
		default:
			if _, ok := n.names[name.Name]; ok {
				delete(n.names, name.Name)
				t.size--
			}
			n.unlist()
		}
		t.touchLocked(name.Dir)
	}
	t.shrinkLocked()
}

// Len returns how many inodes and names are held.
func (t *Tree[A]) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.size
}
