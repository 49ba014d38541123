package files

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/digest"
	dfsv1 "dfs/proto/dfs/v1"
)

// digestTimeout bounds one Digest RPC to a chunkserver.
const digestTimeout = 10 * time.Second

// Digest returns the digest of the file's bytes. Chunkservers hash their chunks, and the client
// reads a range only if none of its replicas does.
func (f *File) Digest(ctx context.Context) (digest.Sum, error) {
	if err := f.awaitReplicated(ctx); err != nil {
		return digest.Sum{}, err
	}
	a, err := f.t.Stat(ctx, &dfsv1.GetAttrRequest{Ref: f.ref(), IgnoresTime: true})
	if err != nil {
		return digest.Sum{}, err
	}
	d := &digester{f: f, length: a.GetLength(), all: digest.NewFile()}
	if a.GetInline() {
		var pieces [][]byte
		pieces, err = d.read(ctx, 0, min(d.length, dfs.InlineMax))
		d.all.Add(0, pieces...)
	}
	for first := int64(0); err == nil && first < a.GetChunks(); first += searchPage {
		err = d.addPage(ctx, first)
	}
	return d.all.Sum(d.length), err
}

// digester is one call of Digest.
type digester struct {
	f      *File
	length int64
	all    digest.File
	failed sync.Map // has the servers that are not asked again
}

// addPage adds the chunks that one call to the leader locates.
func (d *digester) addPage(ctx context.Context, first int64) error {
	reply, err := d.f.t.Locate(ctx, d.f.id, first, searchPage, false)
	if err != nil {
		return err
	}
	for chunks := range slices.Chunk(reply.GetChunks(), readsAtOnce) {
		pieces := make([][][]byte, len(chunks))
		g, ctx := errgroup.WithContext(ctx)
		for i, k := range chunks {
			g.Go(func() (err error) {
				pieces[i], err = d.chunk(ctx, locationOf(k))
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		for i, k := range chunks {
			d.all.Add(k.GetIndex()*d.f.chunkSize, pieces[i]...)
		}
	}
	return nil
}

// chunk returns the digests of a chunk's pieces. It may omit trailing pieces of zeros.
func (d *digester) chunk(ctx context.Context, l chunkio.Location) (all [][]byte, err error) {
	begin := l.Index * d.f.chunkSize
	for off, end := int64(0), min(d.f.chunkSize, d.length-begin); off < end; off += dfs.MaxDigest {
		n := min(end-off, dfs.MaxDigest)
		pieces, ok := d.ask(ctx, l, dfs.Range{Off: off, Len: n}, digest.PieceSize)
		if !ok {
			if pieces, err = d.read(ctx, begin+off, n); err != nil {
				return nil, err
			}
		}
		if all = append(all, pieces...); len(pieces) < dfs.MaxDigest/digest.PieceSize {
			break
		}
	}
	return all, nil
}

// ask asks a chunk's replicas in turn to hash a range of it in pieces of size bytes.
func (d *digester) ask(ctx context.Context, l chunkio.Location, in dfs.Range, size int64) (pieces [][]byte, ok bool) {
	off, n := in.Off, in.Len
	malformed := func(piece []byte) bool { return len(piece) != 0 && len(piece) != sha256.Size }
	for _, r := range l.ReplicasFor(off, n) {
		if _, failed := d.failed.Load(r.Server); failed || !r.Alive || r.Addr == "" {
			continue
		}
		cc, err := d.f.t.pool.GetDedicated(r.Addr, r.Server)
		if err != nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, digestTimeout)
		reply, err := dfsv1.NewChunkClient(cc).Digest(limited, &dfsv1.DigestRequest{
			Chunk: uint64(l.Chunk), Version: uint64(l.Version), Offset: off, Length: n, Permit: []byte(r.Permit), AsOf: uint64(l.AsOf),
			PieceSize: size % digest.PieceSize, // 0 for the default
		})
		cancel()
		d.f.t.Masters.HeardOfPowerFailure(reply.GetPowerFailedAt())
		pieces = reply.GetPieces()
		if err == nil && cmp.Or(reply.GetPieceSize(), digest.PieceSize) == size && int64(len(pieces)-1)*size < n && !slices.ContainsFunc(pieces, malformed) {
			return pieces, true
		}
		d.failed.Store(r.Server, true)
	}
	return nil, false
}

// read hashes n bytes at an offset of the file by reading them.
func (d *digester) read(ctx context.Context, off, n int64) ([][]byte, error) {
	buf := make([]byte, n)
	got, err := d.f.ReadAt(ctx, buf, off)
	if err != nil && err != io.EOF {
		return nil, err
	}
	return digest.AppendPieces(nil, buf[:got], digest.PieceSize), nil
}
