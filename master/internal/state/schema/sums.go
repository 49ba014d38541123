package schema

import (
	"math"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Sums describe what is below a directory.
type Sums struct {
	Names       int64
	Directories int64
	Files       int64 // inodes other than directories whose home is in the tree
	Length      int64 // of the regular ones among them, in bytes
	Space       int64 // the same, each times its replication
	TooDeep     int64 // subtrees that are left out
}

// Plus returns the sum of both.
func (s Sums) Plus(d Sums) Sums {
	return Sums{
		s.Names + d.Names, s.Directories + d.Directories, s.Files + d.Files,
		s.Length + d.Length, s.Space + d.Space, s.TooDeep + d.TooDeep,
	}
}

// Negated returns the sums that cancel these.
func (s Sums) Negated() Sums {
	return Sums{-s.Names, -s.Directories, -s.Files, -s.Length, -s.Space, -s.TooDeep}
}

// Overflowed reports whether Length or Space has visibly wrapped around. Both are right again once
// the tree has shrunk.
func (s Sums) Overflowed() bool { return s.Length < 0 || s.Space < s.Length }

// ShownSpace returns Space for a reply. After an overflow, that is the largest value.
func (s Sums) ShownSpace() int64 {
	if s.Overflowed() {
		return math.MaxInt64
	}
	return s.Space
}

// ChargeOf returns what a file adds to the sums of its home, apart from its name.
func ChargeOf(n *namespace.Inode) Sums {
	if !n.IsRegular() {
		return Sums{Files: 1}
	}
	return Sums{Files: 1, Length: n.Length, Space: n.Length * Copies(n)}
}

// Copies returns how many times a regular file's length counts as space.
func Copies(n *namespace.Inode) int64 { return int64(max(1, n.Replication)) }

// DirSums is the value under q/<directory>; see dfsv1.DirectorySums. A directory without that key
// has the zero value.
type DirSums struct {
	Sums
	Parent dfs.InodeID
	Link   dfsv1.DirectorySums_Link
	Height uint32
	Limits *dfsv1.QuotaLimits   // shared; nil if it has none
	Policy *dfsv1.StoragePolicy // likewise
	Huge   bool                 // Length may have wrapped around
}

// AddedTo returns the directory whose sums include these, or 0.
func (s *DirSums) AddedTo() dfs.InodeID {
	if s.Link != dfsv1.DirectorySums_ADDED {
		return 0
	}
	return s.Parent
}

// Charge returns what the directory adds to the sums of its parent, with its name.
func (s *DirSums) Charge() Sums {
	if s.Link == dfsv1.DirectorySums_TOO_DEEP {
		return Sums{Names: 1, Directories: 1, TooDeep: 1}
	}
	return s.Plus(Sums{Names: 1, Directories: 1})
}

func (s *DirSums) proto() *dfsv1.DirectorySums {
	return &dfsv1.DirectorySums{
		Parent: uint64(s.Parent), Link: s.Link, Height: s.Height, Limits: s.Limits, Policy: s.Policy, Huge: s.Huge,
		Names: s.Names, Directories: s.Directories, Files: s.Files, Length: s.Length, Space: s.Space, TooDeep: s.TooDeep,
	}
}

func dirSumsOf(m *dfsv1.DirectorySums) DirSums {
	return DirSums{
		Sums:   Sums{m.GetNames(), m.GetDirectories(), m.GetFiles(), m.GetLength(), m.GetSpace(), m.GetTooDeep()},
		Parent: dfs.InodeID(m.GetParent()), Link: m.GetLink(), Height: m.GetHeight(), Limits: m.GetLimits(), Policy: m.GetPolicy(), Huge: m.GetHuge(),
	}
}

// NamesLeft returns how many names a directory may still gain. The result is negative if it is over
// its limit.
func (s *DirSums) NamesLeft() int64 {
	if s.Limits == nil || s.Limits.Names == nil {
		return math.MaxInt64
	}
	return s.Limits.GetNames() - s.Names - 1
}

// SpaceLeft is NamesLeft for bytes of space.
func (s *DirSums) SpaceLeft() int64 {
	if s.Limits == nil || s.Limits.Space == nil {
		return math.MaxInt64
	}
	return s.Limits.GetSpace() - max(s.Space, s.Length) // Space overflows for the longest sparse files
}

// LimitsSpace reports whether the directory has a space quota.
func (s *DirSums) LimitsSpace() bool { return s.Limits != nil && s.Limits.Space != nil }

// Quota returns the directory's limits and usage, or nil if it has no limits. counted says whether
// the first count is complete.
func (s *DirSums) Quota(counted bool) *dfsv1.Quota {
	if s.Limits == nil {
		return nil
	}
	return &dfsv1.Quota{Limits: s.Limits, Names: s.Names + 1, Space: s.ShownSpace(), Counting: !counted}
}
