package fragments

import (
	"cmp"
	"context"
	"errors"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/erasure"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file reads the fragments that this server stores.

// identity says which fragment a log file has. It holds for that file only, because another
// fragment of the stripe may replace the log at any time.
type identity struct {
	stripe dfs.ChunkID
	log    uint64 // as in store.Plan
	crc    uint32 // from the log's index
	index  int    // from the header; -1 if that is damaged or has another checksum
}

// check returns an error unless the log is the named fragment. If its header is of no use, the
// checksum alone decides, so that one bad block does not cost the others.
func (id *identity) check(name fragmentName) error {
	switch {
	case id.index >= 0 && id.index != name.index:
		return dfserr.Errorf(dfserr.ErrNotExist, "fragment %d of stripe %s: this server has fragment %d", name.index, name.stripe, id.index)
	case id.crc != name.crc:
		return dfserr.Errorf(dfserr.ErrCorrupt, "fragment %d of stripe %s has the checksum %08x instead of %08x", name.index, name.stripe, id.crc, name.crc)
	}
	return nil
}

// inspection is what the index and the first block of a log say.
type inspection struct {
	*identity
	header *dfsv1.FragmentHeader // nil if it is damaged
	crcs   []uint32              // of the blocks after the header
	damage error                 // the header is damaged, or the blocks are not those that it describes
}

// replaceTries bounds how often a call starts again because a log was replaced during it.
const replaceTries = 3

func errReplaced(id dfs.ChunkID) error {
	return dfserr.Errorf(dfserr.ErrBusy, "the log of stripe %s keeps being replaced", id)
}

// inspect examines the log of a stripe, remembers its identity, and reports any damage.
func (s *Service) inspect(id dfs.ChunkID) (inspection, error) {
	rep, err := s.cfg.Store.Replica(id)
	if err != nil {
		return inspection{}, err
	}
	for range replaceTries {
		in, err := inspectOnce(rep)
		if err != nil {
			return in, s.reportIfCorrupt(id, err)
		}
		if in.identity != nil {
			_ = s.reportIfCorrupt(id, in.damage) // the caller decides what follows from it
			s.remember(in.identity)
			return in, nil
		}
	}
	return inspection{}, errReplaced(id)
}

// inspectOnce returns no identity if the log was replaced meanwhile.
func inspectOnce(rep *store.Replica) (in inspection, err error) {
	id := &identity{stripe: rep.ID(), index: -1}
	for off, length := int64(headerBytes), int64(dfs.MaxChunkSize); off < length; {
		plan, err := rep.Plan(off, dfs.MaxChunkSize-off)
		if err != nil || id.log != 0 && id.log != plan.Log {
			return inspection{}, err
		}
		end := off + plan.Len
		for _, e := range plan.Extents {
			if e.Start != off || e.Off != off || e.Stop != e.End || e.End%dfs.BlockSize != 0 {
				break
			}
			in.crcs, off = append(in.crcs, e.CRCs...), e.End
		}
		if off != end {
			return inspection{}, dfserr.Errorf(dfserr.ErrCorrupt, "the log of stripe %s has no whole block at %d", id.stripe, off)
		}
		id.log, length = plan.Log, plan.Length
	}
	id.crc = erasure.Sum(in.crcs)
	res, err := rep.ReadAt(0, headerBytes)
	defer res.Release()
	switch {
	case errors.Is(err, dfserr.ErrCorrupt):
		in.damage = err
	case err != nil || res.Log != id.log:
		return inspection{}, err
	default:
		in.header, in.damage = parseHeader(id.stripe, res.Data)
	}
	if index := int(in.header.GetIndex()); in.damage == nil {
		if in.damage = id.check(fragmentName{id.stripe, index, in.header.GetStripe().GetCrcs()[index]}); in.damage == nil {
			id.index = index
		}
	}
	in.identity = id
	return in, nil
}

func (s *Service) remember(id *identity) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.identities.PutWithin(maxIdentities, id.stripe, id)
}

// identify returns the identity of a stripe's log. It examines the log unless it knows the file
// that the caller has read.
func (s *Service) identify(stripe dfs.ChunkID, log uint64) (*identity, error) {
	s.mu.Lock()
	id := s.identities.Use(stripe)
	s.mu.Unlock()
	if id != nil && id.log == log {
		return id, nil
	}
	in, err := s.inspect(stripe)
	return in.identity, err
}

