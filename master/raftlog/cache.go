package raftlog

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"dfs/internal/dfserr"
)

// logCache keeps the newest entries in memory for followers, so that sending them waits neither for
// the disk nor for an append. A lone voter has nobody to send to and keeps none. Safe for
// concurrent use.
type logCache struct {
	*segmentLog
	singleServer atomic.Bool               // the newest configuration names one server
	snaps        *snapshotStore            // nil: there are no snapshots
	replaced     atomic.Bool               // the state has just been replaced by a snapshot from the leader, and Raft is about to drop the log
	watch        func(*latch) (end func()) // is called when an append begins that others may wait for; nil: there are none

	cacheMu   sync.RWMutex
	newest    []*raft.Log // without gaps. Guarded by cacheMu.
	bytes     int64       // of newest. Guarded by cacheMu.
	confIndex uint64      // of the newest configuration that was seen. Guarded by cacheMu.
}

// logCacheBytes bounds what is kept.
const logCacheBytes = 8 << 20

// cachedSize is what an entry takes.
func cachedSize(l *raft.Log) int64 { return int64(len(l.Data)+len(l.Extensions)) + 128 }

// configured notes the configuration as of index.
func (c *logCache) configured(index uint64, conf raft.Configuration) {
	c.cacheMu.Lock()
	defer c.cacheMu.Unlock()
	if index < c.confIndex {
		return
	}
	c.confIndex = index
	c.singleServer.Store(len(conf.Servers) == 1)
}

// GetLog reads one entry. Its slices must not be modified. Raft reads all that follow the newest
// snapshot when it starts, and so do configurations come by. A follower whose log begins behind its
// snapshot is asked for the term of the snapshot's own entry, by a leader that goes on from there:
// it gets an empty one. No leader sends that to anybody, for it looks for the entry before it
// first.
func (c *logCache) GetLog(index uint64, l *raft.Log) error {
	c.cacheMu.RLock()
	if n := len(c.newest); n > 0 && index >= c.newest[0].Index && index <= c.newest[n-1].Index {
		*l = *c.newest[index-c.newest[0].Index]
		c.cacheMu.RUnlock()
		return nil
	}
	c.cacheMu.RUnlock()
	err := c.segmentLog.GetLog(index, l)
	switch {
	case err == nil && l.Type == raft.LogConfiguration:
		c.configured(l.Index, raft.DecodeConfiguration(l.Data))
	case errors.Is(err, raft.ErrLogNotFound) && c.snaps != nil && index > 1:
		if rec, ok := c.snaps.newest(); ok && rec.index == index {
			*l = raft.Log{Index: index, Term: rec.term, Type: raft.LogNoop}
			return nil
		}
	}
	return err
}

// StoreLog appends one entry.
func (c *logCache) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries as segmentLog does, and keeps them, which must not be modified any
// more.
func (c *logCache) StoreLogs(logs []*raft.Log) error {
	c.replaced.Store(false)
	if !c.singleServer.Load() && c.watch != nil {
		defer c.watch(c.latch)()
	}
	if err := c.segmentLog.StoreLogs(logs); err != nil {
		return err
	}
	for _, l := range logs {
		if l.Type == raft.LogConfiguration {
			c.configured(l.Index, raft.DecodeConfiguration(l.Data))
		}
	}
	c.cacheMu.Lock()
	defer c.cacheMu.Unlock()
	if c.singleServer.Load() {
		c.newest, c.bytes = nil, 0
		return nil
	}
	for _, l := range logs {
		c.newest = append(c.newest, l)
		c.bytes += cachedSize(l)
	}
	drop := 0
	for ; c.bytes > logCacheBytes; drop++ {
		c.bytes -= cachedSize(c.newest[drop])
		c.newest[drop] = nil
	}
	c.newest = c.newest[drop:]
	return nil
}

// DeleteRange drops entries as segmentLog does, except when a snapshot from the leader has replaced
// the state. Raft then drops the whole log, and goes on as if it had the entries that follow the
// snapshot (github.com/hashicorp/raft/issues/697): it would vote by them, and take none in their
// place. So they stay. If they contradict the snapshot, the log goes, and the process has to start
// again.
func (c *logCache) DeleteRange(lo, hi uint64) error {
	last, _ := c.LastIndex()
	if hi >= last && c.replaced.Swap(false) {
		if rec, _ := c.snaps.newest(); last > rec.index {
			return c.keepAfterSnapshot(rec, lo, last)
		}
	}
	c.cacheMu.Lock()
	c.newest, c.bytes = nil, 0
	if hi >= last && lo <= c.confIndex { // the configuration goes: until the next one there may be followers
		c.confIndex = 0
		c.singleServer.Store(false)
	}
	c.cacheMu.Unlock()
	return c.segmentLog.DeleteRange(lo, hi)
}

// keepAfterSnapshot keeps a log that goes on after a snapshot from the leader. An error: the process has to
// start again.
func (c *logCache) keepAfterSnapshot(rec record, first, last uint64) error {
	if !c.follows(rec) {
		err := c.segmentLog.DeleteRange(first, last)
		return c.latch.fail(errors.Join(err, dfserr.Errorf(dfserr.ErrUnavailable, "raft log: entries up to %d contradict the leader's snapshot of index %d and were dropped: the master starts again without them", last, rec.index)))
	}
	c.cacheMu.RLock()
	conf := c.confIndex
	c.cacheMu.RUnlock()
	if conf > rec.index { // Raft has just gone back to the members that the snapshot names, and reads entries for others only when it starts
		return c.latch.fail(dfserr.Errorf(dfserr.ErrUnavailable, "raft log: entry %d changes the members after the leader's snapshot of index %d: the master starts again with them", conf, rec.index))
	}
	return nil
}

// follows reports whether the log goes on where a snapshot ends.
func (c *logCache) follows(rec record) bool {
	if first, _ := c.FirstIndex(); first == rec.index+1 {
		return true // after an earlier snapshot of the same index: what has one is committed, and the same everywhere
	}
	var l raft.Log
	return c.segmentLog.GetLog(rec.index, &l) == nil && l.Term == rec.term
}
