package chunkio

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Local reads (docs/design/read-path.md): the chunkserver says where the bytes are in a
// replica's log, and this process reads them directly. Correctness does not depend on this path.
// Every failure is counted, and falls back to an ordinary read.

const (
	// planTimeout is how long a plan may take before the client falls back to an ordinary read,
	// which can be hedged. If Config.HedgeAfter disables hedging, AckTimeout applies instead.
	planTimeout = 250 * time.Millisecond
	// Local reads from a server are suspended for remoteBackoff if it is on another host or passes
	// no descriptors, and for busyBackoff if it is slow or resources are short.
	remoteBackoff = 10 * time.Second
	busyBackoff   = time.Second
	// verifyStep is how much is read before it is verified, so that it is still in the CPU cache.
	verifyStep = 256 * dfs.KiB
)

// LocalReads counts direct reads from replica logs on this host.
type LocalReads struct {
	Reads      int64 // successful reads
	Bytes      int64 // bytes that they returned
	Fallbacks  int64 // reads that fell back to the network
	Mismatches int64 // fallbacks caused by bytes that did not match the read plan
	Opened     int64 // descriptors received
	Open       int   // descriptors held now
}

type localCounts struct{ reads, bytes, fallbacks, mismatches, opened atomic.Int64 }

// LocalReads returns the counts since the start.
func (x *IO) LocalReads() LocalReads {
	c := &x.local
	return LocalReads{c.reads.Load(), c.bytes.Load(), c.fallbacks.Load(), c.mismatches.Load(), c.opened.Load(), x.logs.open()}
}

// ReadsLocally reports whether ReadLocal has ever succeeded.
func (x *IO) ReadsLocally() bool { return x.local.reads.Load() > 0 }

// localSocket is what is known of a chunkserver's socket for passing logs.
type localSocket struct {
	mu      sync.Mutex
	process fdpass.Process // guarded by mu; zero: not known
	path    string         // guarded by mu
	retryAt time.Time      // guarded by mu: the socket is not used before this time
}

// usable reports whether the server may be asked now.
func (s *localSocket) usable(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !now.Before(s.retryAt)
}

// backOff suspends local reads from the server for d.
func (s *localSocket) backOff(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retryAt = time.Now().Add(d)
}

func (s *localSocket) known() (fdpass.Process, string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.process, s.path
}

// learn stores the socket address in a reply.
func (s *localSocket) learn(reply *dfsv1.ReadPlanReply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := reply.GetProcess(); len(p) == len(s.process) {
		copy(s.process[:], p)
		s.path = reply.GetSocket()
	}
}

// ReadInfo says what was read of a chunk.
type ReadInfo struct {
	Len     int         // bytes; fewer than asked for only where the chunk ends
	Version dfs.Version // of the replica
}

// errNotLocal reports that no local read was attempted.
var errNotLocal = errors.New("no replica on this host")

// localMin is the smallest read that is worth its own plan. A smaller one is cheaper as an ordinary
// RPC.
const localMin = 32 * dfs.KiB

// ReadLocal fills dst with a chunk's bytes from off on, from the log of a replica on this host. ok
// is false if that fails for any reason or is not worthwhile. The content of dst is then undefined,
// and the caller must use Read.
//
// dataVersion is the file's data version, obtained after the read began, or 0 if there is none.
// Plans from earlier reads of the same data version are reused.
func (x *IO) ReadLocal(ctx context.Context, l Location, dataVersion uint64, off int64, dst []byte) (info ReadInfo, ok bool) {
	if !x.cfg.Local || l.Coded() || !dfs.CheckRange(off, int64(len(dst)), l.ChunkSize) {
		return info, false
	}
	small := len(dst) < localMin
	if small && dataVersion == 0 {
		return info, false
	}
	q := localRead{x: x, l: &l, dataVersion: dataVersion, small: small}
	info, err := q.read(ctx, off, dst)
	switch {
	case err == nil:
		x.local.reads.Add(1)
		x.local.bytes.Add(int64(info.Len))
		q.s.unreported.Add(int64(info.Len))
		return info, true
	case !errors.Is(err, errNotLocal):
		x.local.fallbacks.Add(1)
		x.log.Debug("local read failed; reading over the network", "chunk", l.Chunk, "error", err)
	}
	return info, false
}

// localRead is one read of a log.
type localRead struct {
	x           *IO
	l           *Location
	dataVersion uint64 // of the file; 0 if unknown
	small       bool   // not worth its own plan
	r           Replica
	s           *server // the server of r
}

// read picks the replica and reads plan by plan.
func (q *localRead) read(ctx context.Context, off int64, dst []byte) (info ReadInfo, err error) {
	ok := false
	if q.r, q.s, ok = q.x.localReplica(q.l); !ok {
		return info, errNotLocal
	}
	for info.Len < len(dst) {
		at := off + int64(info.Len)
		p, err := q.planFor(ctx, at, int64(len(dst)-info.Len))
		if err != nil {
			return info, err
		}
		n := max(0, min(int64(len(dst)-info.Len), p.off+p.len-at))
		if err := q.follow(ctx, p, at, dst[info.Len:][:n]); err != nil {
			q.x.plans.drop(stretchOf(q.l, q.r, at))
			return info, err
		}
		info.Len += int(n)
		info.Version = max(info.Version, p.version)
		if at+n >= p.chunkLength {
			break
		}
	}
	return info, nil
}

