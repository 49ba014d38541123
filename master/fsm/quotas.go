package fsm

import (
	"cmp"
	"errors"
	"iter"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/trash"
	"dfs/internal/wording"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Quotas limit the sums of directories (docs/design/quotas.md). They never refuse a removal, or a
// change that a client has already acknowledged to a program.

// quotaRules say which effects of a command a quota may refuse.
type quotaRules struct {
	limitsNames bool // new and moved names, with the files and trees that they bring
	limitsSizes bool // changes of a file's length or replication
}

func (t *txn) quotaRulesOf(cmd *dfsv1.Command) quotaRules {
	switch c := cmd.GetOp().(type) {
	case *dfsv1.Command_Create, *dfsv1.Command_Rename, *dfsv1.Command_Link, *dfsv1.Command_Batch, *dfsv1.Command_SetAttr, *dfsv1.Command_Adopt:
		return quotaRules{true, true}
	case *dfsv1.Command_CommitLength: // it may carry a rename
		return quotaRules{limitsNames: true}
	case *dfsv1.Command_Truncate: // it also records what has been written to an open tail
		grows := c.Truncate.GetLength() > cmd.GetTailLength()
		return quotaRules{grows, grows}
	case *dfsv1.Command_WriteInline:
		fresh := !t.awaitsWriteBack(cmd, dfs.InodeID(c.WriteInline.GetInode()))
		return quotaRules{fresh, fresh}
	}
	return quotaRules{}
}

// awaitsWriteBack reports whether the command's session has recently created a file by write-back,
// and may have acknowledged its first bytes by itself.
func (t *txn) awaitsWriteBack(cmd *dfsv1.Command, id dfs.InodeID) bool {
	v, _ := t.stored(schema.AppendInodeKey(nil, id))
	if n, _ := v.(*namespace.Inode); n == nil || !n.Awaits {
		return false
	}
	s, _ := t.Session(dfs.SessionID(cmd.GetHeader().GetSession()))
	return Reserves(s, id)
}

// dispatchAndAccount runs a command, updates the sums and checks the quotas.
func (t *txn) dispatchAndAccount(cmd *dfsv1.Command) (*dfsv1.Result, error) {
	if t.rules.snapshots {
		t.snapshots = t.snapshotTotals()
	}
	res, err := t.dispatch(cmd)
	if err != nil || !t.rules.sums || len(t.held) > 0 || cmd.GetCountNames() != nil {
		return res, err
	}
	if err := t.checkChanges(cmd); err != nil {
		return nil, err
	}
	t.recordMoves()
	l := t.beginLedger(t.quotaRulesOf(cmd))
	if err := l.account(); err != nil || !t.count().GetComplete() {
		return res, err
	}
	within := string(cmd.GetHeader().GetCaller().GetWithin())
	for _, g := range l.growth {
		s := t.sums(g.dir)
		if l.rules.limitsNames {
			if err := t.checkGrowth(within, g, &s); err != nil && !l.fitsAsTrash(cmd, within, &s) {
				return nil, err
			}
		}
		res.NearQuota = res.NearQuota || cmd.GetChangeNames() != nil && (g.Names > 0 || g.Space > 0) && nearLimit(&s)
	}
	for _, g := range l.linked {
		if s, more := t.sums(g.dir), max(g.Space, g.Length); more > max(0, s.SpaceLeft()) {
			return nil, t.spaceExceeded(within, g.dir, &s, more)
		}
	}
	if len(t.newChunks) == 0 {
		return res, nil
	}
	err = t.checkNewChunk(cmd, within, res)
	if errors.Is(err, dfserr.ErrQuota) && cmd.GetCreate().GetWantChunk() {
		// The file is still created, and the client gets the error when it asks for the chunk.
		t.discard()
		cmd = proto.CloneOf(cmd)
		cmd.GetCreate().WantChunk = false
		return t.dispatchAndAccount(cmd)
	}
	return res, err
}

// fitsAsTrash reports whether a command has only created directories in a trash, and may therefore
// exceed the limit on names in s. A removal needs them, and is the step that frees names.
func (l *ledger) fitsAsTrash(cmd *dfsv1.Command, within string, s *schema.DirSums) bool {
	if !l.t.rules.trashNames || cmd.GetCreate() == nil || len(l.changes) > 0 || -s.NamesLeft() > max(trashNames, s.Limits.GetNames()) {
		return false
	}
	return !slices.ContainsFunc(l.added, func(d dirName) bool {
		path, _ := l.t.pathOf(d.dir)
		ofKey := within != "" && strings.HasPrefix(string(path)+"/", within+"/"+trash.Dir+"/") // where a gateway puts it
		return !trash.Contains(string(path)) && !ofKey
	})
}

func nearLimit(s *schema.DirSums) bool {
	return s.NamesLeft() < delegationNames || s.SpaceLeft() < delegationSpace
}

// nearQuota reports whether a directory is too close to a limit to be delegated. parent is its
// parent, which the sums of a new directory do not name yet.
func (r *reader) nearQuota(dir, parent dfs.InodeID) bool {
	if r.sums(dir).Parent == 0 {
		dir = parent
	}
	for _, s := range r.chain(dir) {
		if nearLimit(&s) {
			return r.count().GetComplete()
		}
	}
	return false
}

// checkGrowth returns an ErrQuota if a sum has grown, and is now beyond its limit.
func (r *reader) checkGrowth(within string, g growth, s *schema.DirSums) error {
	switch {
	case g.Names > 0 && s.NamesLeft() < 0:
		path, visible := r.quotaPath(within, g.dir)
		if !visible {
			return dfserr.Errorf(dfserr.ErrNameQuota, "The NameSpace quota (directories and files) of a directory outside %s is exceeded", path)
		}
		return dfserr.Errorf(dfserr.ErrNameQuota, "The NameSpace quota (directories and files) of directory %s is exceeded: quota=%d file count=%d",
			path, s.Limits.GetNames(), s.Names+1)
	case (g.Space > 0 || g.Length > 0 && s.Space < s.Length) && s.SpaceLeft() < 0:
		return r.spaceExceeded(within, g.dir, s, 0)
	}
	return nil
}

// spaceExceeded returns the error for a directory that has no space for more bytes.
func (r *reader) spaceExceeded(within string, dir dfs.InodeID, s *schema.DirSums, more int64) error {
	path, visible := r.quotaPath(within, dir)
	if !visible {
		return dfserr.Errorf(dfserr.ErrSpaceQuota, "The DiskSpace quota of a directory outside %s is exceeded", path)
	}
	return dfserr.Errorf(dfserr.ErrSpaceQuota, "%s", wording.SpaceQuotaExceeded(path, s.Limits.GetSpace(), max(s.Space, s.Length)+more))
}

// quotaPath returns a directory's path for a message. If the caller is confined to a directory that
// does not contain it, quotaPath returns that one and false.
func (r *reader) quotaPath(within string, dir dfs.InodeID) (path string, visible bool) {
	b, ok := r.pathOf(dir)
	if !ok {
		b = []byte("(removed)")
	}
	if visible = within == "" || strings.HasPrefix(string(b)+"/", within+"/"); !visible {
		b = []byte(within)
	}
	return strings.ToValidUTF8(string(b[:min(len(b), dfs.PathMax)]), "\uFFFD"), visible
}

// checkNewChunk returns ErrSpaceQuota if a create or an AddChunk has given a file a chunk whose
// first byte does not fit.
func (t *txn) checkNewChunk(cmd *dfsv1.Command, within string, res *dfsv1.Result) error {
	id, index := dfs.InodeID(res.GetAttr().GetInode()), cmd.GetAddChunk().GetIndex()
	if cmd.GetAddChunk() == nil && cmd.GetCreate() == nil || index == 0 && t.awaitsWriteBack(cmd, id) {
		return nil
	}
	n, err := namespace.Get(t, id)
	if err != nil {
		return err
	}
	// The first chunk also takes what an inline file is about to grow by.
	first := max(index<<n.ChunkSizeLog2, int64(len(res.GetChunks()[0].GetSeed())))
	return t.checkLength(within, &n, max(n.Length, first+1), false)
}

// checkLength returns ErrSpaceQuota if a file cannot have a length. Unless always is set, it
// accepts any length that the sums include already.
func (r *reader) checkLength(within string, n *namespace.Inode, length int64, always bool) error {
	return r.checkLengthWithin(r.spaceLimitsOf(n), within, n, length, always)
}

func (r *reader) checkLengthWithin(limits iter.Seq[spaceLimit], within string, n *namespace.Inode, length int64, always bool) error {
	for l := range limits {
		more := min(length-l.charged, math.MaxInt64/(2*dfs.MaxReplication)) * schema.Copies(n)
		if (more > 0 || always) && more > l.SpaceLeft() {
			return r.spaceExceeded(within, l.dir, &l.DirSums, more)
		}
	}
	return r.err
}

// spaceLimit is a directory whose limit on space applies to a file.
type spaceLimit struct {
	schema.DirSums
	dir     dfs.InodeID
	charged int64 // how much of the file's length the sums include
}

// spaceLimitsOf yields the limits on a file, also if it has no name or is in a removed tree.
func (r *reader) spaceLimitsOf(n *namespace.Inode) iter.Seq[spaceLimit] {
	return func(yield func(spaceLimit) bool) {
		charged := n.Length
		if n.Nlink == 0 {
			charged = 0
		}
		for dir, hops := n.Home, 0; dir != 0 && hops < 2*maxSummedDepth; hops++ {
			s := r.sums(dir)
			if s.LimitsSpace() && !yield(spaceLimit{s, dir, charged}) {
				return
			}
			if dir = s.AddedTo(); s.Link == dfsv1.DirectorySums_REMOVED {
				dir, charged = s.Parent, 0
			}
		}
	}
}

// quotasEntered returns the directories with a limit on space that contain the directory to, but
// not from. It follows the inodes, because the sums lack the directories of the running command.
func (r *reader) quotasEntered(from, to dfs.InodeID) (dirs []dfs.InodeID) {
	if from == to {
		return nil
	}
	for at := range r.ancestors(to) {
		if s := r.sums(at); s.LimitsSpace() && !r.isWithin(from, at) {
			dirs = append(dirs, at)
		}
	}
	return dirs
}

// CheckReopen returns ErrSpaceQuota if a file with a closed tail is below a directory that is over
// its limit. Writers that obey no WriteLimit could otherwise fill the last chunk of every file.
func (v *View) CheckReopen(id dfs.InodeID, within string) error {
	n, err := v.inode(id)
	if err != nil || n == nil || n.TailOpen || !v.count().GetComplete() {
		return err
	}
	return v.checkLength(within, n, n.Length, true)
}

// quotaAbove returns the directory whose quotas go on limiting what is removed from dir: the
// nearest one with limits that is not removed itself, or a nearer one with a storage policy, which
// an unnamed file must not miss. If none has limits, it returns dir, which may get a quota later.
func (r *reader) quotaAbove(dir dfs.InodeID) dfs.InodeID {
	var nearest, withPolicy dfs.InodeID
	for at, s := range r.chain(dir) {
		if s.Link == dfsv1.DirectorySums_REMOVED {
			return s.Parent
		}
		if s.Policy != nil {
			withPolicy = cmp.Or(withPolicy, at)
		}
		if s.Limits != nil {
			nearest = cmp.Or(nearest, withPolicy, at)
		}
	}
	return cmp.Or(nearest, dir)
}

// CheckLimits returns ErrInvalid unless a SetQuotaRequest may have these limits.
func CheckLimits(l *dfsv1.QuotaLimits) error {
	switch {
	case l == nil:
	case l.Names != nil && l.GetNames() < 1 && l.GetNames() != -1:
		return dfserr.Errorf(dfserr.ErrInvalid, "a quota of %d names: it must be at least 1, because the directory itself counts", l.GetNames())
	case l.GetSpace() < -1:
		return dfserr.Errorf(dfserr.ErrInvalid, "a quota of %d bytes: it must not be negative", l.GetSpace())
	}
	return nil
}

// setQuota changes a directory's limits.
func (o op) setQuota(r *dfsv1.QuotaCommand) (*dfsv1.Result, error) {
	if !o.t.rules.sums {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "some masters do not support quotas: upgrade them, and then run 'dfs admin masters lead'")
	}
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.Get(o.t, id)
	if err == nil && !n.IsDir() {
		err = dfserr.Errorf(dfserr.ErrNotDir, "inode %d", id)
	}
	if err := cmp.Or(err, CheckLimits(r.GetLimits())); err != nil {
		return nil, err
	}
	s, limits := o.t.sums(id), &dfsv1.QuotaLimits{}
	proto.Merge(limits, s.Limits)
	proto.Merge(limits, r.GetLimits())
	if limits.GetNames() < 0 {
		limits.Names = nil
	}
	if limits.GetSpace() < 0 {
		limits.Space = nil
	}
	if s.Limits = limits; limits.Names == nil && limits.Space == nil {
		s.Limits = nil
		o.t.dirty.set(schema.AppendQuotaKey(nil, id), nil)
	} else {
		o.t.dirty.set(schema.AppendQuotaKey(nil, id), &dfsv1.QuotaMark{Path: r.GetPath()})
	}
	o.t.setSums(id, s)
	return &dfsv1.Result{}, nil
}

