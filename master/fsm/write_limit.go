package fsm

import (
	"iter"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// The leader tells writers up to which length they may write (docs/design/quotas.md). No command
// depends on this file.

// nearSpace is the free space of a quota at and below which its writers advance in steps.
const nearSpace = 1 << 30

// WriteLimit returns how far a writer may write a file, or nil if no quota limits its space.
// written returns the files that the writer has open.
func (v *View) WriteLimit(id dfs.InodeID, written func() []dfs.InodeID) (*dfsv1.WriteLimit, error) {
	n, err := v.inode(id)
	if n == nil || !v.count().GetComplete() {
		return nil, err
	}
	var w *dfsv1.WriteLimit
	for l := range v.limitsOfWriter(id, n, written) {
		if w == nil {
			w = &dfsv1.WriteLimit{Length: n.Length, Limit: dfs.MaxFileLength, Copies: schema.Copies(n)}
		}
		if w.GetDirectory() == 0 || l.SpaceLeft() < w.GetSpaceLeft() {
			w.Directory, w.SpaceLeft = uint64(l.dir), l.SpaceLeft()
		}
		fits := l.charged + min(max(0, l.SpaceLeft())/schema.Copies(n), dfs.MaxFileLength)
		w.Limit = min(w.GetLimit(), max(n.Length, fits))
		if l.SpaceLeft() <= nearSpace {
			w.Limit, w.Near = min(w.GetLimit(), n.Length+dfs.WriteStep), true
		}
	}
	return w, v.err
}

// CheckWanted returns ErrSpaceQuota if a file would have to grow for a writer, and cannot.
func (v *View) CheckWanted(id dfs.InodeID, wanted *dfsv1.WantedLength, within string, written func() []dfs.InodeID) error {
	n, err := v.inode(id)
	if n == nil || !v.count().GetComplete() {
		return err
	}
	length := max(wanted.GetEnd(), n.Length+min(max(0, wanted.GetAppended()), dfs.MaxFileLength))
	if length == n.Length {
		return nil
	}
	return v.checkLengthWithin(v.limitsOfWriter(id, n, written), within, n, length, false)
}

// limitsOfWriter is spaceLimitsOf for a file that is being written. Files without a name are in no
// sum, so the writer's other files without a name are added for such a file. Otherwise each of them
// could take all the free space.
func (v *View) limitsOfWriter(id dfs.InodeID, n *namespace.Inode, written func() []dfs.InodeID) iter.Seq[spaceLimit] {
	limits := slices.Collect(v.spaceLimitsOf(n))
	if n.Nlink > 0 || len(limits) == 0 {
		return slices.Values(limits)
	}
	for _, otherID := range written() {
		other, _ := v.inode(otherID)
		if other == nil || other.Nlink > 0 || otherID == id {
			continue
		}
		for shared := range v.spaceLimitsOf(other) {
			if i := slices.IndexFunc(limits, func(l spaceLimit) bool { return l.dir == shared.dir }); i >= 0 {
				limits[i].Sums = limits[i].Plus(schema.ChargeOf(other))
			}
		}
	}
	return slices.Values(limits)
}