// follow fills dst with the bytes from off on, all of which the plan covers.
func (q *localRead) follow(ctx context.Context, p *plan, off int64, dst []byte) error {
	key := logKey{q.r.Server, q.l.Chunk, p.log}
	f, err := q.x.logs.get(ctx, key, q.s)
	if err != nil {
		return err
	}
	bad, err := p.read(f, off, dst)
	if errors.Is(err, dfserr.ErrCorrupt) {
		q.x.local.mismatches.Add(1)
		q.x.logs.drop(key)
		q.x.recheck(ctx, q.l, q.r, bad)
	}
	return err
}

// localReplica returns the first replica to read from that may be on this host.
func (x *IO) localReplica(l *Location) (Replica, *server, bool) {
	now := time.Now()
	for _, r := range x.order(l, 0, sizeClass(0)) {
		if s := x.server(r.Server); r.Alive && !s.bad() && s.socket.usable(now) && (l.CachedAt == 0 || l.CachedAt == r.Server) {
			return r.Replica, s, true
		}
	}
	return Replica{}, nil, false
}

// recheck rereads a block through the chunkserver after the log did not match the plan at chunk
// offset at. If the replica is corrupt, the server detects that and the client reports it, as for
// any read. Otherwise the log had changed since the plan was made.
func (x *IO) recheck(ctx context.Context, l *Location, r Replica, at int64) {
	ctx, cancel := context.WithTimeout(ctx, x.cfg.AckTimeout)
	defer cancel()
	if piece, err := x.readReplica(ctx, l, r, at-at%dfs.BlockSize, dfs.BlockSize, 0); err == nil {
		piece.Free()
	}
}

// plan is a read plan: it says where bytes [off, off+len) of a chunk are in a log.
type plan struct {
	off, len    int64
	chunkLength int64
	version     dfs.Version
	log         uint64
	extents     []*dfsv1.PlannedExtent
	crcs        []uint32
}