// ResolveDir is Resolve for a directory. It returns ErrNotDir for anything else.
func (v *View) ResolveDir(c permission.Caller, ref namespace.Ref) (dfs.InodeID, namespace.Inode, error) {
	id, n, err := v.Resolve(c, ref)
	if err == nil && !n.IsDir() {
		err = dfserr.Errorf(dfserr.ErrNotDir, "inode %d", id)
	}
	return id, n, err
}

// Quotas calls fn with the quotas of the directories above after, by inode number, until it returns
// false. It skips removed directories, and those that keep does not accept. keep sees no path.
func (v *View) Quotas(after dfs.InodeID, keep func(*dfsv1.Quota) bool, fn func(dfs.InodeID, *dfsv1.Quota) bool) error {
	counted := v.count().GetComplete()
	err := v.scanIDs(schema.KeyQuotas, uint64(after), func(id uint64, mark any) bool {
		s := v.sums(dfs.InodeID(id))
		q := s.Quota(counted)
		if !keep(q) {
			return true
		}
		var found bool
		if q.Path, found = v.pathOf(dfs.InodeID(id)); !found {
			if counted {
				return true
			}
			q.Path = mark.(*dfsv1.QuotaMark).GetPath()
		}
		return fn(dfs.InodeID(id), q)
	})
	return cmp.Or(err, v.err)
}

