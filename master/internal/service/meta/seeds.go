package meta

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/intents"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// If the bytes of a witnessed file do not reach its chunk in time, the leader commits them as the
// seed of a new chunk (docs/design/intents.md). That needs no chunkserver. The old chunk needs no
// fence either: only the file's creator knows it, and that writes nothing but these bytes until the
// file has stopped waiting for them.

const (
	// maxSeedBytes bounds the committed contents that no chunkserver has stored yet. Beyond it, the
	// leader accepts no more as intents.
	maxSeedBytes = 16 * dfs.MiB
	// seedTimeout bounds an attempt to have a seed stored, and seedPause follows a failure.
	seedTimeout = 10 * time.Second
	seedPause   = time.Second
	// refillAttempts bounds the retries for a chunk that keeps getting new versions.
	refillAttempts = 16
)

// StoreContent commits the bytes of a file whose client could not write them to its chunk.
func (s *Service) StoreContent(ctx context.Context, r *dfsv1.StoreContentRequest) (*dfsv1.StoreContentReply, error) {
	if err := checkSender(pki.PeerOf(ctx)); err != nil {
		return nil, err
	}
	if _, err := s.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	c, session := r.GetContent(), dfs.SessionID(r.GetSession())
	id := dfs.InodeID(c.GetInode())
	term.DepsOf(ctx).AddInode(id)
	// This comes first, because the leader may have committed the bytes and then ended the session.
	if _, awaits, err := s.awaitsContent(id); !awaits {
		return &dfsv1.StoreContentReply{Index: uint64(s.DB.Applied())}, err
	}
	list, err := intentsOf(ctx, s.intents, s.FSM, &dfsv1.WitnessRequest{Session: r.GetSession(), Contents: []*dfsv1.NewContent{c}})
	if err != nil {
		return nil, err
	}
	// As an intent, the content precedes any revocation of its delegation.
	if err := s.intents.Add(func() error { return s.checkIntents(session, []*dfsv1.BehindRight{c.GetHome()}) }, list...); err != nil {
		return nil, err
	}
	if err := s.commitContents(ctx, list); err != nil {
		return nil, err
	}
	if _, awaits, err := s.awaitsContent(id); awaits || err != nil {
		return nil, cmp.Or(err, dfserr.Errorf(dfserr.ErrBehindLost, "inode %d", id))
	}
	return &dfsv1.StoreContentReply{Index: uint64(s.DB.Applied())}, nil
}

// commitWitnessedContent gives a file the data of an intent, if it still waits for that.
func (s *Service) commitWitnessedContent(ctx context.Context, in intents.Intent) error {
	ctx, release := s.Detach(ctx) // Replies about the file wait until the replacement has ended.
	defer release()
	for range refillAttempts {
		cmd, err := s.contentCommand(ctx, in)
		if cmd == nil {
			return err
		}
		d := &term.Deps{}
		res, err := s.Propose(term.WithDeps(ctx, d), cmd)
		s.EndTruncations(d, false)
		switch {
		case res.GetAttr() != nil:
			s.seeds.add(seed{in.Inode, len(cmd.GetContent().GetData())})
			return nil
		case err != nil && !dfserr.IsGone(err):
			return err
		}
	}
	return dfserr.Errorf(dfserr.ErrBusy, "the chunk of inode %d keeps changing", in.Inode)
}

// contentCommand returns the command that commits an intent's data, or nil if none is needed.
func (s *Service) contentCommand(ctx context.Context, in intents.Intent) (*dfsv1.Command, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	c, err := awaitedContent(v, in)
	if c == nil {
		return nil, err
	}
	n, err := v.GetInode(in.Inode)
	if err != nil {
		return nil, err
	}
	content := &dfsv1.ContentCommand{Inode: uint64(in.Inode), Data: c.GetData()}
	old, err := v.FileConfigs(in.Inode, 0, 1)
	if err != nil {
		return nil, err
	}
	if len(old) > 0 {
		content.Chunk, content.Version = old[0].GetChunk(), old[0].GetVersion()
	}
	placed, err := s.replicas.PlaceSeed(ctx, s.policyOf(in.Inode).GetClass(), n.Replication)
	if err != nil {
		return nil, err
	}
	return &dfsv1.Command{Placement: placed, Op: &dfsv1.Command_Content{Content: content}}, nil
}

