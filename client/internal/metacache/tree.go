package metacache

import (
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/lru"
)

// Tree caches attributes of type A by inode, and directory entries, including negative ones, under
// cache leases. Its contents are current while it is trusted (see Answered), because the leader
// recalls an inode (see Drop) before another session's change becomes visible. The client brackets
// its own changes with Begin and End, and in between the Tree does not answer for the affected
// inodes and names.
//
// A reply is not stored if its inode changed while the request was in flight. The caller takes a
// Mark before it sends the request, and the Put methods check it. The Tree is bounded: it evicts
// the least recently used inodes, and the leader need not know. It is safe for concurrent use.
type Tree[A any] struct {
	boot  *boottime.Clock
	limit int
	trust time.Duration
	kind  Kind[A]

	expired func(dfs.InodeID) bool // see ExpireBy

	mu      sync.Mutex
	until   boottime.Instant               // guarded by mu: when trust ends
	usedAt  boottime.Instant               // guarded by mu: time of the latest lookup
	clock   Mark                           // guarded by mu: grows with every change
	gen     uint64                         // guarded by mu: grows whenever the Tree is cleared
	nodes   lru.Map[dfs.InodeID, *node[A]] // guarded by mu
	serial  uint64                         // guarded by mu: the latest lease number or data version
	size    int                            // guarded by mu: number of nodes and names
	changed map[dfs.InodeID]Mark           // guarded by mu: each inode's latest change, if after floor
	floor   Mark                           // guarded by mu: replies with an older Mark may be stale
	attrs   map[dfs.InodeID]*ownChanges[A] // guarded by mu: the client's attribute changes in flight
	names   map[Name]*ownChanges[A]        // guarded by mu: the client's name changes in flight
	ended   async.Broadcast                // notified when a Change ends
	written                                // guarded by mu
}

// Kind gives a Tree access to attributes of type A.
type Kind[A any] struct {
	Type     func(*A) uint32   // the type bits of st_mode
	NoXattrs func(A) bool      // the inode has no extended attributes
	Open     func(A) bool      // the tail is open: this client, the sole writer, changes the length without the leader
	Size     func(A) int64     // length of a file
	Resize   func(A, int64) A  // returns a copy with another length
	Later    func(a, b A) bool // a results from a later change of the inode than b
}

// Mark is a logical timestamp of a Tree.
type Mark uint64

// Name is a name in a directory.
type Name struct {
	Dir  dfs.InodeID
	Name string
}

// node is the cached state of one leased inode.
type node[A any] struct {
	inode       dfs.InodeID
	serial      uint64
	attr        A
	known       bool                   // attr is valid
	noXattrs    bool                   // there are no extended attributes; valid even if attr is not
	dataVersion uint64                 // see DataVersion
	names       map[string]dfs.InodeID // 0: absent
	complete    bool                   // any name not in names is absent
	listed      string                 // names has every entry up to this one; empty if no prefix is known
	parent      dfs.InodeID            // of a fully listed directory; 0 if unknown
	sorted      *sortedNames           // nil unless it was listed since the last change of names
}

// ownChanges tracks the client's concurrent changes of one inode or name.
type ownChanges[A any] struct {
	pending    int
	overlapped bool // several were in flight at once, so their order is unknown
	wrote      bool // chunks were written meanwhile
	newest     *A   // the attributes after the latest finished change; nil if none has finished
	unknown    bool // the resulting attributes are unknown
}

// changedMax bounds the number of recent changes that a Tree remembers.
const changedMax = 1 << 14

// NewTree returns a Tree of at most limit inodes and names. It is trusted for the given time after
// an answered keep-alive message was sent.
func NewTree[A any](boot *boottime.Clock, limit int, trust time.Duration, kind Kind[A]) *Tree[A] {
	return &Tree[A]{
		boot: boot, limit: max(2, limit), trust: trust, kind: kind, written: newWritten(boot), expired: func(dfs.InodeID) bool { return false },
		changed: map[dfs.InodeID]Mark{},
		attrs:   map[dfs.InodeID]*ownChanges[A]{}, names: map[Name]*ownChanges[A]{},
	}
}

