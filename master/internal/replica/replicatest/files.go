package replicatest

import (
	"cmp"
	"fmt"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file prepares and reads the state. Its helpers tell the parts nothing but Events.Applied.

// Length is the default length of a file's last chunk. It is enough for the chunk to be coded.
const Length = 4 * dfs.MiB

// File describes a file for AddFile. Zero fields take the default in brackets.
type File struct {
	Servers     []dfs.ServerID // of each chunk, primary first
	Dir         dfs.InodeID    // [the root]
	Name        string         // [a new one]
	Replication int            // [the number of servers]
	Chunks      int            // [1]
	Length      int64          // of the last chunk [Length]
	Open        bool           // its writer has not closed it
	Unborn      bool           // it is open, and its last chunk has no replicas yet
}

// AsRoot returns the header for a command of the superuser.
func AsRoot() *dfsv1.MutationHeader { return &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}} }

func (c *Cluster) newName() string { return fmt.Sprint("n", c.files.Add(1)) }

func (c *Cluster) create(dir dfs.InodeID, name string, mode uint32, replication int) uint64 {
	return c.Apply(&dfsv1.Command{Header: AsRoot(), Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{
		Parent: &dfsv1.Ref{Inode: uint64(dir)}, Name: []byte(name), Mode: mode, Replication: uint32(replication),
	}}}).GetAttr().GetInode()
}

// Mkdir creates a directory.
func (c *Cluster) Mkdir(parent dfs.InodeID, name string) dfs.InodeID {
	return dfs.InodeID(c.create(parent, name, 0o040755, 0))
}

// AddFile creates a file, gives its servers valid replicas, and returns its chunks.
func (c *Cluster) AddFile(f File) (ids []dfs.ChunkID) {
	inode := c.create(cmp.Or(f.Dir, dfs.RootInode), cmp.Or(f.Name, c.newName()), 0o100644, cmp.Or(f.Replication, len(f.Servers)))
	last := int64(max(1, f.Chunks) - 1)
	for i := range last + 1 {
		start, length := i*dfs.DefaultChunkSize, int64(dfs.DefaultChunkSize)
		config := c.Apply(&dfsv1.Command{
			Header: AsRoot(), Placement: dfs.Recast[uint64](f.Servers), TailLength: start,
			Op: &dfsv1.Command_AddChunk{AddChunk: &dfsv1.AddChunkRequest{Inode: inode, Index: i}},
		}).GetChunks()[0]
		ids = append(ids, dfs.ChunkID(config.GetChunk()))
		if i == last {
			if f.Unborn {
				break
			}
			length = cmp.Or(f.Length, Length)
			c.Apply(&dfsv1.Command{Header: AsRoot(), Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
				Inode: inode, Length: start + length, Chunk: config.GetChunk(), Version: config.GetVersion(), Modified: true, Closing: !f.Open,
			}}})
		}
		for _, server := range f.Servers {
			c.Server(server).Put(ids[i], Valid(dfs.Version(config.GetVersion()), length))
		}
	}
	return ids
}

// AddChunk creates a closed file with one chunk on the servers.
func (c *Cluster) AddChunk(servers ...dfs.ServerID) dfs.ChunkID {
	return c.AddFile(File{Servers: servers})[0]
}

// BeginStripe makes the first commit of an encode, and returns the incomplete stripe. The first
// data servers are to get data fragments, and the others parity.
func (c *Cluster) BeginStripe(id dfs.ChunkID, data int, servers ...dfs.ServerID) dfs.ChunkID {
	c.Apply(&dfsv1.Command{Op: &dfsv1.Command_BeginEncode{BeginEncode: &dfsv1.BeginEncodeCommand{
		Chunk: uint64(id), ExpectVersion: uint64(c.Record(id).Version), Servers: dfs.Recast[uint64](servers), Data: uint32(data),
	}}})
	return c.Record(id).Encoding
}

