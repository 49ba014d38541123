package statefile

import (
	"iter"
	"maps"

	"dfs/internal/dfs"
)

// Map is a table with an index by inode. A nil Map ignores changes. Unlike a Table, it is not safe
// for concurrent use.
type Map struct {
	table   *Table
	records map[dfs.InodeID]Record
}

// NewMap returns the Map of a table, with the records that it has.
func NewMap(table *Table) *Map {
	m := &Map{table: table, records: map[dfs.InodeID]Record{}}
	for _, r := range table.Records() {
		m.records[dfs.InodeID(r.Key())] = r
	}
	return m
}

// All returns the records. The caller may change the Map meanwhile.
func (m *Map) All() iter.Seq2[dfs.InodeID, Record] { return maps.All(m.records) }

// Len returns the number of records.
func (m *Map) Len() int { return len(m.records) }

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