// plan asks a replica where n bytes at off are. sparse says that few of them will be read.
func (x *IO) plan(ctx context.Context, l *Location, r Replica, s *server, off, n int64, sparse bool) (*plan, error) {
	cc, err := x.pool.GetCalls(r.Addr, r.Server)
	if err != nil {
		return nil, err
	}
	process, _ := s.socket.known()
	timeout := planTimeout
	if x.cfg.HedgeAfter < 0 {
		timeout = x.cfg.AckTimeout
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	x.recordAddr(r)
	var reply *dfsv1.ReadPlanReply
	err = x.detector.Try(limited, r.Server, func(ctx context.Context) (err error) {
		reply, err = dfsv1.NewChunkClient(cc).ReadPlan(ctx, &dfsv1.ReadPlanRequest{
			Chunk: uint64(l.Chunk), Version: uint64(l.Version), Offset: off, Length: min(n, dfs.MaxPlan), Process: process[:], Permit: []byte(r.Permit),
			ReadBytes: new(s.unreported.Swap(0)), AsOf: uint64(l.AsOf), ReadAhead: !sparse,
		})
		return err
	})
	switch {
	case err == nil:
	case errors.Is(err, dfserr.ErrUnsupported):
		s.socket.backOff(remoteBackoff)
		return nil, errNotLocal
	case (limited.Err() != nil || rpc.IsSilent(err)) && ctx.Err() == nil:
		s.socket.backOff(busyBackoff)
		return nil, err
	default:
		x.readFailed(ctx, l, r, s, err)
		return nil, err
	}
	x.cfg.PowerFailedAt(reply.GetPowerFailedAt())
	p := planOf(reply, off)
	s.socket.learn(reply)
	if !p.valid(n) {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: invalid read plan for %d bytes at offset %d", l.Chunk, n, off)
	}
	return p, nil
}

func planOf(reply *dfsv1.ReadPlanReply, off int64) *plan {
	return &plan{
		off: off, len: reply.GetLength(), chunkLength: reply.GetChunkLength(), version: dfs.Version(reply.GetVersion()), log: reply.GetLog(),
		extents: reply.GetExtents(), crcs: reply.GetCrcs(),
	}
}

// ValidPlan reports whether a reply is a consistent plan for a request of n bytes at off.
func ValidPlan(reply *dfsv1.ReadPlanReply, off, n int64) bool { return planOf(reply, off).valid(n) }

// valid reports whether the plan is consistent with a request of n bytes.
func (p *plan) valid(n int64) bool {
	if p.len < 0 || p.len > n || p.len == 0 && p.off < p.chunkLength {
		return false
	}
	at, pieces := p.off, 0
	for _, e := range p.extents {
		off, end := e.GetOffset(), e.GetOffset()+e.GetLength()
		start, stop := off-int64(e.GetBefore()), end+int64(e.GetAfter())
		if off < at || e.GetLength() <= 0 || e.GetLength() > p.len || end > p.off+p.len || e.GetLogOffset() < 0 ||
			start < off/dfs.BlockSize*dfs.BlockSize || stop > (end+dfs.BlockSize-1)/dfs.BlockSize*dfs.BlockSize {
			return false
		}
		at, pieces = end, pieces+dfs.BlockPieces(start, stop-start)
	}
	return pieces == len(p.crcs)
}

// read fills dst from the log with the bytes from off on, which the plan must cover, and verifies
// them. After an error, bad is the approximate chunk offset of the failure.
func (p *plan) read(f *os.File, off int64, dst []byte) (bad int64, err error) {
	crcs, at, end := p.crcs, off, off+int64(len(dst))
	for _, e := range p.extents {
		if e.GetOffset() >= end {
			break
		}
		x := extentReader{f: f, dst: dst, base: off, start: e.GetOffset() - int64(e.GetBefore()), pos: e.GetLogOffset()}
		x.stop = e.GetOffset() + e.GetLength() + int64(e.GetAfter())
		pieces := dfs.BlockPieces(x.start, x.stop-x.start)
		x.crcs, crcs = crcs[:pieces], crcs[pieces:]
		from, to := max(at, e.GetOffset()), min(end, e.GetOffset()+e.GetLength())
		if from >= to {
			continue
		}
		clear(dst[at-off : from-off])
		if bad, err := x.read(from, to); err != nil {
			return bad, err
		}
		at = to
	}
	clear(dst[at-off:])
	return 0, nil
}

// extentReader reads from the pieces of one extent, which are [start, stop) of the chunk and begin
// at pos of the log.
type extentReader struct {
	f           *os.File
	dst         []byte // the byte at chunk offset base comes first
	base        int64
	start, stop int64
	pos         int64
	crcs        []uint32
}

// pieceStart returns where the piece that holds offset off begins; pieceEnd where the one that
// holds off-1 ends.
func (x *extentReader) pieceStart(off int64) int64 { return max(x.start, off&^(dfs.BlockSize-1)) }

func (x *extentReader) pieceEnd(off int64) int64 {
	return min(x.stop, (off+dfs.BlockSize-1)&^(dfs.BlockSize-1))
}

// read reads [off, end): whole pieces directly into dst, and partial ones through a buffer. After
// an error, it returns the offset of the failure.
func (x *extentReader) read(off, end int64) (int64, error) {
	for off < end {
		start, stop := x.pieceStart(off), x.pieceEnd(off+1)
		if start < off || stop > end { // only a part of this piece is wanted
			to := min(end, stop)
			if err := x.readPartial(start, stop, off, to); err != nil {
				return off, err
			}
			off = to
			continue
		}
		to := min(end, off/verifyStep*verifyStep+verifyStep)
		if x.pieceEnd(to) > to {
			to = x.pieceStart(to)
		}
		b := x.dst[off-x.base : to-x.base]
		if err := x.readFull(b, off); err != nil {
			return off, err
		}
		for len(b) > 0 {
			n := int(x.pieceEnd(off+1) - off)
			if dfs.CRC(b[:n]) != x.crc(off) {
				return off, x.mismatch(off)
			}
			b, off = b[n:], off+int64(n)
		}
	}
	return off, nil
}

// blocks pools the buffers for partial pieces.
var blocks = sync.Pool{New: func() any { return new([dfs.BlockSize]byte) }}

// readPartial reads and verifies the piece [start, stop), and copies [from, to) of it to dst.
func (x *extentReader) readPartial(start, stop, from, to int64) error {
	bp := blocks.Get().(*[dfs.BlockSize]byte)
	defer blocks.Put(bp)
	b := bp[:stop-start]
	if err := x.readFull(b, start); err != nil {
		return err
	}
	if dfs.CRC(b) != x.crc(start) {
		return x.mismatch(start)
	}
	copy(x.dst[from-x.base:to-x.base], b[from-start:])
	return nil
}

func (x *extentReader) crc(off int64) uint32 { return x.crcs[off/dfs.BlockSize-x.start/dfs.BlockSize] }

// readFull reads the bytes of the chunk from off on.
func (x *extentReader) readFull(b []byte, off int64) error {
	if _, err := x.f.ReadAt(b, x.pos+off-x.start); errors.Is(err, os.ErrClosed) {
		return err // the descriptor cache has just closed it
	} else if err != nil {
		return dfserr.Errorf(dfserr.ErrCorrupt, "%s: %v", x.f.Name(), err)
	}
	return nil
}

func (x *extentReader) mismatch(off int64) error {
	return dfserr.Errorf(dfserr.ErrCorrupt, "%s: checksum mismatch at chunk offset %d, log offset %d", x.f.Name(), off, x.pos+off-x.start)
}
