package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/listing"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// loadFiles writes n files of one chunk into the root directory, past the state machine. The order
// of their names is that of their ids, or random.
func loadFiles(b *testing.B, n int, shuffled bool) *machine {
	m := newMachine(b)
	m.mkfile("/", "first")
	names := rand.New(rand.NewPCG(1, 2)).Perm(n)
	for from := 0; from < n; from += 1000 {
		txn := m.db.Begin(m.db.Applied() + 1)
		set := func(key []byte, v any) {
			value, err := schema.Encode(v)
			if err = errors.Join(err, txn.Set(key, value)); err != nil {
				b.Fatal(err)
			}
		}
		for i := from; i < min(n, from+1000); i++ {
			id, name := dfs.InodeID(100+i), i
			if shuffled {
				name = names[i]
			}
			set(schema.AppendDentryKey(nil, dfs.RootInode, fmt.Appendf(nil, "file-%08d", name)), namespace.Dentry{Inode: id, Type: namespace.TypeRegular})
			set(schema.AppendInodeKey(nil, id), &namespace.Inode{Mode: namespace.TypeRegular, Nlink: 1, Chunks: 1, Length: 1 << 20, Mtime: 1 << 60, Ctime: 1 << 60})
			set(schema.AppendFileKey(nil, id, 0), schema.FileChunk(id))
			set(schema.AppendChunkKey(nil, dfs.ChunkID(id)), &chunks.Record{Inode: id, Replication: 3, Replicas: []dfs.ServerID{1 << 60, 2 << 60, 3 << 60}})
		}
		if err := errors.Join(txn.Commit(), m.db.Flush()); err != nil {
			b.Fatal(err)
		}
	}
	m.restart() // moves the records from memtables to tables
	return m
}

// BenchmarkWalkAndGather reads what fsck reads of one large directory. An operation is a page of
// 65,536 files.
func BenchmarkWalkAndGather(b *testing.B) {
	const files, page = 300_000, 1 << 16
	for _, shuffled := range []bool{false, true} {
		m := loadFiles(b, files, shuffled)
		b.Run(fmt.Sprint("shuffled=", shuffled), func(b *testing.B) {
			v := m.view()
			defer v.Close()
			reportCPU(b, func() {
				for i := 0; b.Loop(); i++ {
					from := fmt.Appendf(nil, "file-%08d", i%(files/page)*page)
					_, entries, err := listing.Walk(v.Records(), CallerOf(&dfsv1.Caller{}), RefOf(&dfsv1.Ref{Path: []byte("/")}), from, page)
					inodes, at, ids, records := make([]dfs.InodeID, page), make([]FileIndex, page), make([]dfs.ChunkID, page), 0
					for i, e := range entries {
						inodes[i] = e.Inode
					}
					err = errors.Join(err,
						v.GatherInodes(inodes, func(i int, _ *namespace.Inode) { at[i].Inode = inodes[i] }),
						v.GatherFileChunks(at, func(i int, id dfs.ChunkID) { ids[i] = id }),
						v.GatherChunks(ids, func(int, *chunks.Record) { records++ }))
					if err != nil || records != page {
						b.Fatal(records, err)
					}
				}
			})
		})
	}
}
