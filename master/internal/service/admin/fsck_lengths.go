package admin

import (
	"context"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// Releases up to 0.8.0 closed a file's tail at its recorded length if the disks with its last
// chunks were absent. The replicas still have the rest. No record shows that, so fsck asks the
// chunkservers about the files to which it can have happened.

const (
	// maxLengths bounds the questions of a page, and of a whole check unless it asks for all
	// lengths. Each can cost a disk several seeks.
	maxLengths = 1024
	// lengthsParallel bounds the concurrent questions.
	lengthsParallel = 32
)

// mayBeCut reports whether a chunk reaches beyond the end of a closed file, and may have been
// fenced.
func (c *checkedChunk) mayBeCut(r *chunks.Record) bool {
	fenced := r.Version != dfs.Version(r.Birth)
	return fenced && !c.file.open && c.length() < c.file.chunkSize && r.TruncateVersion == 0
}

// compareLengths adds a finding for each file of the page whose replicas reach beyond its size.
func (p *fsckPage) compareLengths(ctx context.Context, all bool) {
	ends := make([]int64, len(p.chunks))
	var g errgroup.Group
	g.SetLimit(lengthsParallel)
	for i := range p.chunks {
		c := &p.chunks[i]
		if c.suspectEnd && c.live > 0 && (all || c.length() == 0 || p.totals.GetLengthsCompared() < maxLengths) {
			p.totals.LengthsCompared++
			g.Go(func() error {
				ends[i] = p.storedEnd(ctx, c)
				return nil
			})
		}
	}
	_ = g.Wait() // the functions return no errors
	cut := map[*checkedFile]*dfsv1.FsckReply_Finding{}
	for i, end := range ends {
		c := &p.chunks[i]
		if end <= c.file.length {
			continue
		}
		if cut[c.file] == nil {
			cut[c.file] = p.report(c, "cut")
			p.totals.CutFiles++
		}
		cut[c.file].Length, cut[c.file].StoredLength = c.file.length, end
	}
}

// storedEnd returns the offset in the file at which a chunk's data ends. It returns 0 if the chunk
// is empty, no replica answers, or the file has changed since the page was read.
func (p *fsckPage) storedEnd(ctx context.Context, c *checkedChunk) int64 {
	r, err := p.replicas.Records.Chunk(c.id)
	if err != nil {
		return 0
	}
	length := p.storedLength(ctx, c.id, &r)
	if length <= c.length() {
		return 0
	}
	v, err := p.replicas.Meta.View()
	if err != nil {
		return 0
	}
	defer v.Close()
	if n, _, err := v.Inode(c.file.Inode); err != nil || n.Version != c.file.version {
		return 0
	}
	return r.Start() + length
}

func (p *fsckPage) storedLength(ctx context.Context, id dfs.ChunkID, r *chunks.Record) int64 {
	if r.Coded != nil {
		return r.Coded.Length
	}
	for _, s := range r.Replicas {
		if !p.replicas.Fleet.Alive(s) || !records.UpToDate(s, r) {
			continue
		}
		if log, err := p.replicas.Calls.Stat(ctx, s, id); err == nil {
			return log.GetLength()
		}
	}
	return 0
}