func (s *Service) reportIfCorrupt(id dfs.ChunkID, err error) error {
	if errors.Is(err, dfserr.ErrCorrupt) {
		s.cfg.Corrupt(id, err)
	}
	return err
}

// Header returns the header of this server's fragment of a stripe, and compares the checksums in
// the log's index with it. It reads no other block. With ErrCorrupt it still returns a header that
// is intact. Other errors are those of the store.
func (s *Service) Header(stripe dfs.ChunkID) (*dfsv1.FragmentHeader, error) {
	in, err := s.inspect(stripe)
	if err != nil {
		return nil, err
	}
	return in.header, in.damage
}

// crcsPerReply bounds the checksums in one reply, whose header the transport limits to 64 KiB.
const crcsPerReply = 8192

// ReadFragment returns whole blocks of a local fragment, at most dfs.FrameSize bytes. For the
// length 0 it returns no bytes, and as many of the blocks' checksums from the offset on as fit into
// a reply. ErrNotExist means that the server has no such fragment.
func (s *Service) ReadFragment(ctx context.Context, req *dfsv1.ReadFragmentRequest) (Piece, error) {
	name, off, n := fragmentName{dfs.ChunkID(req.GetStripe()), int(req.GetIndex()), req.GetCrc()}, req.GetOffset(), req.GetLength()
	if !name.stripe.IsStripe() || !dfs.CheckRange(off, n, dfs.MaxChunkSize-headerBytes) || n > dfs.FrameSize || (off|n)%dfs.BlockSize != 0 {
		return Piece{}, dfserr.Errorf(dfserr.ErrInvalid, "read of %d bytes at %d of stripe %s", n, off, name.stripe)
	}
	if n > 0 {
		return s.readLocal(ctx, name, off, n, dfs.Share(req.GetShare()))
	}
	crcs, err := s.localCRCs(name)
	crcs = crcs[min(int64(len(crcs)), off/dfs.BlockSize):]
	return Piece{CRCs: crcs[:min(len(crcs), crcsPerReply)]}, err
}

// AwaitRead waits until a share of its disk allows the read of a frame from the local fragment of a
// stripe. It fails only if ctx ends.
func (s *Service) AwaitRead(ctx context.Context, stripe dfs.ChunkID, share dfs.Share) error {
	if share == dfs.ShareClient {
		return nil
	}
	rep, err := s.cfg.Store.Replica(stripe)
	if err != nil {
		return nil // the read reports it
	}
	return cmp.Or(rep.Spend(ctx, share, dfs.FrameSize), s.cfg.Store.SpendSending(ctx, share, dfs.FrameSize))
}

// localCRCs returns the checksums of a local fragment's blocks, even if those are damaged.
func (s *Service) localCRCs(name fragmentName) ([]uint32, error) {
	leave, err := s.cfg.Store.AdmitRead(name.stripe)
	if err != nil {
		return nil, err
	}
	defer leave()
	in, err := s.inspect(name.stripe)
	if err == nil {
		err = in.check(name)
	}
	if err != nil {
		return nil, err
	}
	return in.crcs, nil
}

// readLocal returns n bytes at off of a local fragment.
func (s *Service) readLocal(ctx context.Context, name fragmentName, off, n int64, share dfs.Share) (Piece, error) {
	leave, err := s.cfg.Store.AdmitRead(name.stripe)
	if err != nil {
		return Piece{}, err
	}
	defer leave()
	rep, err := s.cfg.Store.Replica(name.stripe)
	if err != nil {
		return Piece{}, err
	}
	read := rep.ReadAsOf
	if share == dfs.ShareClient {
		read = func(asOf dfs.Index, off, n int64) (*store.ReadResult, error) {
			return rep.ReadForClient(store.ClientAt(rpc.CallerIP(ctx)), asOf, off, n)
		}
	}
	for range replaceTries {
		res, err := read(0, headerBytes+off, n)
		if err != nil {
			return Piece{}, s.reportIfCorrupt(name.stripe, err)
		}
		id, err := s.identify(name.stripe, res.Log)
		if err == nil && id.log != res.Log {
			res.Release()
			continue
		}
		if err == nil {
			err = id.check(name)
		}
		if err == nil && int64(len(res.Data)) != n {
			err = dfserr.Errorf(dfserr.ErrInvalid, "read of %d bytes at %d, beyond the end of fragment %d of stripe %s", n, off, name.index, name.stripe)
		}
		if err != nil {
			res.Release()
			return Piece{}, err
		}
		return PieceOf(res), nil
	}
	return Piece{}, errReplaced(name.stripe)
}
