package historycheck

import (
	"cmp"
	"os"
	"slices"
)

// Exception names a case that docs/guide/consistency.md admits. Each needs a call without a lock.
type Exception string

// The exceptions.
const (
	// Gap is a read that returns zeros for another mount's bytes, while its own mount extends the
	// file beyond them.
	Gap Exception = "gap"
	// Stalled is a read that has taken the last page before a write, and the length after it.
	// Faults of the mount can look the same, so the caller must check that it is rare.
	Stalled Exception = "stalled"
	// OldEnd is a call that finds zeros beyond the end, while its mount writes to a file that
	// another has truncated.
	OldEnd Exception = "old end"
	// SplitWrite is a write of which a truncation has removed only the first pages.
	SplitWrite Exception = "split write"
	// Interrupted is a write that has to be repeated after another mount's truncation.
	Interrupted Exception = "interrupted"
	// TwoRenames is a rename that does nothing, because another mount has moved the file to the
	// target between the kernel's lookups of the two names.
	TwoRenames Exception = "two renames"
)

// unlocked reports whether a matching change without a lock has begun before the end of a call.
func (f *file) unlocked(before *Call, match func(*Call) bool) bool {
	return slices.ContainsFunc(f.changes[1:], func(c *Call) bool { return !c.Locked && c.Begin <= before.End && match(c) })
}

// unseenBy reports whether a call is a truncation that does not wait for a mount's writes.
func (c *Call) unseenBy(mount int) bool { return c.Kind == Truncate && (c.Mount != mount || c.Opens) }

func pageOf(offset int64) int64 { return offset / int64(os.Getpagesize()) }

func (f *file) excuseInterruption(write *Call) Exception {
	if write.Kind == Write && !write.Direct && f.unlocked(write, func(t *Call) bool {
		return t.Kind == Truncate && t.Mount != write.Mount && write.makes(t.Length) && pageOf(write.Offset) <= pageOf(t.Length)
	}) {
		return Interrupted
	}
	return ""
}

// excuseZeros judges a read that has wrongly found zeros in the record at an offset.
func (f *file) excuseZeros(read *Call, offset int64) Exception {
	foreign := slices.ContainsFunc(f.valuesAt(offset), func(v *value) bool {
		return v.data != nil && v.by.Mount != read.Mount && v.by != f.changes[1] && v.by.Begin <= read.End && v.replacedAt >= read.Begin
	})
	if foreign && !read.Direct && f.unlocked(read, func(c *Call) bool { return c.Mount == read.Mount && c.skips(offset) && c.Overlaps(read) }) {
		return Gap
	}
	if f.unlocked(read, func(w *Call) bool {
		return w.Kind == Write && !w.Direct && w.Offset <= offset && pageOf(offset) < pageOf(w.Offset+w.Length-1) &&
			f.unlocked(read, func(t *Call) bool { return t.unseenBy(w.Mount) && t.removes(offset) && t.Overlaps(w) })
	}) {
		return SplitWrite
	}
	return cmp.Or(f.excuseOldEnd(read, offset), f.excuseStall(read, offset))
}

// excuseStall judges the same read if the record was added while it ran.
func (f *file) excuseStall(read *Call, offset int64) Exception {
	inLastPage := f.mayLack(read, offset+Record-1) && f.mayHave(read, pageOf(offset)*int64(os.Getpagesize()))
	if !read.Direct && inLastPage && slices.ContainsFunc(f.valuesAt(offset), func(v *value) bool { return v.data != nil && v.by.Overlaps(read) }) {
		return Stalled
	}
	return ""
}

// excuseOldEnd judges a call that has wrongly found the byte at an offset to exist.
func (f *file) excuseOldEnd(c *Call, offset int64) Exception {
	cached := c.Kind == Seek || c.Kind == Read && !c.Direct
	if cached && f.unlocked(c, func(w *Call) bool {
		return w.Mount == c.Mount && w.Overlaps(c) && f.unlocked(c, func(t *Call) bool {
			return t.unseenBy(c.Mount) && t.removes(offset) && (w.Kind == Append || t.Overlaps(w))
		})
	}) {
		return OldEnd
	}
	return ""
}
