package rebuild

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
)

// upload is a file that had been created without a name (PutFile, O_TMPFILE, the gateway) and was
// not published yet when the backup was taken. The backup cannot say whether its client published
// it later, so a restore links it into lost+found.
//
// The file gets a new inode number there. Its client may outlive the restore with an open handle,
// and could otherwise publish a file with holes in place of the chunks that it added after the
// backup.
type upload struct {
	name  string      // in lost+found
	inode dfs.InodeID // in the restored state
}

// findUploads returns the uploads that have data, by their inode numbers in the backup. Their new
// numbers follow that of lost+found, in the order of the old ones. All other orphans stay orphans,
// and the restored master reclaims them.
func (r *Restoration) findUploads(backup Pairs) (map[dfs.InodeID]upload, error) {
	created, err := unpublished(backup)
	if err != nil || len(created) == 0 {
		return nil, err
	}
	withData := map[dfs.InodeID]int64{}
	err = backup(func(key, value []byte) error {
		if key[0] != schema.KindInode && key[0] != schema.KindChunk {
			return nil
		}
		id, err := schema.IDAt(key, schema.PrefixLen)
		if err != nil {
			return err
		}
		v, err := schema.Decode(key, value)
		inode, hasData := dfs.InodeID(id), false
		switch v := v.(type) {
		case *namespace.Inode:
			hasData = len(v.Inline) > 0
		case *chunks.Record:
			var found Found
			found, _, err = r.Find(dfs.ChunkID(id))
			inode, hasData = v.Inode, found.Length > 0 || len(v.Seed) > 0
		}
		if at, ok := created[inode]; ok && hasData {
			withData[inode] = at
		}
		return err
	})
	uploads := map[dfs.InodeID]upload{}
	for i, old := range slices.Sorted(maps.Keys(withData)) {
		uploads[old] = upload{
			name:  fmt.Sprintf("partial-upload-%s-inode%d", time.Unix(0, withData[old]).UTC().Format(timeInNames), old),
			inode: r.NextInode + 1 + dfs.InodeID(i),
		}
	}
	return uploads, err
}

// unpublished returns the files of a backup that have never had a name and that the master had not
// begun to reclaim, each with its creation time in nanoseconds since the Unix epoch.
func unpublished(backup Pairs) (map[dfs.InodeID]int64, error) {
	created := map[dfs.InodeID]int64{}
	err := backup(func(key, value []byte) error {
		if key[0] != schema.KindOrphan {
			return nil
		}
		id, err := schema.IDAt(key, schema.PrefixLen)
		if err != nil {
			return err
		}
		v, err := schema.Decode(key, value)
		if o, ok := v.(namespace.Orphan); ok && o.Linkable != 0 && o.ChunksGone == 0 {
			created[dfs.InodeID(id)] = o.UnlinkedAt
		}
		return err
	})
	return created, err
}

// linkUpload gives an upload's inode its one link. The file keeps its owner, but other users lose
// access: the backup knows neither the directory that protected the file nor the mode that it was
// published with.
func (r *Restoration) linkUpload(n *namespace.Inode) {
	n.Nlink, n.Mode, n.ACL = 1, namespace.TypeRegular|0o600, ""
	n.Ctime, n.Version = r.Now.UnixNano(), r.Index
}

// put emits a pair of the backup, unless its key belongs to an upload. It drops an upload's orphan
// record, and queues the other pairs under the new inode number, which sorts later.
func (r *restorer) put(key, value []byte) error {
	switch key[0] {
	case schema.KindFile, schema.KindInode, schema.KindOrphan, schema.KindXattr:
	default:
		return r.emit(key, value)
	}
	id, err := schema.IDAt(key, schema.PrefixLen)
	if err != nil {
		return err
	}
	u, ok := r.uploads[dfs.InodeID(id)]
	if !ok {
		return r.emit(key, value)
	}
	if key[0] != schema.KindOrphan {
		moved := pair{bytes.Clone(key), bytes.Clone(value)}
		binary.BigEndian.PutUint64(moved.key[schema.PrefixLen:], uint64(u.inode))
		r.moved = append(r.moved, moved)
	}
	return nil
}
