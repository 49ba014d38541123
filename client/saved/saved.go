// Package saved defines the values that the client's packages share in a mount's state file
// (docs/format/mount-state.md). Each of them keeps its own records current, and continues from
// those of an earlier process. The package is implementation and may change.
//
// It has no mutexes or goroutines: the owner of a Map guards it.
package saved

import (
	"errors"
	"iter"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
)

// The values of the record in statefile.Counters.
const (
	LatestSlot    = iota // the number of the latest snapshot slot, or 0
	AtRisk               // NamesAtRisk and ClosesAtRisk
	LostFileCount        // how many files have ever been lost after their close
)

// The bits of AtRisk: what has been acknowledged, is not committed, and has no handle that could
// report its loss.
const (
	NamesAtRisk  = 1 << iota // changes of names and attributes
	ClosesAtRisk             // the content of asynchronously closed files
)

// sentinels has the errors that keep their identity in the file, in the order of their codes from 2
// on. The format fixes that order.
var sentinels = []error{dfserr.ErrSpaceQuota, dfserr.ErrNameQuota, dfserr.ErrNoSpace, dfserr.ErrLocksLost, dfserr.ErrStaleInode, dfserr.ErrNotPermitted}

// Code returns the number that stands for an error: 0 for nil, and 1 for any other error that has
// no number of its own.
func Code(err error) uint64 {
	if err == nil {
		return 0
	}
	return uint64(2 + slices.IndexFunc(sentinels, func(s error) bool { return errors.Is(err, s) }))
}

// Error undoes Code for an error about an inode.
func Error(code uint64, inode dfs.InodeID) error {
	if code == 0 {
		return nil
	}
	sentinel := dfserr.ErrBehindLost
	if code-2 < uint64(len(sentinels)) {
		sentinel = sentinels[code-2]
	}
	return dfserr.Errorf(sentinel, "inode %d, before the client restarted", inode)
}

// Map is a table with an index by inode. A nil Map ignores changes.
type Map struct {
	table   *statefile.Table
	records map[dfs.InodeID]statefile.Record
}

// NewMap returns the Map of a table, with the records that it has.
func NewMap(table *statefile.Table) *Map {
	m := &Map{table: table, records: map[dfs.InodeID]statefile.Record{}}
	for _, r := range table.Records() {
		m.records[dfs.InodeID(r.Key())] = r
	}
	return m
}

// All returns the records. The caller may change the Map meanwhile.
func (m *Map) All() iter.Seq2[dfs.InodeID, statefile.Record] { return maps.All(m.records) }

// Put adds an inode's record, or changes its values in their order.
func (m *Map) Put(inode dfs.InodeID, values ...uint64) {
	if m == nil {
		return
	}
	r, ok := m.records[inode]
	if !ok {
		m.records[inode] = m.table.Add(uint64(inode), values...)
	}
	for i, v := range values {
		r.Set(i, v)
	}
}

// Delete removes an inode's record, if it has one.
func (m *Map) Delete(inode dfs.InodeID) {
	if m != nil {
		m.table.Remove(m.records[inode])
		delete(m.records, inode)
	}
}
