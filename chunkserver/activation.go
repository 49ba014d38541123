package chunkserver

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// activation is one attempt to make the replicas of a configuration equal. Its methods need the
// chunk's token.
type activation struct {
	c                *chunk
	cfg              *chunkConfig
	number           uint64
	rep              *store.Replica // the local replica; nil until it exists
	own              logEnd         // the local log, or the log that it will be created with
	state            store.State    // of rep
	needsSeedOrTrunc bool           // the configuration has a seed or truncation that may be unapplied
	others           []peerLog
	kept             dfs.Seq        // the local log had the mutations up to this one before the activation
	requiredSeq      dfs.Seq        // as in grantReply
	requiredLength   int64          // likewise
	joining          []dfs.ServerID // likewise
	first            bool           // the chunk is new: its first mutation prepares the secondaries
	prepareTimeout   time.Duration
}

// peerLog is another replica's reply to Prepare.
type peerLog struct {
	server dfs.ServerID
	end    logEnd
	ready  bool // already caught up, so it needs no copy
}

// localError attributes err to this server's own replica.
func (a *activation) localError(err error) error { return a.c.srv.localError(err) }

// begin inspects the local log and takes the role of a primary that is not active yet.
func (a *activation) begin() error {
	c, cfg := a.c, a.cfg
	rep, state, err := c.inspect(cfg.version)
	switch {
	case errors.Is(err, dfserr.ErrNotExist) && cfg.born:
		return dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s", c.id)
	case errors.Is(err, dfserr.ErrNotExist):
		a.own = cfg.initialLog() // alignSelf creates it, and copies a longer log if a peer has one
	case err != nil:
		return err
	default:
		if err := rep.SetVersion(cfg.version, cfg.pins...); err != nil {
			return err
		}
		a.rep, a.state, a.own = rep, state, endOf(state)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkVersionLocked(cfg.version); err != nil {
		return err
	}
	c.stopLocked()
	c.primary.end.mayAppend = false
	c.role, c.promised, c.activation, c.cfg = rolePrimary, cfg.version, a.number, cfg
	c.reader.currentIn, c.secondary.upstream = 0, nil
	a.needsSeedOrTrunc = (a.own.last == 0 && len(cfg.seed) > 0) || cfg.truncVersion > a.state.TruncVersion
	a.kept = a.own.last
	return nil
}

// inspect returns the replica and its state if it may join a configuration of the given version. A
// replica with corrupt blocks may join, because it can serve its other blocks. inspect returns
// ErrNotExist if there is no replica. The caller holds the token.
func (c *chunk) inspect(version dfs.Version) (*store.Replica, store.State, error) {
	none := func(err error) (*store.Replica, store.State, error) { return nil, store.State{}, err }
	rep, err := c.open()
	if err != nil {
		return none(err)
	}
	state, err := rep.State()
	switch {
	case errors.Is(err, dfserr.ErrNotExist): // created before a crash and never synced
		c.setReplica(nil)
		return none(err)
	case err != nil:
		return none(c.reportIfCorrupt(err))
	case state.Structural:
		return none(c.reportIfCorrupt(dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: %s", c.id, state.CorruptReason)))
	case state.Version > version:
		c.srv.log.Error("replica is newer than the requested configuration; keeping it unused", "chunk", c.id,
			"replica_version", state.Version, "config_version", version)
		return none(dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s version %d: the replica has version %d", c.id, version, state.Version))
	}
	return rep, state, nil
}

// prepareOthers binds the other replicas to this activation and learns where their logs end. A
// peer may have to recover its log first, so it gets as long as for a mutation while it answers
// pings.
func (a *activation) prepareOthers(ctx context.Context) error {
	req := &dfsv1.PrepareRequest{
		Config: a.cfg.wire, Primary: uint64(a.c.srv.ID()), Activation: a.number,
		Settled: !a.needsSeedOrTrunc, LastSeq: uint64(a.own.last), LastVersion: uint64(a.own.lastVersion()),
	}
	a.others = make([]peerLog, len(a.cfg.replicas)-1)
	return a.forEachPeer(func(i int, server dfs.ServerID) error {
		ctx, cancel := context.WithTimeout(ctx, a.prepareTimeout)
		defer cancel()
		peer, err := a.c.srv.peerUp(ctx, server)
		if err != nil {
			return err
		}
		reply, err := peer.Prepare(ctx, req)
		if err != nil {
			return err
		}
		end := logEnd{exists: reply.GetExists(), last: dfs.Seq(reply.GetLastSeq()), base: dfs.Seq(reply.GetBaseSeq())}
		for _, e := range reply.GetEpochs() {
			end.epochs = append(end.epochs, epoch{dfs.Version(e.GetVersion()), dfs.Seq(e.GetFirstSeq())})
		}
		a.others[i] = peerLog{server, end, reply.GetReady()}
		return nil
	})
}

// forEachPeer calls f concurrently for every other replica. It returns the first failure, in chain
// order, as a *peerError.
func (a *activation) forEachPeer(f func(i int, server dfs.ServerID) error) error {
	servers := a.cfg.replicas[1:]
	errs := make([]error, len(servers))
	var calls sync.WaitGroup
	for i, server := range servers {
		calls.Go(func() { errs[i] = a.c.awaitPeers(func() error { return f(i, server) }) })
	}
	calls.Wait()
	// A peer that knows a newer version makes all other errors irrelevant.
	for i, err := range errs {
		if errors.Is(err, dfserr.ErrStaleVersion) {
			return &peerError{servers[i], err}
		}
	}
	for i, err := range errs {
		if err != nil {
			return &peerError{servers[i], err}
		}
	}
	return nil
}

// maxAdoptedSeq is the longest log that a primary without a replica copies from a peer. The first
// mutations create the replicas one by one, and the previous primary may have died during them
// (docs/design/write-path.md). A longer log means that this server has lost its replica, so
// another server must become primary.
const maxAdoptedSeq = 64

// alignSelf makes the local log equal to the longest one, then applies any seed or truncation.
func (a *activation) alignSelf(ctx context.Context) error {
	c := a.c
	best := -1
	for i, p := range a.others {
		if p.end.exists && compareLogs(p.end, a.bestOf(best)) > 0 && !a.leftOut(p) {
			best = i
		}
	}
	made := a.rep == nil
	if made {
		if best >= 0 && a.others[best].end.last > maxAdoptedSeq {
			return a.localError(dfserr.Errorf(dfserr.ErrNoReplica,
				"chunk %s: other replicas have %d mutations, but this server has no replica",
				c.id, a.others[best].end.last))
		}
		rep, _, err := c.create(a.cfg)
		if err != nil {
			return a.localError(err)
		}
		a.rep = rep
	}
	if best >= 0 {
		p := a.others[best]
		keep, whole := copyPlan(p.end, a.own)
		c.srv.log.Info("primary is copying from a replica with a longer log", "chunk", c.id, "version", a.cfg.version, "server", p.server,
			"from", a.own.last, "to", p.end.last, "full_copy", whole)
		a.kept = keep
		if whole {
			a.kept = 0
		}
		if err := c.pull(ctx, pullRequest{source: p.server, version: a.cfg.version, keep: keep, whole: whole, last: p.end.last}); err != nil {
			if made { // only the peers have data: blame this server, so that they stay in the configuration
				if derr := c.srv.store().Delete(c.id, a.cfg.version); derr != nil {
					c.srv.log.Warn("cannot remove incomplete replica", "chunk", c.id, "error", derr)
				}
				c.setReplica(nil)
				return a.localError(err)
			}
			return err
		}
		a.rep = c.replica()
		if err := a.rep.SetVersion(a.cfg.version, a.cfg.pins...); err != nil { // a whole copy has brought the source's pins
			return a.localError(err)
		}
		for i := range a.others {
			a.others[i].ready = false
		}
	}
	if err := a.checkRequired(); err != nil {
		return a.localError(err)
	}
	if err := a.applySeedAndTruncation(); err != nil {
		return a.localError(err)
	}
	state, err := a.rep.State()
	if err != nil {
		return a.localError(err)
	}
	a.state, a.own = state, endOf(state)
	if state.LastSeq == 0 && !a.first {
		// No fsync covers an empty log, so a power failure would turn a hole into a lost chunk.
		if err := a.rep.Sync(); err != nil {
			return a.localError(err)
		}
	}
	return nil
}

// leftOut reports whether the other replicas may have gone on without the last mutations of p.
//
// Only a primary that has kept running knows which activation has succeeded. But the logs show each
// version for which they were prepared, and for a joining replica that is enough: the master has
// kept members that do not depend on it. Those are no evidence if they lack required mutations,
// because no activation can then have succeeded.
func (a *activation) leftOut(p peerLog) bool {
	if a.rep != nil && outlived(a.own, p.end, a.rep.CaughtUpVersion()) {
		return true
	}
	wentOn := func(member peerLog) bool {
		return !slices.Contains(a.joining, member.server) && member.end.last >= a.requiredSeq &&
			slices.ContainsFunc(member.end.epochs, func(e epoch) bool {
				return e.version < a.cfg.version && outlived(member.end, p.end, e.version)
			})
	}
	own := peerLog{server: a.c.srv.ID(), end: a.own}
	return slices.Contains(a.joining, p.server) && (wentOn(own) || slices.ContainsFunc(a.others, wentOn))
}

// checkRequired fails if the local log, which is now the longest, lacks recorded writes that no
// pending truncation removes. They would read as zeros, and later mutations would hide the loss.
func (a *activation) checkRequired() error {
	state, err := a.rep.State()
	removed := a.cfg.truncVersion != 0 && state.Length >= a.cfg.truncLength && len(a.cfg.pins) == 0 // a snapshot needs them
	if err != nil || (state.LastSeq >= a.requiredSeq || removed) && state.Length >= a.requiredLength {
		return err
	}
	return dfserr.Errorf(dfserr.ErrNoReplica, "every replica has lost recorded writes")
}

// create creates the replica of a new chunk, with its seed. The caller holds the token.
func (c *chunk) create(cfg *chunkConfig) (*store.Replica, store.State, error) {
	version := cfg.version
	if len(cfg.seed) > 0 {
		version = seedVersion
	}
	rep, err := c.srv.store().Create(c.id, version)
	if err != nil {
		return nil, store.State{}, err
	}
	c.setReplica(rep)
	if len(cfg.seed) > 0 {
		err = rep.Append(seedMutation(cfg, version))
	}
	if err == nil && (len(cfg.seed) > 0 || len(cfg.pins) > 0) {
		err = rep.SetVersion(cfg.version, cfg.pins...)
	}
	if err == nil && len(cfg.seed) > 0 {
		err = rep.Sync() // the masters had the seed on stable storage, and drop it once the chunk is in use
	}
	if err != nil {
		return nil, store.State{}, err
	}
	state, err := rep.State()
	return rep, state, err
}

// seedMutation returns the chunk's first mutation, which stores its seed.
func seedMutation(cfg *chunkConfig, version dfs.Version) *store.Mutation {
	return &store.Mutation{
		Kind: store.KindWrite, Version: version, Seq: 1, Seed: version != seedVersion,
		Len: int64(len(cfg.seed)), Data: [][]byte{cfg.seed}, CRCs: dfs.BlockCRCs(0, cfg.seed),
	}
}

// bestOf returns the log of peer i, or the local log if i is negative.
func (a *activation) bestOf(i int) logEnd {
	if i < 0 {
		return a.own
	}
	return a.others[i].end
}

// applySeedAndTruncation appends the seed and the truncation that must precede any other mutation,
// unless the log has them. It syncs them, because the masters had them on stable storage and will
// now drop them.
func (a *activation) applySeedAndTruncation() error {
	state, err := a.rep.State()
	if err != nil {
		return err
	}
	seq := state.LastSeq
	if seq == 0 && len(a.cfg.seed) > 0 { // the replica's creation was interrupted
		seq++
		if err := a.rep.Append(seedMutation(a.cfg, a.cfg.version)); err != nil {
			return err
		}
		state.Length = int64(len(a.cfg.seed))
	}
	if a.cfg.truncVersion > state.TruncVersion {
		seq++
		err := a.rep.Append(&store.Mutation{
			Kind: store.KindTruncate, Version: a.cfg.version, Seq: seq, Off: min(state.Length, a.cfg.truncLength), TruncVersion: a.cfg.truncVersion,
		})
		if err != nil {
			return err
		}
	}
	if seq == state.LastSeq {
		return nil
	}
	return a.rep.Sync()
}

// alignOthers has every other replica catch up with the local log.
func (a *activation) alignOthers(ctx context.Context) error {
	return a.forEachPeer(func(i int, server dfs.ServerID) error {
		p := a.others[i]
		if p.ready {
			return nil
		}
		peer, err := a.c.srv.peer(server)
		if err != nil {
			return err
		}
		keep, whole := copyPlan(a.own, p.end)
		if whole || keep != a.own.last || keep != p.end.last {
			a.c.srv.log.Info("synchronizing replica", "chunk", a.c.id, "version", a.cfg.version, "server", server,
				"last_seq", p.end.last, "keep_seq", keep, "to", a.own.last, "full_copy", whole)
		}
		ctx, cancel := a.c.withCopyTimeout(ctx, a.c.srv.cfg.CopyTimeout)
		defer cancel()
		reply, err := peer.CatchUp(ctx, &dfsv1.CatchUpRequest{
			Config: a.cfg.wire, Source: uint64(a.c.srv.ID()), KeepSeq: uint64(keep), Whole: whole, Activation: a.number, LastSeq: uint64(a.own.last),
		})
		if err != nil {
			return copyOutcome(ctx, err)
		}
		if dfs.Seq(reply.GetLastSeq()) != a.own.last {
			return dfserr.Errorf(dfserr.ErrUnavailable, "copy ended at mutation %d, not %d", reply.GetLastSeq(), a.own.last)
		}
		return nil
	})
}
