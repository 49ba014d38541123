package main

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file generates the records of a filled state (docs/format/metadata.md).

const (
	filesPerDir   = 1000
	chunkSizeLog2 = 26
	fileBytes     = 32 * dfs.MiB
	rootInode     = 1
	keyCounters   = "z/counters"
	keyIndex      = "z/index"
)

// records describes a state: that of a new cluster, plus directories of files with one chunk each.
type records struct {
	layout
	seed    map[string][]byte // the new cluster's records; the server index is written if they have keyIndex
	version uint64            // of every inode and chunk
	madeAt  time.Time
	deleted int  // empty files that follow the others, and that the counters and sums no longer include
	stale   bool // the names and inodes of the deleted files are still there
}

func (r records) dirs() int                 { return (r.files + filesPerDir - 1) / filesPerDir }
func (r records) dirInode(dir int) uint64   { return uint64(rootInode + 1 + dir) }
func (r records) fileInode(file int) uint64 { return r.dirInode(r.dirs() + file) }

// The deleted tree's inodes are a directory and then its files, again and again.
func (r records) deletedDirs() int { return (r.deleted + filesPerDir - 1) / filesPerDir }

func (r records) deletedDirInode(dir int) uint64 { return r.fileInode(r.files + dir*(1+filesPerDir)) }

// eachDeleted calls fn with each file in one directory of the deleted tree.
func (r records) eachDeleted(dir int, fn func(inode uint64, name string)) {
	for n := range min(filesPerDir, r.deleted-dir*filesPerDir) {
		fn(r.deletedDirInode(dir)+1+uint64(n), fileName(dir*filesPerDir+n))
	}
}

func dirName(dir int) string { return fmt.Sprintf("d%07d", dir) }

func fileName(file int) string {
	return fmt.Sprintf("part-%04d-%08x.parquet", file%filesPerDir, uint32(scramble(uint64(file))))
}

// recordWriter encodes records into buffers that it reuses. It keeps the first error.
type recordWriter struct {
	emit       func(key, value []byte) error
	buf, value []byte
	err        error
}

// key returns a key that is valid until the next call.
func (w *recordWriter) key(prefix string, ids ...uint64) []byte {
	w.buf = append(w.buf[:0], prefix...)
	for _, id := range ids {
		w.buf = binary.BigEndian.AppendUint64(w.buf, id)
	}
	return w.buf
}

func (w *recordWriter) put(key []byte, m proto.Message) {
	if w.err == nil {
		w.value, w.err = proto.MarshalOptions{Deterministic: true}.MarshalAppend(w.value[:0], m)
	}
	w.putBytes(key, w.value)
}

func (w *recordWriter) putBytes(key, value []byte) {
	if w.err == nil {
		w.err = w.emit(key, value)
	}
}

// each calls emit with every record, in key order.
func (r records) each(emit func(key, value []byte) error) error {
	w := &recordWriter{emit: emit, buf: make([]byte, 0, 256)}
	rest, err := r.smallRecords()
	if err != nil {
		return err
	}
	keys := slices.Sorted(maps.Keys(rest))
	restBelow := func(key []byte) {
		for ; len(keys) > 0 && keys[0] < string(key); keys = keys[1:] {
			w.putBytes([]byte(keys[0]), rest[keys[0]])
		}
	}
	r.dirNames(w)
	r.chunkRefs(w)
	r.dentries(w)
	r.serverIndex(w)
	restBelow(w.key("i/", r.dirInode(0)))
	r.inodes(w)
	r.chunkRecords(w)
	restBelow(w.key("q/"))
	r.dirSums(w)
	restBelow([]byte{0xff})
	return w.err
}

// smallRecords returns the seed with the servers added, and with the root and the counters updated.
func (r records) smallRecords() (map[string][]byte, error) {
	all := maps.Clone(r.seed)
	w := &recordWriter{emit: func(key, value []byte) error {
		all[string(key)] = slices.Clone(value)
		return nil
	}}
	var root dfsv1.Inode
	if err := proto.Unmarshal(all[string(w.key("i/", rootInode))], &root); err != nil {
		return nil, err
	}
	dirs, files := int64(r.dirs()), int64(r.files)
	root.Entries, root.Subdirs, root.Nlink = dirs, dirs, uint32(2+dirs)
	w.put(w.key("i/", rootInode), &root)
	w.put(w.key(keyCounters), &dfsv1.Counters{
		NextInode: r.deletedDirInode(r.deletedDirs()), NextChunk: uint64(files + 1),
		Inodes: 1 + dirs + files, Directories: 1 + dirs, Chunks: files, Bytes: files * fileBytes,
	})
	for s := range r.servers {
		w.put(w.key("z/server/", serverID(s)), &dfsv1.ServerRecord{Addr: simulatedAddr(s), Rack: r.rack(s), FirstSeenNs: r.madeAt.UnixNano()})
	}
	return all, w.err
}