// seed is a file whose bytes this leader has committed.
type seed struct {
	inode dfs.InodeID
	bytes int
}

// seeds has those whose bytes may be only in the metadata. Those of earlier terms stay there until
// the file is read. The zero value is empty.
type seeds struct {
	mu    sync.Mutex
	queue []seed // guarded by mu
	bytes int    // guarded by mu: the sum over queue
	added async.Broadcast
}

func (q *seeds) add(one seed) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queue, q.bytes = append(q.queue, one), q.bytes+one.bytes
	q.added.Notify()
}

// SeedBytes returns the size of the contents that this leader has committed, and that too few
// chunkservers have.
func (s *Service) SeedBytes() int64 {
	s.seeds.mu.Lock()
	defer s.seeds.mu.Unlock()
	return int64(s.seeds.bytes)
}

// oldest returns the first seed. If there is none, it returns a channel that is closed at the next.
func (q *seeds) oldest() (one seed, wait <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.queue) == 0 {
		return one, q.added.Next()
	}
	return q.queue[0], nil
}

// next removes the first seed. With again, it moves that to the end instead.
func (q *seeds) next(again bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	one := q.queue[0]
	if q.queue = q.queue[1:]; again {
		q.queue = append(q.queue, one)
	} else {
		q.bytes -= one.bytes
	}
}

// seedsLoop has the chunkservers store the seeds, which frees the metadata of them.
func (s *Service) seedsLoop(ctx context.Context) {
	for ctx.Err() == nil {
		one, wait := s.seeds.oldest()
		if wait != nil {
			select {
			case <-wait:
			case <-ctx.Done():
			}
			continue
		}
		err := s.storeSeed(ctx, one.inode)
		failed := err != nil && !isGone(err)
		if s.seeds.next(failed); failed {
			s.Log.Debug("the chunkservers cannot store a small file yet", "inode", uint64(one.inode), "error", err)
			_ = async.Sleep(ctx, seedPause) // the loop ends with ctx
		}
	}
}

// storeSeed activates a file's first chunk, whose primary then stores the seed.
func (s *Service) storeSeed(ctx context.Context, id dfs.InodeID) error {
	if safe := s.replicas.Fleet.SafeMode(); safe.On {
		return dfserr.Errorf(dfserr.ErrSafeMode, "%s", safe)
	}
	v, err := s.View()
	if err != nil {
		return err
	}
	configs, err := v.FileConfigs(id, 0, 1)
	if v.Close(); err != nil || len(configs) == 0 {
		return err
	}
	s.chunkCreated(configs[0])
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	r, _, err := s.replicas.Configs.Activate(ctx, dfs.ChunkID(configs[0].GetChunk()))
	if err == nil && len(r.Seed) > 0 {
		return dfserr.Errorf(dfserr.ErrTooFewReplicas, "the chunk has %d replicas", len(r.Replicas))
	}
	return err
}

// checkSeedFits has the primary store a chunk's seed, if only the masters are known to have it. It
// returns ErrNoSpace if no server has a usable disk with space for that.
func (s *Service) checkSeedFits(ctx context.Context, chunk dfs.ChunkID) error {
	if r, err := s.replicas.Records.Chunk(chunk); err != nil || r.Born || len(r.Seed) == 0 {
		return nil // the truncation meets any error itself
	}
	_, _, err := s.replicas.Configs.Activate(ctx, chunk)
	switch {
	case err == nil || isGone(err):
		return nil
	case errors.Is(err, dfserr.ErrNoReplica):
		return dfserr.Errorf(dfserr.ErrNoSpace, "no chunkserver can store chunk %s (%v)", chunk, err)
	}
	return dfserr.Errorf(dfserr.BusyAfter(err), "chunk %s cannot be stored at the moment (%v)", chunk, err)
}
