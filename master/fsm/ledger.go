package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// ledger updates the directories' sums after a command has run (docs/design/quotas.md). It compares
// the names and inodes that the command has written with the stored ones, so no operation needs to
// know about sums. Like the helpers in sums.go, it leaves storage errors in txn.err.
type ledger struct {
	t     *txn
	rules quotaRules

	changes        []fileChange // of all but directories
	removed, added []dirName
	deleted        []dfs.InodeID // inodes that no longer exist

	pendingIn dfs.InodeID // the directory whose sums lack pending
	pending   schema.Sums
	growth    []growth // of directories with limits, by the changes that a quota may refuse
	linked    []growth // of such directories, if they were charged with the files that got a further name there
}

// fileChange is a name that a file has gained or lost. If names is 0, its inode has changed.
type fileChange struct {
	file, dir dfs.InodeID
	names     int64
}

// dirName is a name of a directory.
type dirName struct {
	dir, parent dfs.InodeID
	name        string
}

type growth struct {
	dir dfs.InodeID
	schema.Sums
}

// beginLedger returns the transaction's ledger, emptied.
func (t *txn) beginLedger(rules quotaRules) *ledger {
	l := &t.ledger
	*l = ledger{
		t: t, rules: rules,
		changes: l.changes[:0], removed: l.removed[:0], added: l.added[:0], deleted: l.deleted[:0], growth: l.growth[:0],
		linked: l.linked[:0],
	}
	return l
}

// account updates the sums for the changes that the running command has made.
func (l *ledger) account() error {
	l.collect()
	slices.SortStableFunc(l.changes, func(a, b fileChange) int { return cmp.Or(cmp.Compare(a.file, b.file), cmp.Compare(a.names, b.names)) })
	for rest := l.changes; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].file == rest[0].file {
			n++
		}
		l.accountFile(rest[0].file, rest[:n])
		rest = rest[n:]
	}
	l.flush()
	// One command can move a directory into one that was below it. The sums form a tree at every
	// step only if all directories are detached before any is attached.
	for _, d := range l.removed {
		l.detach(d.dir)
	}
	for _, d := range l.added {
		if err := l.attach(d); err != nil {
			return err
		}
	}
	for _, d := range l.removed {
		s := l.t.sums(d.dir)
		if s.Parent != 0 {
			continue // it has moved
		}
		l.t.dirty.set(schema.AppendDirNameKey(nil, d.dir), nil)
		if l.inode(d.dir, l.t.load).Nlink == 0 {
			s.Parent, s.Link = l.t.quotaAbove(d.parent), dfsv1.DirectorySums_REMOVED
			l.t.setSums(d.dir, s)
		}
	}
	for _, id := range l.deleted {
		l.forget(id)
	}
	return l.t.err
}

// collect lists the command's changes that concern the sums.
func (l *ledger) collect() {
	t := l.t
	progress := t.count()
	for _, c := range t.dirty.list {
		if c.key[0] != schema.KindDentry && c.key[0] != schema.KindInode {
			continue
		}
		t.buf = append(t.buf[:0], c.key...)
		id := dfs.InodeID(binary.BigEndian.Uint64(t.buf[schema.PrefixLen:]))
		switch n, _ := c.value.(*namespace.Inode); {
		case c.key[0] == schema.KindDentry:
			if progress.GetComplete() || c.key <= string(progress.GetAfter()) {
				old, _ := t.stored(t.buf)
				if old != c.value {
					l.collectName(id, c.key[schema.PrefixLen+8:], old, -1)
					l.collectName(id, c.key[schema.PrefixLen+8:], c.value, +1)
				}
			}
		case n == nil:
			l.deleted = append(l.deleted, id)
		case n.Home != 0:
			l.changes = append(l.changes, fileChange{file: id})
		}
	}
}

