package admin

import (
	"bytes"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/replicas"
	dfsv1 "dfs/proto/dfs/v1"
)

// Fsck walks a tree and streams a finding for each defective chunk, followed by the totals. It
// changes nothing.
func (a *Service) Fsck(r *dfsv1.FsckRequest, stream grpc.ServerStreamingServer[dfsv1.FsckReply]) error {
	ctx := stream.Context()
	v, err := a.Read(ctx, 0)
	if err != nil {
		return err
	}
	defer v.Close()
	c := &checker{
		svc: a, view: v, states: map[dfs.ServerID]cluster.Server{}, stream: stream,
		totals: &dfsv1.FsckReply_Totals{DefaultReplication: dfs.DefaultReplication},
	}
	for _, s := range a.cfg.Replicas.Servers() {
		c.states[s.ID] = s
		if s.State == cluster.Live {
			c.totals.LiveServers++
		}
	}
	c.totals.Racks = int64(a.cfg.Replicas.Totals().Racks)
	var inner error
	err = v.Walk(r.GetCaller(), r.GetRef(), func(path []byte, id dfs.InodeID, n *namespace.Inode) bool {
		switch {
		case n.IsDir():
			c.totals.Directories++
		case n.IsSymlink():
			c.totals.Symlinks++
		case n.IsRegular():
			inner = c.file(path, id, n)
		}
		if inner == nil {
			inner = ctx.Err()
		}
		return inner == nil
	})
	if err == nil {
		err = inner
	}
	if err != nil {
		return err
	}
	return stream.Send(&dfsv1.FsckReply{Totals: c.totals})
}

// checker is one run of fsck.
type checker struct {
	svc    *Service
	view   chunkReader
	states map[dfs.ServerID]cluster.Server
	stream grpc.ServerStreamingServer[dfsv1.FsckReply]
	totals *dfsv1.FsckReply_Totals
}

// chunkReader is what a checker reads.
type chunkReader interface {
	Chunk(id dfs.ChunkID) (chunks.Record, bool, error)
	FileChunks(inode dfs.InodeID, from int64, fn func(index int64, id dfs.ChunkID) bool) error
}

func (c *checker) file(path []byte, id dfs.InodeID, n *namespace.Inode) error {
	c.totals.Files++
	c.totals.Bytes += n.Length
	if n.Chunks == 0 {
		return nil
	}
	missing := false
	var inner error
	err := c.view.FileChunks(id, 0, func(index int64, chunk dfs.ChunkID) bool {
		var gone bool
		gone, inner = c.chunk(path, id, n, index, chunk)
		missing = missing || gone
		return inner == nil
	})
	if missing {
		c.totals.MissingFiles++
	}
	if err == nil {
		err = inner
	}
	return err
}

// chunk checks one chunk against the states of its replicas' servers, and reports whether the chunk
// is missing.
func (c *checker) chunk(path []byte, id dfs.InodeID, n *namespace.Inode, index int64, chunk dfs.ChunkID) (missing bool, err error) {
	r, ok, err := c.view.Chunk(chunk)
	if err != nil {
		return false, err
	}
	if !ok {
		return false, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s of inode %d has no record", chunk, id)
	}
	live, corrupt := c.svc.cfg.Replicas.Count(chunk, &r, c.states)
	want := int(max(1, r.Replication))
	length := max(0, min(n.ChunkSize(), n.Length-index*n.ChunkSize()))
	t := c.totals
	t.Chunks++
	t.Replicas += int64(live)
	t.MissingReplicas += int64(max(0, want-live))
	problem := ""
	if live > want {
		t.OverReplicated++
	}
	if live >= dfs.MinReplicas(want, c.svc.cfg.Replicas.Settings().MinReplicas) {
		t.MinimallyReplicated++
	}
	if live < want && live > 0 {
		t.UnderReplicated++
		problem = "under-replicated"
	}
	if corrupt > 0 {
		t.CorruptChunks++
		problem = "corrupt"
	}
	if live == 0 {
		t.MissingChunks++
		t.MissingBytes += length
		if corrupt == 0 { // a corrupt replica is still partly readable
			problem = "missing"
		}
	}
	if problem == "" {
		return false, nil
	}
	finding := &dfsv1.FsckReply_Finding{
		Path: bytes.Clone(path), Inode: uint64(id), Chunk: uint64(chunk), Index: index, Problem: problem,
		Live: uint32(live), Want: uint32(want), Length: length,
	}
	if live == 0 {
		left, revertible := c.svc.cfg.Replicas.Remains(chunk, &r)
		finding.Revertible = revertible
		for _, m := range left {
			finding.Left = append(finding.Left, remnant(m))
		}
	}
	return live == 0, c.stream.Send(&dfsv1.FsckReply{Finding: finding})
}

func remnant(m replicas.Remnant) *dfsv1.Remnant {
	out := &dfsv1.Remnant{Server: uint64(m.ID), Addr: m.Addr, State: m.Presence(), Worth: m.Worth()}
	if !m.HeardAt.IsZero() {
		out.HeardAtNs = m.HeardAt.UnixNano()
	}
	return out
}