// QuotasAbove returns the quotas at and above a file or directory, the nearest first. One above the
// directory to which the caller is confined has the path of that directory, and shows what is left
// as its limits.
func (v *View) QuotasAbove(c permission.Caller, ref namespace.Ref) (quotas []*dfsv1.Quota, _ error) {
	dir, n, err := v.Resolve(c, ref)
	if err != nil {
		return nil, err
	}
	if !n.IsDir() {
		dir = n.Home
	}
	for at, s := range v.chain(dir) {
		q := s.Quota(v.count().GetComplete())
		if q == nil {
			continue
		}
		q.Path, _ = v.pathOf(at)
		if _, visible := v.quotaPath(c.Within, at); !visible {
			q = &dfsv1.Quota{Path: []byte(c.Within), Limits: &dfsv1.QuotaLimits{}, Counting: q.GetCounting()}
			if s.Limits.Names != nil {
				q.Limits.Names = new(max(s.NamesLeft(), 0))
			}
			if s.LimitsSpace() {
				q.Limits.Space = new(max(s.SpaceLeft(), 0))
			}
		}
		q.Replication = v.policyAt(dir).GetReplication()
		quotas = append(quotas, q)
	}
	return quotas, v.err
}

// CheckRetained returns ErrSpaceQuota if the snapshots that a user has taken below a limit on space
// at or above dir retain more than that limit. A snapshot's record lacks the replication of what it
// retains, so the default counts.
func (v *View) CheckRetained(c permission.Caller, dir dfs.InodeID) error {
	for at, s := range v.chain(dir) {
		if !s.LimitsSpace() {
			continue
		}
		retained := int64(0)
		if err := v.AllSnapshots(0, func(one Snapshot) bool {
			if one.GetCreator() == c.UID && !one.GetProtected() && one.GetEveryNs() == 0 && v.isWithin(one.Dir(), at) {
				retained += one.GetRetainedBytes() * dfs.DefaultReplication
			}
			return true
		}); err != nil {
			return err
		}
		if retained <= s.Limits.GetSpace() {
			continue
		}
		path, visible := v.quotaPath(c.Within, at)
		if !visible {
			return dfserr.Errorf(dfserr.ErrSpaceQuota, "Your snapshots retain more than the quota of a directory outside %s: delete some first", path)
		}
		return dfserr.Errorf(dfserr.ErrSpaceQuota, "Your snapshots retain %s with all replicas, but the quota of %s is %s: delete some first",
			wording.Size(retained), path, wording.Size(s.Limits.GetSpace()))
	}
	return v.err
}