// collectName lists a directory entry that was added (+1) or removed (-1), unless it is nil.
func (l *ledger) collectName(parent dfs.InodeID, name string, entry any, names int64) {
	switch d, ok := entry.(namespace.Dentry); {
	case !ok:
	case d.Type != namespace.TypeDir:
		l.changes = append(l.changes, fileChange{d.Inode, parent, names})
	case names < 0:
		l.removed = append(l.removed, dirName{d.Inode, parent, name})
	default:
		l.added = append(l.added, dirName{d.Inode, parent, name})
	}
}

// inode returns an inode as load finds it, or a zero one. Unlike reader.inode, it leaves no trace
// in the command's dependencies.
func (l *ledger) inode(id dfs.InodeID, load func(key []byte) (any, error)) *namespace.Inode {
	l.t.buf = schema.AppendInodeKey(l.t.buf[:0], id)
	if v, _ := load(l.t.buf); v != nil {
		return v.(*namespace.Inode)
	}
	return &namespace.Inode{}
}

// accountFile accounts for all changes of one file. Removed names come before added ones.
func (l *ledger) accountFile(id dfs.InodeID, changes []fileChange) {
	old, n := l.inode(id, l.t.stored), l.inode(id, l.t.load)
	was := old.Home
	if old.Nlink == 0 {
		was = 0
	}
	charge := schema.ChargeOf(n)
	if n.Nlink == 0 {
		charge = schema.ChargeOf(old)
	}
	l.add(was, charge.Plus(schema.ChargeOf(old).Negated()), l.rules.limitsSizes)

	home := was
	for _, c := range changes {
		l.add(c.dir, schema.Sums{Names: c.names}, true)
		switch {
		case c.names > 0 && home == 0:
			home = c.dir
		case c.names > 0 && l.t.rules.arrivals && l.rules.limitsNames:
			home = l.addFurtherName(c, home, changes, charge)
		case c.names > 0 || c.names < 0 && old.Nlink > 1 && l.t.furtherNames(id, c.dir) > 0:
			l.t.addFurtherNames(id, c.dir, c.names)
		case c.names < 0:
			home = 0
		}
	}
	inherits := home == 0 && was != 0 && old.Nlink > 1 // a removal is not refused for where the file's other names are
	if inherits {
		home = l.takeFurtherName(id)
	}
	if home != was {
		l.add(was, charge.Negated(), true)
		l.add(home, charge, !inherits)
	}
	switch deleted, created := n.Mode == 0, old.Mode == 0; {
	case n.Nlink > 0:
		l.setHome(id, n, home)
	case created: // the command has set its home to the directory in which it began
		l.setHome(id, n, l.t.quotaAbove(n.Home))
	case old.Nlink > 0 && !deleted:
		l.setHome(id, n, l.t.quotaAbove(was))
	}
}

// addFurtherName accounts for a new name of a file that has a home, and returns its new home. A
// name that brings the file under a limit on space must fit there with the file's whole size,
// because the removal of the other names cannot be refused. The charge moves to that name at once,
// unless it would leave another limit.
func (l *ledger) addFurtherName(c fileChange, home dfs.InodeID, all []fileChange, charge schema.Sums) dfs.InodeID {
	entered := l.t.quotasEntered(home, c.dir)
	for _, other := range all {
		if other.names < 0 { // a name that moves within a quota's tree brings nothing new
			entered = slices.DeleteFunc(entered, func(dir dfs.InodeID) bool { return l.t.isWithin(other.dir, dir) })
		}
	}
	if len(entered) > 0 && len(l.t.quotasEntered(c.dir, home)) == 0 {
		l.t.addFurtherNames(c.file, home, 1)
		return c.dir
	}
	for _, dir := range entered {
		l.linked = append(l.linked, growth{dir, charge})
	}
	l.t.addFurtherNames(c.file, c.dir, 1)
	return home
}

func (l *ledger) setHome(id dfs.InodeID, n *namespace.Inode, home dfs.InodeID) {
	if n.Home != home {
		moved := *n
		moved.Home = home
		l.t.SetInode(id, moved)
	}
}