// ExpireBy makes the Tree withhold the attributes and names of the inodes for which expired returns
// true, without forgetting them. It is for inodes that the leader does not recall. Call it before
// any other method. expired runs with the Tree locked.
func (t *Tree[A]) ExpireBy(expired func(dfs.InodeID) bool) { t.expired = expired }

// Answered extends trust, because the leader has answered a keep-alive message sent at sentAt. If
// trust had lapsed, Answered first clears the Tree: the leader may have considered the leases
// expired and skipped recalls.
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
	t.nodes.Clear()
	t.size = 0
}

func (t *Tree[A]) trustedLocked() bool { return t.boot.Now().Before(t.until) }

// Trusted returns the Tree's generation and whether it is trusted. Trust has no gaps within a
// generation.
func (t *Tree[A]) Trusted() (gen uint64, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.gen, t.trustedLocked()
}

// TrustedFor reports whether trust lasts for at least d.
func (t *Tree[A]) TrustedFor(d time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.boot.Until(t.until) >= d
}

// UsedSince reports whether there was a lookup after at.
func (t *Tree[A]) UsedSince(at boottime.Instant) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return at.Before(t.usedAt)
}

// Mark returns the current logical time. Take it before sending a request whose reply is to be
// cached.
func (t *Tree[A]) Mark() Mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.clock
}

// Attr returns an inode's attributes, if they are cached.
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

// knownLocked is attrLocked without the check of trust.
func (t *Tree[A]) knownLocked(inode dfs.InodeID) (attr A, ok bool) {
	n := t.nodes.Peek(inode)
	if n == nil || !n.known || t.attrs[inode] != nil || t.growingLocked(inode, n.attr) || t.expired(inode) {
		return attr, false
	}
	t.nodes.Use(n.inode)
	return n.attr, true
}

// Lookup returns the attributes of the inode that a name refers to, or that the name is absent. ok
// is false on a cache miss of the name or the attributes.
func (t *Tree[A]) Lookup(name Name) (attr A, absent, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	n := t.nodes.Peek(name.Dir)
	if n == nil || t.names[name] != nil {
		return attr, false, false
	}
	inode, known := n.names[name.Name]
	switch {
	case !known && !n.complete:
		return attr, false, false
	case inode == 0:
		if !t.trustedLocked() || t.expired(name.Dir) {
			return attr, false, false
		}
		t.nodes.Use(n.inode)
		return attr, true, true
	}
	if attr, ok = t.attrLocked(inode); ok {
		t.nodes.Use(n.inode)
	}
	return attr, false, ok
}

// Serial returns the number of the lease on an inode, or 0 if the inode is not cached. While the
// number stays the same, no other session has changed the inode or had it open for writing.
func (t *Tree[A]) Serial(inode dfs.InodeID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes.Peek(inode); n != nil && t.trustedLocked() {
		return n.serial
	}
	return 0
}

// Target returns the inode that a name refers to, or 0 if the name is absent. It does not check
// trust. ok is false on a cache miss. A hit stays correct until the lease on the directory is
// recalled.
func (t *Tree[A]) Target(name Name) (inode dfs.InodeID, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.targetLocked(name)
}

func (t *Tree[A]) targetLocked(name Name) (inode dfs.InodeID, ok bool) {
	n := t.nodes.Peek(name.Dir)
	if n == nil || t.names[name] != nil {
		return 0, false
	}
	inode, ok = n.names[name.Name]
	return inode, ok || n.complete
}

// PutAttr stores leased attributes, unless the inode has changed since m.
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

// Update modifies cached attributes and invalidates replies in flight. The lease is not affected.
// update must not call the Tree.
func (t *Tree[A]) Update(inode dfs.InodeID, update func(attr *A)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes.Peek(inode); n != nil && n.known {
		update(&n.attr)
	}
	if o := t.attrs[inode]; o != nil {
		o.unknown = true // the change's reply may predate this update
	}
	t.touchLocked(inode)
}