func (r records) chunkRefs(w *recordWriter) {
	ref := &dfsv1.ChunkRef{}
	for file := range r.files {
		ref.Chunk = uint64(file + 1)
		w.put(w.key("c/", r.fileInode(file), 0), ref)
	}
}

func (r records) dentries(w *recordWriter) {
	for dir := range r.dirs() {
		w.put(append(w.key("d/", rootInode), dirName(dir)...), &dfsv1.Dentry{Inode: r.dirInode(dir), Type: syscall.S_IFDIR})
	}
	dentry := &dfsv1.Dentry{Type: syscall.S_IFREG}
	for file := range r.files {
		dentry.Inode = r.fileInode(file)
		w.put(append(w.key("d/", r.dirInode(file/filesPerDir)), fileName(file)...), dentry)
	}
	for dir := 0; r.stale && dir < r.deletedDirs(); dir++ {
		r.eachDeleted(dir, func(inode uint64, name string) {
			dentry.Inode = inode
			w.put(append(w.key("d/", r.deletedDirInode(dir)), name...), dentry)
		})
	}
}

func (r records) serverIndex(w *recordWriter) {
	if _, indexed := r.seed[keyIndex]; !indexed {
		return
	}
	for s := range r.servers {
		id := serverID(s)
		for chunk := range r.chunks(s) {
			w.putBytes(w.key("e/", id, chunk), nil)
		}
	}
}

func (r records) inodes(w *recordWriter) {
	inode := &dfsv1.Inode{Version: r.version}
	put := func(id uint64) {
		// Times that differ keep the state from compressing better than a real one.
		bornAt := r.madeAt.UnixNano() - int64(r.fileInode(r.files)-id)*1e6 - int64(scramble(id)%1e6)
		changedAt := bornAt + int64(scramble(^id)%1e6)
		inode.BtimeNs, inode.AtimeNs, inode.MtimeNs, inode.CtimeNs = bornAt, bornAt, changedAt, changedAt
		w.put(w.key("i/", id), inode)
	}
	inode.Mode, inode.Nlink, inode.Parent = syscall.S_IFDIR|0o755, 2, rootInode
	for dir := range r.dirs() {
		inode.Entries = int64(min(filesPerDir, r.files-dir*filesPerDir))
		put(r.dirInode(dir))
	}
	inode.Mode, inode.Nlink, inode.Parent, inode.Entries = syscall.S_IFREG|0o644, 1, 0, 0
	inode.Length, inode.Chunks, inode.ChunkSizeLog2, inode.Replication = fileBytes, 1, chunkSizeLog2, replication
	for file := range r.files {
		inode.Home = r.dirInode(file / filesPerDir)
		put(r.fileInode(file))
	}
	for dir := 0; r.stale && dir < r.deletedDirs(); dir++ {
		r.eachDeleted(dir, func(id uint64, _ string) { w.put(w.key("i/", id), inode) })
	}
}

func (r records) dirNames(w *recordWriter) {
	for dir := range r.dirs() {
		w.put(w.key("b/", r.dirInode(dir)), &dfsv1.DirectoryName{Name: []byte(dirName(dir))})
	}
}

func (r records) dirSums(w *recordWriter) {
	sums := func(dirs, files int64) *dfsv1.DirectorySums {
		return &dfsv1.DirectorySums{
			Names: dirs + files, Directories: dirs, Files: files, Length: files * fileBytes, Space: files * fileBytes * replication,
		}
	}
	root := sums(int64(r.dirs()), int64(r.files))
	root.Height = 1
	w.put(w.key("q/", rootInode), root)
	for dir := range r.dirs() {
		one := sums(0, int64(min(filesPerDir, r.files-dir*filesPerDir)))
		one.Parent = rootInode
		w.put(w.key("q/", r.dirInode(dir)), one)
	}
}

func (r records) chunkRecords(w *recordWriter) {
	record := &dfsv1.ChunkRecord{
		Version: r.version, BirthIndex: r.version, Born: true, CountedVersion: r.version, CountedSeq: 1, RequiredSeq: 1, RequiredLength: fileBytes,
		Replication: replication, ChunkSizeLog2: chunkSizeLog2, Replicas: make([]uint64, replication),
	}
	for file := range r.files {
		chunk := uint64(file + 1)
		record.Inode = r.fileInode(file)
		for i, s := range r.holders(chunk) {
			record.Replicas[i] = serverID(s)
		}
		w.put(w.key("k/", chunk), record)
	}
}