// furtherNames returns how many names a file has in a directory, apart from the one in its home.
func (r *reader) furtherNames(file, dir dfs.InodeID) int64 {
	return schema.Record[*dfsv1.FurtherNames](r.load, schema.AppendFurtherKey(nil, file, dir)).GetCount()
}

func (t *txn) addFurtherNames(file, dir dfs.InodeID, n int64) {
	if n += t.furtherNames(file, dir); n > 0 {
		t.dirty.set(schema.AppendFurtherKey(nil, file, dir), &dfsv1.FurtherNames{Count: n})
	} else {
		t.dirty.set(schema.AppendFurtherKey(nil, file, dir), nil)
	}
}

// takeFurtherName removes the first of a file's further names, and returns its directory, or 0 if
// there is none. The command must not have added any, because a scan would not see them.
func (l *ledger) takeFurtherName(file dfs.InodeID) (dir dfs.InodeID) {
	_ = l.t.scanIDs(schema.AppendID(nil, schema.KindFurther, uint64(file)), 0, func(id uint64, _ any) bool {
		if l.t.furtherNames(file, dfs.InodeID(id)) > 0 {
			dir = dfs.InodeID(id)
		}
		return dir == 0
	})
	if dir != 0 {
		l.t.addFurtherNames(file, dir, -1)
	}
	return dir
}

// add adds to the sums of a directory and its ancestors. Consecutive calls for one directory are
// stored together by flush. limited says whether a quota may refuse the addition.
func (l *ledger) add(dir dfs.InodeID, delta schema.Sums, limited bool) {
	if dir == 0 || delta == (schema.Sums{}) {
		return
	}
	if dir != l.pendingIn || isHuge(max(l.pending.Length, -l.pending.Length)) {
		l.flush()
	}
	if limited {
		l.pendingIn, l.pending = dir, l.pending.Plus(delta)
	} else {
		l.propagate(dir, delta, 0, false)
	}
}

// isHuge reports whether a sum of lengths is near an overflow. One addition cannot take a smaller
// sum past that.
func isHuge(length int64) bool { return length < 0 || length >= dfs.MaxFileLength }

func (l *ledger) flush() {
	if l.pending != (schema.Sums{}) {
		l.propagate(l.pendingIn, l.pending, 0, true)
	}
	l.pendingIn, l.pending = 0, schema.Sums{}
}

// propagate stores an addition in a directory and its ancestors. If it is a directory, height is
// its number of levels.
func (l *ledger) propagate(dir dfs.InodeID, delta schema.Sums, height uint32, limited bool) {
	for at, s := range l.t.chain(dir) {
		s.Sums = s.Plus(delta)
		s.Huge = l.t.rules.marksHuge && s.Files > 0 && (s.Huge || isHuge(s.Length))
		if height > 0 {
			s.Height = max(s.Height, height)
			height++
		} else if s.Directories == 0 {
			s.Height = 0
		}
		l.t.setSums(at, s)
		if s.Limits == nil || !limited {
			continue
		}
		i := slices.IndexFunc(l.growth, func(g growth) bool { return g.dir == at })
		if i < 0 {
			i, l.growth = len(l.growth), append(l.growth, growth{dir: at})
		}
		l.growth[i].Sums = l.growth[i].Plus(delta)
	}
}

// detach takes a directory out of its ancestors' sums.
func (l *ledger) detach(dir dfs.InodeID) {
	s := l.t.sums(dir)
	l.propagate(s.Parent, s.Charge().Negated(), 0, true)
	s.Parent, s.Link = 0, dfsv1.DirectorySums_ADDED
	l.t.setSums(dir, s)
}