// NoXattrs reports whether an inode is known to have no extended attributes.
func (t *Tree[A]) NoXattrs(inode dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usedAt = t.boot.Now()
	n := t.nodes.Peek(inode)
	return n != nil && n.noXattrs && t.trustedLocked()
}

// MayHaveXattrs records that a change in flight sets an extended attribute.
func (t *Tree[A]) MayHaveXattrs(inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes.Peek(inode); n != nil {
		n.noXattrs = false
	}
}

// PutName stores a directory entry that came with a lease on the directory. Inode 0 marks the name
// as absent.
func (t *Tree[A]) PutName(m Mark, name Name, inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.freshLocked(m, name.Dir) || t.names[name] != nil {
		return
	}
	t.setNameLocked(t.nodeLocked(name.Dir), name.Name, inode)
	t.shrinkLocked()
}

// Entry is a directory entry. Attr is nil if the attributes are not leased.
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

// PutPage stores a page of a leased directory, which lists the names that follow after ("" for the
// first page). From contiguous pages the Tree learns which names are absent.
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
	follows := after <= n.listed
	for _, e := range entries {
		t.setNameLocked(n, e.Name, e.Inode) // for a name being changed, this survives only if the change is refused
	}
	if follows && len(n.names) >= len(entries) { // otherwise setNameLocked has dropped the names
		if len(entries) > 0 {
			n.listed = max(n.listed, entries[len(entries)-1].Name)
		}
		n.complete = n.complete || end
	}
	t.shrinkLocked()
}

// Listed reports whether all names of a directory are cached.
func (t *Tree[A]) Listed(dir dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes.Peek(dir)
	return n != nil && n.complete && t.trustedLocked()
}

// PutEmptyDir stores the leased attributes of a newly created, empty directory.
func (t *Tree[A]) PutEmptyDir(m Mark, inode, parent dfs.InodeID, attr A) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.freshLocked(m, inode) || t.nodes.Peek(inode) != nil {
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
	n := t.nodes.Use(inode)
	if n == nil {
		t.serial++
		n = &node[A]{inode: inode, serial: t.serial, dataVersion: t.serial}
		t.nodes.Put(inode, n)
		t.size++
	}
	return n
}

func (t *Tree[A]) setNameLocked(n *node[A], name string, inode dfs.InodeID) {
	if n.names == nil {
		n.names = map[string]dfs.InodeID{}
	}
	old, ok := n.names[name]
	if old != inode {
		n.sorted = nil
	}
	if ok {
		t.size--
	}
	if inode == 0 && n.complete { // The name is absent without an entry.
		delete(n.names, name)
		return
	}
	t.size++
	n.names[name] = inode
	if len(n.names) > t.limit/2 { // one directory must not evict everything else
		t.size -= len(n.names)
		n.names = nil
		n.unlist()
	}
}

// unlist records that the node's names are incomplete.
func (n *node[A]) unlist() { n.complete, n.listed, n.sorted = false, "", nil }

func (t *Tree[A]) shrinkLocked() {
	for t.size > t.limit {
		t.forgetLocked(t.nodes.Oldest())
	}
}

func (t *Tree[A]) forgetLocked(n *node[A]) {
	t.nodes.Delete(n.inode)
	t.size -= 1 + len(n.names)
}

// Drop invalidates inodes that another session is about to change.
func (t *Tree[A]) Drop(inodes ...dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, inode := range inodes {
		if n := t.nodes.Peek(inode); n != nil {
			t.forgetLocked(n)
		}
		t.touchLocked(inode)
		t.resizedLocked(inode)
	}
}