// AddStripe is like BeginStripe, but also stores the fragments, makes the second commit and removes
// the replicas.
func (c *Cluster) AddStripe(id dfs.ChunkID, data int, servers ...dfs.ServerID) dfs.ChunkID {
	c.BeginStripe(id, data, servers...)
	r := c.Record(id)
	stripe := stripeOf(c.Server(r.Replicas[0]).Replica(id), &dfsv1.DescribeStripeRequest{
		Chunk: uint64(id), Stripe: uint64(r.Encoding), Data: uint32(data), Parity: uint32(len(servers) - data),
	})
	for i, server := range servers {
		c.Server(server).putFragment(stripe, uint32(i), r.Version)
	}
	c.Apply(&dfsv1.Command{Op: &dfsv1.Command_FinishEncode{FinishEncode: &dfsv1.FinishEncodeCommand{Stripe: stripe, ExpectVersion: uint64(r.Version)}}})
	for _, server := range r.Replicas {
		c.Server(server).Put(id, nil)
	}
	return r.Encoding
}

// Renew gives a chunk or a stripe a new version.
func (c *Cluster) Renew(id dfs.ChunkID) {
	c.Apply(&dfsv1.Command{Op: &dfsv1.Command_Renew{Renew: &dfsv1.RenewCommand{Chunk: uint64(id), ExpectVersion: uint64(c.Record(id).Version)}}})
}

// SetReplicas commits another configuration of a chunk, and leaves the servers as they are.
func (c *Cluster) SetReplicas(id dfs.ChunkID, servers ...dfs.ServerID) {
	c.Apply(&dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
		Chunk: uint64(id), ExpectVersion: uint64(c.Record(id).Version), Replicas: dfs.Recast[uint64](servers),
	}}})
}

// Truncate truncates the file that has a chunk, and returns the index of the last command. The
// length 0 deletes its chunks, or leaves them to the snapshots that have them.
func (c *Cluster) Truncate(id dfs.ChunkID, length int64) dfs.Index {
	req := &dfsv1.TruncateRequest{HandleInode: uint64(c.Record(id).Inode), Length: length}
	for {
		if res := c.Apply(&dfsv1.Command{Header: AsRoot(), Op: &dfsv1.Command_Truncate{Truncate: req}}); !res.GetMore() {
			return dfs.Index(res.GetIndex())
		}
	}
}

// Snapshot takes a snapshot of a directory.
func (c *Cluster) Snapshot(dir dfs.InodeID) dfs.Index {
	take := &dfsv1.TakeSnapshotCommand{Directory: uint64(dir), Name: []byte(c.newName())}
	return dfs.Index(c.Apply(&dfsv1.Command{Op: &dfsv1.Command_TakeSnapshot{TakeSnapshot: take}}).GetIndex())
}

// Pin takes a snapshot of the root, and gives a chunk a new version with a pin for it, as the first
// write after a snapshot does.
func (c *Cluster) Pin(id dfs.ChunkID) dfs.Index {
	snapshot := c.Snapshot(dfs.RootInode)
	c.Apply(&dfsv1.Command{Op: &dfsv1.Command_Keep{Keep: &dfsv1.KeepCommand{Chunk: uint64(id)}}})
	return snapshot
}

func (c *Cluster) view() *fsm.View {
	v, err := c.fsm.View()
	c.Must(err)
	return v
}

// Record returns the record of a chunk or a stripe. Its version is 0 if there is none.
func (c *Cluster) Record(id dfs.ChunkID) chunks.Record {
	v := c.view()
	defer v.Close()
	r, _, err := v.Chunk(id)
	c.Must(err)
	return r
}

// Garbage returns the chunks and stripes that have garbage records, in order of deletion.
func (c *Cluster) Garbage() (ids []dfs.ChunkID) {
	v := c.view()
	defer v.Close()
	c.Must(v.GarbageList(fsm.GarbageID{}, func(id fsm.GarbageID, _ chunks.Garbage) bool {
		ids = append(ids, id.Chunk)
		return true
	}))
	return ids
}