// TightestQuota returns, for each kind of limit, the one that leaves a file or directory the least.
// It returns nil if none applies. Of a directory above the one to which the caller is confined, it
// reveals only what is left.
func (v *View) TightestQuota(c permission.Caller, ref namespace.Ref) (*dfsv1.Quota, error) {
	dir, n, err := v.Resolve(c, ref)
	if err != nil || !v.count().GetComplete() {
		return nil, err
	}
	if !n.IsDir() {
		dir = n.Home
	}
	confined, err := namespace.LimitOf(v, c)
	if err != nil {
		return nil, err
	}
	q := &dfsv1.Quota{Limits: &dfsv1.QuotaLimits{}}
	names, space := int64(math.MaxInt64), int64(math.MaxInt64)
	for at, s := range v.chain(dir) {
		if s.NamesLeft() < names {
			if names, q.Limits.Names, q.Names = s.NamesLeft(), s.Limits.Names, s.Names+1; confined.Above(at) {
				q.Limits.Names, q.Names = new(max(names, 0)), 0
			}
		}
		if s.SpaceLeft() < space {
			if space, q.Limits.Space, q.Space = s.SpaceLeft(), s.Limits.Space, s.ShownSpace(); confined.Above(at) {
				q.Limits.Space, q.Space = new(max(space, 0)), 0
			}
		}
	}
	if q.Limits.Names == nil && q.Limits.Space == nil {
		return nil, v.err
	}
	q.Replication = v.policyAt(dir).GetReplication()
	return q, v.err
}