// DropFunc invalidates the inodes for which drop returns true, and all replies in flight. drop runs
// with the Tree locked.
func (t *Tree[A]) DropFunc(drop func(dfs.InodeID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range slices.Collect(t.nodes.Values()) {
		if drop(n.inode) {
			t.forgetLocked(n)
		}
	}
	t.ageLocked()
}

// touchLocked invalidates the replies in flight about an inode.
func (t *Tree[A]) touchLocked(inode dfs.InodeID) {
	if t.clock++; len(t.changed) >= changedMax {
		t.ageLocked()
	}
	t.changed[inode] = t.clock
}

// ageLocked invalidates all replies in flight.
func (t *Tree[A]) ageLocked() {
	t.clock++
	t.floor = t.clock
	clear(t.changed)
}

// Change is one change that the client makes by RPC.
type Change[A any] struct {
	t     *Tree[A]
	mark  Mark
	keeps bool // the change keeps the file's length
	attrs []dfs.InodeID
	names []Name
	nodes []*node[A] // at Begin: the nodes of attrs, then those of the names' directories
}

// Begin announces a request that changes the given inodes' attributes and the given names. attrs
// must include the names' directories. The caller must call End or Cancel exactly once.
func (t *Tree[A]) Begin(attrs []dfs.InodeID, names ...Name) *Change[A] {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := &Change[A]{t: t, mark: t.clock, attrs: attrs, names: names, nodes: make([]*node[A], 0, len(attrs)+len(names))}
	for _, inode := range attrs {
		t.attrs[inode] = t.attrs[inode].begin()
		t.attrs[inode].wrote = t.attrs[inode].wrote || t.writes[inode] != nil
		t.bumpDataVersionLocked(inode)
		c.nodes = append(c.nodes, t.nodes.Peek(inode))
	}
	for _, name := range names {
		t.names[name] = t.names[name].begin()
		c.nodes = append(c.nodes, t.nodes.Peek(name.Dir))
	}
	return c
}

// BeginKeeping is Begin for a change that keeps a file's length, and whose reply need not report
// the exact length.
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

// Mark returns the logical time of Begin. Use it to store what the reply says about other inodes.
func (c *Change[A]) Mark() Mark { return c.mark }

// attrsEndedLocked stores the resulting attributes once the last of several concurrent changes has
// ended, provided that all their results are known.
func (t *Tree[A]) attrsEndedLocked(n *node[A], o *ownChanges[A], keeps bool) {
	if n == nil || o.newest == nil && !o.unknown {
		return // all were refused
	}
	var none A
	old := *n
	n.attr, n.known = none, false
	if o.pending == 0 && !o.unknown {
		n.attr, n.known = t.mergedLocked(&old, *o.newest, keeps, o.wrote)
	}
}

// Cancel ends a change that the leader refused.
func (c *Change[A]) Cancel() {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	defer c.t.ended.Notify()
	for _, inode := range c.attrs {
		c.t.attrsEndedLocked(c.t.nodes.Peek(inode), endOwn(c.t.attrs, inode), false)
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

// End ends a change whose request was answered, or never will be; in that case the caller also
// calls Reset. targets holds the names' new inodes, with 0 for absent, or is nil if they are
// unknown. attrs holds the new attributes in the order given to Begin, with nil for unknown ones.
// It may be shorter.
func (c *Change[A]) End(targets []dfs.InodeID, attrs []*A) {
	t := c.t
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.ended.Notify()
	for i, inode := range c.attrs {
		o, n := endOwn(t.attrs, inode), t.nodes.Peek(inode)
		if n != nil && len(c.names) > 1 {
			n.parent = 0 // a rename may have moved it
		}
		switch {
		// If the node is the same, the lease was held throughout, so no other session has changed
		// the inode.
		case n == nil || n != c.nodes[i] || i >= len(attrs) || attrs[i] == nil:
			o.unknown = true
		case o.overlapped && (c.keeps || t.kind.Open(*attrs[i])):
			o.unknown = true // the latest reply may lack the length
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
		o, n := endOwn(t.names, name), t.nodes.Peek(name.Dir)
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

// Len returns the number of cached inodes and names.
func (t *Tree[A]) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.size
}