// attach adds a directory to the sums of its new ancestors. It returns ErrTooBig if the command may
// be refused and would make the tree too deep.
func (l *ledger) attach(d dirName) error {
	s := l.t.sums(d.dir)
	height := s.Height + 1
	depth := height - 1
	for range l.t.chain(d.parent) {
		depth++
	}
	s.Parent, s.Link = d.parent, dfsv1.DirectorySums_ADDED
	switch {
	case depth > maxMovedDepth && l.rules.limitsNames:
		return dfserr.Errorf(dfserr.ErrTooBig, "%q would make the tree %d levels deep, the limit is %d", d.name, depth, maxMovedDepth)
	case depth > maxSummedDepth:
		s.Link, height = dfsv1.DirectorySums_TOO_DEEP, 0
	}
	l.t.setSums(d.dir, s)
	l.t.dirty.set(schema.AppendDirNameKey(nil, d.dir), &dfsv1.DirectoryName{Name: []byte(d.name)})
	l.propagate(d.parent, s.Charge(), height, true)
	if s.Huge { // its sum may look small
		for at, above := range l.t.chain(d.parent) {
			above.Huge = true
			l.t.setSums(at, above)
		}
	}
	return nil
}

// forget deletes the records of an inode that no longer exists.
func (l *ledger) forget(id dfs.InodeID) {
	if !l.inode(id, l.t.stored).IsDir() {
		return
	}
	s := l.t.sums(id)
	if s.Limits != nil {
		l.t.dirty.set(schema.AppendQuotaKey(nil, id), nil)
	}
	if s.Policy != nil {
		l.t.dirty.set(schema.AppendPolicyKey(nil, id), nil)
	}
	if l.t.rules.expiry && l.t.expiryRule(id) != nil {
		l.t.dirty.set(schema.AppendExpiryKey(nil, id), nil)
	}
	l.t.dirty.set(schema.AppendSumsKey(nil, id), nil)
}

// beginCount runs when the level reaches levelQuotas. A new file system needs no first count.
func (t *txn) beginCount() error {
	totals, err := t.Totals()
	if err == nil && totals.Inodes == 1 {
		t.dirty.set(schema.KeyCount, &dfsv1.CountRecord{Complete: true})
	}
	return err
}

// countNames adds the next directory entries to the sums. Result.More says that some are left.
func (o op) countNames() (*dfsv1.Result, error) {
	t := o.t
	if !t.rules.sums {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "count names: the apply level is below %d", levelQuotas)
	}
	progress := t.count()
	if progress.GetComplete() {
		return &dfsv1.Result{}, nil
	}
	prefix, next := []byte{schema.KindDentry, '/'}, &dfsv1.CountRecord{Complete: true}
	var after []byte
	if progress != nil {
		after = progress.GetAfter()[schema.PrefixLen:]
	}
	l := t.beginLedger(quotaRules{})
	err := t.scan(prefix, after, func(suffix []byte, value any) bool {
		l.countName(dfs.InodeID(binary.BigEndian.Uint64(suffix)), suffix[8:], value.(namespace.Dentry))
		if len(t.dirty.list) >= maxCountKeys || t.dirty.bytes >= maxCountBytes {
			next = &dfsv1.CountRecord{After: slices.Concat(prefix, suffix)}
		}
		return next.GetComplete()
	})
	l.flush()
	t.dirty.set(schema.KeyCount, next)
	return &dfsv1.Result{More: !next.GetComplete()}, err
}

// countName adds an existing directory entry to the sums.
func (l *ledger) countName(parent dfs.InodeID, name []byte, d namespace.Dentry) {
	if d.Type == namespace.TypeDir {
		l.flush()
		_ = l.attach(dirName{d.Inode, parent, string(name)}) // the count's rules refuse nothing
		return
	}
	l.add(parent, schema.Sums{Names: 1}, true)
	if n := l.inode(d.Inode, l.t.load); n.Home != 0 {
		l.t.addFurtherNames(d.Inode, parent, 1)
	} else {
		l.add(parent, schema.ChargeOf(n), true)
		l.setHome(d.Inode, n, parent)
	}
}
