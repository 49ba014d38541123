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

// Reading past the socket (docs/adr/0021-short-circuit-reads.md): the chunkserver says where in a
// replica's log the bytes are, and this process reads them there itself. Nothing here is needed for
// a read to be right: whatever fails is read again in the ordinary way, and counted.

const (
	// planTimeout is how long an answer may take before the read goes the ordinary way, which asks
	// a second server when one is slow; where that never does (Config.HedgeAfter), it is
	// AckTimeout.
	planTimeout = 250 * time.Millisecond
	// A server whose logs cannot be had is not asked again for so long: because it is on another
	// host or hands out none; because something is short or slow.
	remoteBackoff   = 10 * time.Second
	busyBackoff = time.Second
	// verifyStep is how much is read before it is verified, while the processor's cache still has
	// it.
	verifyStep = 256 * dfs.KiB
)

// LocalReads counts reads from logs on this host.
type LocalReads struct {
	Reads      int64 // by ReadLocal, that succeeded
	Bytes      int64 // got by them
	Fallbacks  int64 // that began and had to be done in the ordinary way
	Mismatches int64 // of those, the ones that met bytes which are not as the plan said
	Opened     int64 // descriptors got
	Open       int   // descriptors held now
}

type localCounts struct{ reads, bytes, fallbacks, mismatches, opened atomic.Int64 }

// LocalReads returns the counts since the start.
func (x *IO) LocalReads() LocalReads {
	c := &x.local
	return LocalReads{c.reads.Load(), c.bytes.Load(), c.fallbacks.Load(), c.mismatches.Load(), c.opened.Load(), x.logs.open()}
}

// ReadsLocally reports whether ReadLocal has succeeded.
func (x *IO) ReadsLocally() bool { return x.local.reads.Load() > 0 }

// localSocket is what is known of a chunkserver's socket for passing logs.
type localSocket struct {
	mu      sync.Mutex
	process fdpass.Process // guarded by mu; zero: not known
	path    string         // guarded by mu
	retryAt  time.Time      // guarded by mu: not used before then
}

// usable reports whether the server may be asked now.
func (s *localSocket) usable(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !now.Before(s.retryAt)
}

// backOff keeps the server from being asked for d.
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

// learn notes what an answer says of the socket.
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

// errNotLocal says that a read was not tried.
var errNotLocal = errors.New("no replica on this host")

// localMin is the shortest read that is worth a plan of its own: a shorter one costs less as one
// call with the bytes in the reply.
const localMin = 32 * dfs.KiB

// ReadLocal fills dst with bytes of a chunk from off on, from the log of a replica on this host. ok
// is false when that cannot be done, for whatever reason, or is not worth it: then the content of
// dst is undefined, and Read has the bytes or the error.
//
// edition is a number that was learnt after the read had begun, and is the same only as long as
// nobody changes the file; 0: there is none. What earlier reads of the same edition were told of
// the replica counts for this one, too.
func (x *IO) ReadLocal(ctx context.Context, l Location, dataVersion uint64, off int64, dst []byte) (info ReadInfo, ok bool) {
	if !x.cfg.Local || !dfs.CheckRange(off, int64(len(dst)), l.ChunkSize) {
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
		x.log.Debug("read goes through the network", "chunk", l.Chunk, "error", err)
	}
	return info, false
}

// localRead is one read of a log.
type localRead struct {
	x       *IO
	l       *Location
	dataVersion uint64 // of the file; 0: not known
	small   bool   // it is not worth a plan of its own
	r       Replica
	s       *server // that has r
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
	for _, r := range x.order(l) {
		if s := x.server(r.Server); r.Alive && !s.bad() && s.socket.usable(now) {
			return r, s, true
		}
	}
	return Replica{}, nil, false
}

// recheck has a replica whose log does not hold what was planned at chunk offset at read that block
// itself: if it is damaged, its server finds out, and it is reported as for every read. If not, the
// log was changed meanwhile.
func (x *IO) recheck(ctx context.Context, l *Location, r Replica, at int64) {
	ctx, cancel := context.WithTimeout(ctx, x.cfg.AckTimeout)
	defer cancel()
	if piece, err := x.readReplica(ctx, l, r, at-at%dfs.BlockSize, dfs.BlockSize); err == nil {
		piece.Free()
	}
}

// plan is where bytes [off, off+len) of a chunk are in a log.
type plan struct {
	off, len    int64
	chunkLength int64
	version     dfs.Version
	log         uint64
	extents     []*dfsv1.PlannedExtent
	crcs        []uint32
}

// plan asks a replica where n bytes at off are.
func (x *IO) plan(ctx context.Context, l *Location, r Replica, s *server, off, n int64) (*plan, error) {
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
			ReadBytes: new(s.unreported.Swap(0)),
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
	p := planOf(reply, off)
	s.socket.learn(reply)
	if !p.valid(n) {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: the plan for %d bytes at %d makes no sense", l.Chunk, n, off)
	}
	return p, nil
}

func planOf(reply *dfsv1.ReadPlanReply, off int64) *plan {
	return &plan{
		off: off, len: reply.GetLength(), chunkLength: reply.GetChunkLength(), version: dfs.Version(reply.GetVersion()), log: reply.GetLog(),
		extents: reply.GetExtents(), crcs: reply.GetCrcs(),
	}
}

// ValidPlan checks a chunkserver's answer against the question, which was for n bytes at off.
func ValidPlan(reply *dfsv1.ReadPlanReply, off, n int64) bool { return planOf(reply, off).valid(n) }

// valid checks an answer against the question, which was for n bytes.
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

// read fills dst with the bytes from off on, all of which the plan covers, from the log, and
// verifies them. With an error it says near which offset of the chunk it was met.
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

// read reads [off, end). Whole pieces are read where they belong, cut ones by way of a buffer. With
// an error it says where it was met.
func (x *extentReader) read(off, end int64) (int64, error) {
	for off < end {
		start, stop := x.pieceStart(off), x.pieceEnd(off+1)
		if start < off || stop > end { // a piece that the range or the extent cuts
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

// blocks recycles the buffers for pieces that are cut.
var blocks = sync.Pool{New: func() any { return new([dfs.BlockSize]byte) }}

// readPartial reads the piece [start, stop) and keeps [from, to) of it.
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
		return err // by logs, a moment ago
	} else if err != nil {
		return dfserr.Errorf(dfserr.ErrCorrupt, "%s: %v", x.f.Name(), err)
	}
	return nil
}

func (x *extentReader) mismatch(off int64) error {
	return dfserr.Errorf(dfserr.ErrCorrupt, "%s: the piece at %d of the chunk, %d of the log, fails its checksum", x.f.Name(), off, x.pos+off-x.start)
}
