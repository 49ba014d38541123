package chunkserver

import (
	"cmp"
	"slices"

	"dfs/internal/dfs"
)

// epoch says that the mutations of version begin at first.
type epoch struct {
	version dfs.Version
	first   dfs.Seq
}

// logEnd summarizes a replica's log well enough to compare it with another.
type logEnd struct {
	exists bool
	last   dfs.Seq // seq of the last mutation; 0: none
	base   dfs.Seq // compaction has merged the mutations up to this one
	epochs []epoch // ascending by version and by first; some may hold no mutation
}

// versionAt returns the version of mutation s, and the first mutation of its epoch. s must be in
// the log.
func (l logEnd) versionAt(s dfs.Seq) (dfs.Version, dfs.Seq) {
	for i := len(l.epochs) - 1; i >= 0; i-- {
		if l.epochs[i].first <= s {
			return l.epochs[i].version, l.epochs[i].first
		}
	}
	return 0, 1
}

// lastVersion returns the version of the last mutation, 0 when there is none.
func (l logEnd) lastVersion() dfs.Version {
	if l.last == 0 {
		return 0
	}
	v, _ := l.versionAt(l.last)
	return v
}

// compareLogs orders logs by the version of their last mutation, then by its seq. Logs that compare
// equal are identical, because one primary orders all mutations of a version (PacificA §3; Raft
// §5.4.1 uses the same rule).
func compareLogs(a, b logEnd) int {
	return cmp.Or(cmp.Compare(a.lastVersion(), b.lastVersion()), cmp.Compare(a.last, b.last))
}

// commonPrefix returns the highest seq up to which both logs are identical. Two mutations with the
// same version and seq are equal, and so are all mutations before them.
func commonPrefix(a, b logEnd) dfs.Seq {
	s := min(a.last, b.last)
	for s > 0 {
		va, fa := a.versionAt(s)
		vb, fb := b.versionAt(s)
		switch {
		case va == vb:
			return s
		case va > vb:
			s = fa - 1
		default:
			s = fb - 1
		}
	}
	return 0
}

// adopted reports whether the log shows that its replica was prepared for version v.
func (l logEnd) adopted(v dfs.Version) bool {
	return slices.ContainsFunc(l.epochs, func(e epoch) bool { return e.version == v })
}

// outlived reports whether own has taken part in a version v that came after all mutations of
// other, and did not include it. If v was activated, what only other has must not win:
//
//  1. A primary appends a mutation, and is dropped before a secondary gets it.
//  2. The secondaries are activated. The master takes a snapshot, or fences the writer.
//  3. The former primary, or a copy of its log, joins. Adopting its mutation would change the
//     snapshot, or undo the fence.
func outlived(own, other logEnd, v dfs.Version) bool {
	return other.lastVersion() < v && own.adopted(v) && !other.adopted(v) && other.base <= commonPrefix(own, other)
}

// maxTailCopy is the most mutations that a replica gets one by one. The sender holds all their
// headers in memory, and a whole copy of so many short writes is smaller.
const maxTailCopy = 1 << 16

// copyPlan decides how target becomes a copy of source. target keeps its mutations up to keep. It
// needs a whole copy if it does not exist, if either log has been compacted past keep, or if it
// lacks very many mutations.
func copyPlan(source, target logEnd) (keep dfs.Seq, whole bool) {
	if !target.exists {
		return 0, true
	}
	keep = commonPrefix(source, target)
	return keep, keep < target.base || keep < source.base || source.last-keep > maxTailCopy
}
