// Package rebuild builds a cluster's new state from a backup and from what the chunkservers hold
// (docs/design/metadata.md). It makes several passes over the backup's pairs, and does no I/O of
// its own. It runs once, before the master starts, so it needs no apply level. Package restore
// takes the inventory of the chunkservers, and stores the result.
package rebuild

import (
	"bytes"
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/flaw"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Found describes the replicas of a chunk that the inventory found on the chunkservers.
type Found struct {
	Replicas    []dfs.ServerID // not empty; replicas with all acknowledged writes come first
	Joining     []dfs.ServerID // subset of Replicas that may lack acknowledged writes
	Length      int64          // the chunk's length in bytes
	Written     bool           // the chunk has been written at least once
	WrittenAt   dfs.Version    // version of its last mutation
	TruncatedAt dfs.Version    // version of the last truncation that the master ordered; 0: none
	Stale       bool           // only stale replicas have the longest log
	Pinned      bool           // some replica keeps layers for snapshots
	// Stripe is set if the chunk continues as a stripe. Replicas then has a server for each of its
	// fragments, and Stale means that too few were found.
	Stripe *chunks.Stripe
}

// endsBefore reports whether the replicas prove that the chunk has not changed since an index.
func (f Found) endsBefore(index dfs.Index) bool {
	return f.Written && !f.Stale && dfs.Index(max(f.WrittenAt, f.TruncatedAt)) < index
}

// Server is a chunkserver that a backup records, or that has registered since the backup.
type Server struct {
	ID             dfs.ServerID
	Addr, Rack     string
	PersistedIndex dfs.Index // the index that it had persisted on all its disks, according to the backup
}

// Restoration turns a backup into the state with which the cluster continues.
type Restoration struct {
	Backup dfs.Index // the backup's index
	Index  dfs.Index // the new state's index
	// NextInode and NextChunk are the next ids to allocate. Like Index, they exceed every number
	// that can have been allocated since the backup.
	NextInode dfs.InodeID
	NextChunk dfs.ChunkID
	Now       time.Time
	// Find returns the replicas of a chunk that the backup knows, or false if none was found. Each
	// pass over the backup calls it with ascending ids.
	Find func(id dfs.ChunkID) (Found, bool, error)
	// Unknown lists the chunks that were created after the backup, in ascending order. Each becomes
	// a file in lost+found.
	Unknown []UnknownChunk
	Servers []Server
	// Racks and Classes describe all servers that have taken part in the inventory.
	Racks, Classes map[dfs.ServerID]string
	// Access says who keeps access. If it is nil, the backup does.
	Access *Access

	racks    int                    // the number of different racks; 0 until it is needed
	anyClass bool                   // followMove has given a chunk a class
	uid, gid uint32                 // the root directory's owner, which also owns lost+found
	uploads  map[dfs.InodeID]upload // by their inode numbers in the backup
	modified map[dfs.InodeID]bool   // the files whose chunks have mutations that are newer than the backup
	since    dfs.Index              // the date of new values: Index if the backup has snapshots, else 0

	protected protectedFiles
}

// UnknownChunk is a chunk that exists on chunkservers but not in the backup.
type UnknownChunk struct {
	ID dfs.ChunkID
	Found
}

const (
	// idsPerSecond, like dfs.IndexesPerSecond, exceeds any master's average allocation rate over
	// its life. A number derived from the current time at these rates is therefore unused, even by
	// a master that was restored from the same backup earlier.
	idsPerSecond = 1 << 17
	// idStep is added to the known ids if the clock is behind them.
	idStep = 1 << 36
)

// ChooseNumbers sets Index, NextInode and NextChunk far above any number that the cluster can have
// allocated by now. known is the highest index in the backup or seen by any server.
func (r *Restoration) ChooseNumbers(known dfs.Index, nextInode dfs.InodeID, nextChunk dfs.ChunkID, now time.Time) {
	r.Now = now
	beyond := func(clock, known, step uint64) uint64 {
		if clock > known {
			return clock
		}
		return known + step
	}
	r.Index = dfs.Index(beyond(uint64(dfs.ClockIndex(now)), uint64(known), dfs.RestoreStep))
	// An earlier restore may have pushed the index ahead of the clock. The ids are then ahead too,
	// so they derive from the index.
	ids := uint64(r.Index) / (dfs.IndexesPerSecond / idsPerSecond)
	r.NextInode = dfs.InodeID(beyond(ids, uint64(nextInode), idStep))
	r.NextChunk = dfs.ChunkID(beyond(ids, uint64(nextChunk), idStep))
}

// Pairs iterates over the keys and values of a state in ascending key order. It can be called
// repeatedly. The slices are valid only during the call to fn.
type Pairs func(fn func(key, value []byte) error) error

// BackupCounters returns a backup's next ids and its chunkservers. It passes the backup's apply
// level to checkLevel, and returns that function's error.
func BackupCounters(backup Pairs, checkLevel func(uint32) error) (nextInode dfs.InodeID, nextChunk dfs.ChunkID, servers []Server, err error) {
	err = backup(func(key, value []byte) error {
		if key[0] != schema.KindSetting {
			return nil
		}
		v, err := schema.Decode(key, value)
		switch v := v.(type) {
		case schema.Counters:
			nextInode, nextChunk = v.NextInode, v.Chunk.NextChunk
		case *dfsv1.ClusterRecord:
			return checkLevel(v.GetLevel())
		case *dfsv1.ServerRecord:
			id, err := schema.IDAt(key, len(schema.KeyServers))
			servers = append(servers, Server{dfs.ServerID(id), v.GetAddr(), v.GetRack(), dfs.Index(v.GetNoted())})
			return err
		}
		return err
	})
	if err == nil && (nextInode == 0 || nextChunk == 0) {
		err = dfserr.Errorf(dfserr.ErrCorrupt, "the backup has no counters")
	}
	return nextInode, nextChunk, servers, err
}

// BackupMasters returns the addresses of the masters that a backup knows.
func BackupMasters(backup Pairs) (addrs []string, err error) {
	err = backup(func(key, value []byte) error {
		if !bytes.HasPrefix(key, schema.KeyMasters) {
			return nil
		}
		v, err := schema.Decode(key, value)
		if m, ok := v.(*dfsv1.MasterRecord); ok && !m.GetRemoved() {
			addrs = append(addrs, m.GetAddr())
		}
		return err
	})
	return addrs, err
}

// BackupChunks calls fn with the records of those chunks and stripes of a backup that wants
// selects, in ascending order.
func BackupChunks(backup Pairs, wants func(dfs.ChunkID) bool, fn func(dfs.ChunkID, *chunks.Record) error) error {
	return backup(func(key, value []byte) error {
		if key[0] != schema.KindChunk {
			return nil
		}
		id, err := schema.IDAt(key, schema.PrefixLen)
		if err != nil || !wants(dfs.ChunkID(id)) {
			return err
		}
		v, err := schema.Decode(key, value)
		if err != nil {
			return err
		}
		return fn(dfs.ChunkID(id), v.(*chunks.Record))
	})
}

// truncatedFile is a file that was truncated after the backup.
type truncatedFile struct {
	last   int64 // index of the chunk in which the file ended then
	length int64 // the file's length
	chunks int64 // number of its chunks up to last
}

// restorer is one pass over a backup.
type restorer struct {
	*Restoration
	truncated map[dfs.InodeID]*truncatedFile
	kept      map[string]any // what snapshots need (snapshots.go)
	replaced  map[string]any // the result of Access.values, whose pairs are in extra
	extra     []pair         // new pairs to merge in, in key order
	moved     []pair         // pairs of uploads under their new inode numbers; merged in like extra
	emit      func(key, value []byte) error
	dropped   int64 // chunks removed by truncations
	shrunk    int64 // bytes removed by truncations
	stripes   stripeChanges
	reviewDue bool // see raiseLevel
}

type pair struct{ key, value []byte }

// State returns the pairs of the new state.
func (r *Restoration) State(backup Pairs, preserve Preserve) (Pairs, error) {
	truncated, snapshots, err := r.survey(backup)
	if err != nil {
		return nil, err
	}
	if r.uploads, err = r.findUploads(backup); err != nil {
		return nil, err
	}
	if r.protected, err = findProtected(backup, snapshots); err != nil {
		return nil, err
	}
	kept, err := r.preserve(backup, preserve, snapshots, truncated)
	if err != nil {
		return nil, err
	}
	extra, foundErr := r.found()
	old, err := newPairs(kept)
	replaced := r.Access.values()
	access, accessErr := accessPairs(replaced)
	if err := cmp.Or(foundErr, err, accessErr); err != nil {
		return nil, err
	}
	extra = slices.Concat(extra, old, access)
	sortPairs(extra)
	return func(emit func(key, value []byte) error) error {
		for _, c := range truncated {
			c.chunks = 0
		}
		pass := &restorer{Restoration: r, truncated: truncated, kept: kept, replaced: replaced, extra: extra, emit: emit, stripes: r.newStripeChanges()}
		if err := backup(pass.pair); err != nil {
			return err
		}
		return pass.flush(nil)
	}, nil
}

// survey finds the root directory's owner, the records of snapshots, and the files that were
// written or truncated after the backup. A truncated file ended in its first truncated chunk, and
// the truncation deleted all later chunks.
func (r *Restoration) survey(backup Pairs) (map[dfs.InodeID]*truncatedFile, excerpt, error) {
	var snapshots excerpt
	truncated := map[dfs.InodeID]*truncatedFile{}
	r.modified = map[dfs.InodeID]bool{}
	root := schema.AppendInodeKey(nil, dfs.RootInode)
	err := backup(func(key, value []byte) error {
		if describesSnapshots(key) {
			snapshots.add(key, value)
		}
		if bytes.Equal(key, root) {
			v, err := schema.Decode(key, value)
			if n, ok := v.(*namespace.Inode); ok {
				r.uid, r.gid = n.UID, n.GID
			}
			return err
		}
		if key[0] != schema.KindChunk {
			return nil
		}
		id, err := schema.IDAt(key, schema.PrefixLen)
		if err != nil {
			return err
		}
		found, ok, err := r.Find(dfs.ChunkID(id))
		if err != nil || !ok || dfs.Index(max(found.WrittenAt, found.TruncatedAt)) <= r.Backup {
			return err
		}
		v, err := schema.Decode(key, value)
		if err != nil {
			return err
		}
		rec := v.(*chunks.Record)
		if rec.Inode == 0 {
			return nil
		}
		r.modified[rec.Inode] = true
		if c := truncated[rec.Inode]; dfs.Index(found.TruncatedAt) > r.Backup && (c == nil || rec.Index < c.last) {
			truncated[rec.Inode] = &truncatedFile{last: rec.Index, length: rec.Index<<rec.ChunkSizeLog2 + found.Length}
		}
		return nil
	})
	return truncated, snapshots, err
}

// timeInNames is the layout of a time in the names of lost+found and of its files.
const timeInNames = "20060102T150405Z"

// foundName names the lost+found directory.
func (r *Restoration) foundName() string {
	return "lost+found-" + r.Now.UTC().Format(timeInNames)
}

// foundFiles returns the number of files in lost+found. Without any there is no such directory.
func (r *Restoration) foundFiles() int64 { return int64(len(r.uploads) + len(r.Unknown)) }

// found builds the pairs that the backup lacks: new chunkservers, and lost+found with an entry for
// each upload and a file for each unknown chunk.
func (r *Restoration) found() ([]pair, error) {
	var list []pair
	var err error
	add := func(key []byte, value any) {
		b, encodeErr := schema.EncodeSince(value, r.since)
		if err == nil {
			err = encodeErr
		}
		list = append(list, pair{key, b})
	}
	for _, s := range r.Servers {
		add(schema.AppendServerKey(nil, s.ID), &dfsv1.ServerRecord{Addr: s.Addr, Rack: s.Rack, FirstSeenNs: r.Now.UnixNano()})
	}
	if r.foundFiles() > 0 {
		now, dir := r.Now.UnixNano(), r.NextInode
		add(schema.AppendDentryKey(nil, dfs.RootInode, []byte(r.foundName())), namespace.Dentry{Inode: dir, Type: namespace.TypeDir})
		add(schema.AppendInodeKey(nil, dir), &namespace.Inode{
			Mode: namespace.TypeDir | 0o700, UID: r.uid, GID: r.gid, Nlink: 2, Atime: now, Mtime: now, Ctime: now,
			Btime: now, Parent: dfs.RootInode, Entries: r.foundFiles(), Version: r.Index,
		})
		for _, u := range r.uploads {
			add(schema.AppendDentryKey(nil, dir, []byte(u.name)), namespace.Dentry{Inode: u.inode, Type: namespace.TypeRegular})
		}
		for i, c := range r.Unknown {
			inode := dir + 1 + dfs.InodeID(len(r.uploads)+i)
			size := uint32(max(bits.Len64(uint64(dfs.DefaultChunkSize))-1, bits.Len64(uint64(max(1, c.Length)-1))))
			add(schema.AppendDentryKey(nil, dir, []byte(c.ID.String())), namespace.Dentry{Inode: inode, Type: namespace.TypeRegular})
			add(schema.AppendInodeKey(nil, inode), &namespace.Inode{
				Mode: namespace.TypeRegular | 0o600, UID: r.uid, GID: r.gid, Nlink: 1, Atime: now, Mtime: now,
				Ctime: now, Btime: now, ChunkSizeLog2: size, Replication: dfs.DefaultReplication,
				TailOpen: true, Chunks: 1, Version: r.Index,
			})
			add(schema.AppendFileKey(nil, inode, 0), schema.FileChunk(c.ID))
			rec := chunks.Record{Inode: inode, Replication: dfs.DefaultReplication, ChunkSizeLog2: size, Birth: r.Index}
			r.confirm(&rec, c.Found)
			add(schema.AppendChunkKey(nil, c.ID), &rec)
		}
	}
	return list, err
}

// confirm sets a chunk record's configuration to match the replicas or the stripe that was found.
func (r *Restoration) confirm(rec *chunks.Record, f Found) {
	r.followMove(rec, f.Replicas)
	if f.Stripe != nil {
		r.confirmStripe(rec, f)
		return
	}
	decoded := rec.Coded != nil
	rec.Replicas, rec.Coded = rec.Members(), nil
	// Keep the primary if possible: it knows which writes are not yet on stable storage.
	if len(rec.Replicas) > 0 && slices.Contains(f.Replicas, rec.Replicas[0]) && !slices.Contains(f.Joining, rec.Replicas[0]) {
		primary := rec.Replicas[0]
		others := slices.DeleteFunc(slices.Clone(f.Replicas), func(id dfs.ServerID) bool { return id == primary })
		f.Replicas = append([]dfs.ServerID{primary}, others...)
	}
	// Stale replicas do not replace missing ones: the chunk waits for those, or for an
	// administrator.
	for _, id := range rec.Replicas {
		if f.Stale && !slices.Contains(f.Replicas, id) && len(f.Replicas) < dfs.MaxReplication {
			f.Replicas = append(slices.Clip(f.Replicas), id)
			if slices.Contains(rec.Joining, id) {
				f.Joining = append(slices.Clip(f.Joining), id)
			}
		}
	}
	rec.Version, rec.Replicas, rec.Joining = dfs.Version(r.Index), f.Replicas, f.Joining
	// Only an activation makes replicas release the pins of snapshots that the backup lacks.
	rec.NeedsActivation = len(f.Joining) > 0 || rec.TruncateVersion != 0 || f.Pinned || decoded
	if f.Written {
		rec.Born, rec.Seed = true, nil
	}
	if dfs.Index(max(f.WrittenAt, f.TruncatedAt)) > r.Backup { // a revert or a truncation may have ended it
		rec.RequireNothing()
	}
}

// followMove gives a chunk the class of its servers if it has left those in the backup. A policy
// has probably moved it, and repair would otherwise move it back, to disks that may be full by now.
func (r *Restoration) followMove(rec *chunks.Record, servers []dfs.ServerID) {
	class, known, moved := rec.Class, false, false
	for _, id := range servers {
		own, present := r.Classes[id]
		if !present {
			continue
		}
		if known && own != class {
			return
		}
		class, known, moved = own, true, moved || !slices.Contains(rec.Members(), id)
	}
	if moved {
		rec.Class, r.anyClass = class, r.anyClass || class != ""
	}
}

// flush emits the queued pairs that sort before a key, or all of them if it is nil.
func (r *restorer) flush(before []byte) error {
	for len(r.extra)+len(r.moved) > 0 {
		queue := &r.extra
		if len(r.extra) == 0 || len(r.moved) > 0 && bytes.Compare(r.moved[0].key, r.extra[0].key) < 0 {
			queue = &r.moved
		}
		next := (*queue)[0]
		if bytes.Equal(next.key, before) {
			return dfserr.Errorf(dfserr.ErrCorrupt, "the backup has key %q, whose id has not been allocated yet", before)
		}
		if before != nil && bytes.Compare(next.key, before) > 0 {
			return nil
		}
		if err := r.emit(next.key, next.value); err != nil {
			return err
		}
		*queue = (*queue)[1:]
	}
	return nil
}

// pair copies one pair of the backup, and adjusts it where necessary.
func (r *restorer) pair(key, value []byte) error {
	if key[0] == schema.KindSetting && r.replaced[string(key)] != nil {
		return nil
	}
	if err := r.queueStripes(key); err != nil {
		return err
	}
	if err := r.flush(key); err != nil {
		return err
	}
	if key[0] == schema.KindReplica || bytes.Equal(key, schema.KeyServerIndex) {
		return nil // the restore changes chunk records, so the leader builds the server index again
	}
	if key[0] == schema.KindDirName || key[0] == schema.KindFurther || bytes.Equal(key, schema.KeyCount) {
		return nil // it also changes lengths and names, so the leader counts them again
	}
	changed := r.kept[string(key)]
	switch key[0] {
	case schema.KindSession, schema.KindNonce, schema.KindReply, schema.KindLocks, schema.KindMark:
		return nil // clients see their sessions as ended
	case schema.KindUnsynced:
		return nil // the data has probably been synced since, so a loss is an error
	case schema.KindFile:
		if keep, err := r.fileChunk(key); err != nil || !keep {
			return err
		}
	case schema.KindInode, schema.KindChunk, schema.KindSetting, schema.KindSums, schema.KindDirSnaps:
		v, err := schema.Decode(key, value)
		if err != nil {
			return err
		}
		keep := true
		switch v := v.(type) {
		case *namespace.Inode:
			id, err := schema.IDAt(key, schema.PrefixLen)
			if err != nil {
				return err
			}
			r.inode(dfs.InodeID(id), v)
			v.Home = 0
			v.RestoredIn = r.protected.topOf(dfs.InodeID(id))
		case schema.DirSums:
			settings := r.dirSettings(v)
			changed, keep = settings, settings != schema.DirSums{}
		case *chunks.Record:
			id, idErr := schema.IDAt(key, schema.PrefixLen)
			if idErr != nil {
				return idErr
			}
			if pinned, ok := changed.(*chunks.Record); ok {
				v.Pins, v.PinReplication, changed = pinned.Pins, pinned.PinReplication, nil
			}
			keep, err = r.chunk(dfs.ChunkID(id), v)
		case *dfsv1.ExpiryRecord: // a file may have been written since the backup
			v.Pause = dfsv1.ExpiryPause_EXPIRY_PAUSE_RESTORE
		case *dfsv1.DirectorySnapshots: // the chunks may be from later rounds, or from after a promotion
			if m := v.GetMirror(); m.GetState() == dfsv1.MirrorRecord_COPY {
				m.Stopped, m.Unfinished = "this cluster's metadata was restored from a backup", true
				m.Session, m.Target, m.Version = 0, 0, uint64(r.Index)
			}
		case *dfsv1.KeyRecord:
			keep = r.Access.keeps(v)
		case *dfsv1.TokenRecord:
			r.Access.limitToken(key, v, r.Now.UnixNano())
		case *dfsv1.ClusterRecord:
			v.RestoredAt = uint64(r.Index)
			r.raiseLevel(v)
			if len(r.protected) > 0 {
				v.Level = max(v.GetLevel(), schema.LevelRestoredIn)
			}
		case *dfsv1.SnapshotTotals:
			if preserved, ok := changed.(*dfsv1.SnapshotTotals); ok {
				v = preserved
			}
			r.beginReview(v)
		case schema.Counters:
			v = r.counters(v)
			changed = v
		}
		if err != nil || !keep {
			return err
		}
		if changed == nil {
			changed = v
		}
	}
	if changed == nil {
		return r.put(key, value)
	}
	b, err := schema.EncodeSince(changed, r.since)
	if err != nil {
		return err
	}
	return r.put(key, b)
}

// inode adjusts an inode. It removes its delegation and opens a file's tail, because only the
// primary of the last chunk knows the length.
func (r *restorer) inode(id dfs.InodeID, n *namespace.Inode) {
	n.DelegatedTo, n.DelegationIndex = 0, 0
	n.TailOpen = n.Chunks > 0
	if _, ok := r.uploads[id]; ok {
		r.linkUpload(n)
	}
	if id == dfs.RootInode && r.foundFiles() > 0 {
		n.Entries, n.Subdirs, n.Nlink, n.Version = n.Entries+1, n.Subdirs+1, n.Nlink+1, r.Index
		n.Mtime, n.Ctime = r.Now.UnixNano(), r.Now.UnixNano()
	}
	if r.modified[id] { // its time in the backup belongs to other bytes
		n.Mtime, n.Ctime, n.ActiveAt, n.Version = r.Now.UnixNano(), r.Now.UnixNano(), 0, max(n.Version, r.since)
	}
	if c := r.truncated[id]; c != nil {
		r.shrunk += n.Length - c.length
		n.Length, n.Chunks, n.Holes = c.length, c.last+1, (c.last+1-c.chunks)<<n.ChunkSizeLog2
	}
}

// fileChunk reports whether a chunk still belongs to its file after the truncations.
func (r *restorer) fileChunk(key []byte) (bool, error) {
	inode, err := schema.IDAt(key, schema.PrefixLen)
	if err != nil {
		return false, err
	}
	index, err := schema.IDAt(key, schema.PrefixLen+8)
	c := r.truncated[dfs.InodeID(inode)]
	if err != nil || c == nil {
		return true, err
	}
	if int64(index) > c.last {
		return false, nil
	}
	c.chunks++
	return true, nil
}

// chunk adjusts a chunk's record, and reports whether a file or a snapshot still needs the chunk. A
// chunk with no replicas found keeps its servers; their chunk reports will show that it is missing.
func (r *restorer) chunk(id dfs.ChunkID, rec *chunks.Record) (bool, error) {
	if id.IsStripe() {
		return r.stripe(id, rec), nil
	}
	before := *rec
	rec.Encoding = 0
	if c := r.truncated[rec.Inode]; c != nil {
		if rec.Index > c.last {
			if len(rec.Pins) == 0 {
				r.dropped++
				r.stripes.note(id, &before, nil, r.perRack)
				return false, nil
			}
			rec.Disown()
		}
		rec.Holes = 0
	}
	if u, ok := r.uploads[rec.Inode]; ok {
		rec.Inode = u.inode
	}
	found, ok, err := r.Find(id)
	if !ok || !found.endsBefore(rec.Adoptable) {
		rec.Adoptable = 0 // a file may have adopted and overwritten it after the backup
	}
	if ok {
		r.confirm(rec, found)
	} else {
		rec.Version = dfs.Version(r.Index)
	}
	r.stripes.note(id, &before, rec, r.perRack)
	return true, err
}

func (r *restorer) counters(c schema.Counters) schema.Counters {
	c.NextInode, c.Chunk.NextChunk = r.NextInode, r.NextChunk
	c.Chunk.Chunks -= r.dropped
	c.Bytes -= r.shrunk
	r.stripes.count(&c.Chunk)
	if n := r.foundFiles(); n > 0 {
		unknown := int64(len(r.Unknown))
		c.NextInode += dfs.InodeID(n) + 1
		c.Inodes += unknown + 1
		c.Directories++
		c.Orphans -= int64(len(r.uploads))
		c.Chunk.Chunks += unknown
	}
	return c
}

// Newest chooses a chunk's configuration from all its replicas. It takes those with the longest
// log, by the (version, seq) of the last mutation, and those that belong to the latest
// configuration. If a chunkserver of an older release does not report the last mutation's version,
// the replica's version is used instead.
func Newest(states []*dfsv1.ReplicaState) Found {
	last := func(s *dfsv1.ReplicaState) [2]uint64 {
		return [2]uint64{cmp.Or(s.GetLastVersion(), s.GetVersion()), s.GetSeq()}
	}
	compare := func(a, b *dfsv1.ReplicaState) int {
		x, y := last(a), last(b)
		return cmp.Or(cmp.Compare(y[0], x[0]), cmp.Compare(y[1], x[1]))
	}
	states = slices.Clone(states)
	slices.SortStableFunc(states, compare)
	best := states[0]
	f := Found{Length: best.GetLength(), Written: best.GetSeq() > 0, Stale: true}
	if f.Written {
		f.WrittenAt = dfs.Version(last(best)[0])
	}
	latest := uint64(0)
	for _, s := range states {
		latest = max(latest, s.GetVersion())
	}
	for _, s := range states {
		f.TruncatedAt = max(f.TruncatedAt, dfs.Version(s.GetCutVersion()))
		f.Pinned = f.Pinned || len(s.GetPins()) > 0
		same := last(s) == last(best)
		f.Stale = f.Stale && (!same || flaw.Any(s, flaw.Stale))
		if !same && s.GetVersion() != latest || len(f.Replicas) == dfs.MaxReplication {
			continue // dropped from an earlier configuration; repair decides its fate
		}
		f.Replicas = append(f.Replicas, dfs.ServerID(s.GetServer()))
		if !same {
			f.Joining = append(f.Joining, dfs.ServerID(s.GetServer()))
		}
	}
	return f
}

// String summarizes the restoration for logs.
func (r *Restoration) String() string {
	return fmt.Sprintf("from index %d to %d, next inode %d, next chunk %s, %d chunks unknown, %d uploads kept",
		r.Backup, r.Index, r.NextInode, r.NextChunk, len(r.Unknown), len(r.uploads))
}

// dirSettings returns a directory's record without what the new leader counts again.
func (r *Restoration) dirSettings(d schema.DirSums) schema.DirSums {
	d.Sums, d.Parent, d.Link, d.Height, d.Huge = schema.Sums{}, 0, 0, 0, false
	if d.Policy != nil { // a later policy may have coded its files
		d.Policy.RestoredNs = r.Now.UnixNano()
	}
	return d
}
