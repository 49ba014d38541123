package raftlog

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Node is one master's member of the Raft group. All methods are safe for concurrent use.
type Node struct {
	cfg    Config
	latch  *latch
	raft   *raft.Raft
	log    *logCache
	stable *stableStore
	snaps  *snapshotStore
	fsm    *stateMachine
	trans  *peerTransport
	layer  *layer
	lock   vfs.Unlocker

	backlog *backlog // between Raft and fsm

	proposals        chan *proposal
	transfers        chan *transfer
	snapshotRequests chan chan error // served by snapshotLoop
	inFlight         chan proposed
	barrier          barrier
	leading          atomic.Pointer[leadership]
	leaderMu         sync.Mutex
	leaderChanged    async.Broadcast // notified when leading changes. Guarded by leaderMu.

	notify   chan bool
	intake   context.Context // proposals are accepted until it ends
	stopIn   context.CancelFunc
	pipeline sync.WaitGroup  // the proposer and the completer
	ctx      context.Context // stops the other loops
	stop     context.CancelFunc
	wg       sync.WaitGroup
	closing  sync.Once
	closeErr error
}

// leadership is a term in which this node is the leader and has committed an entry. All entries up
// to barrier have been applied.
type leadership struct {
	term    uint64
	barrier dfs.Index
}

// Open recovers what is on disk and joins the group. It returns before a leader is known: see
// IsLeader. Errors wrap ErrInvalid for a bad Config, ErrInUse when another process has the
// directory, ErrCorrupt when what is on disk must not be used (the text says what is damaged or
// missing), and ErrFormat for an unknown format.
func Open(ctx context.Context, cfg Config) (_ *Node, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	n := &Node{
		cfg:              cfg,
		latch:            newLatch(cfg.Logger),
		proposals:        make(chan *proposal, maxAppendEntries),
		transfers:        make(chan *transfer),
		snapshotRequests: make(chan chan error),
		inFlight:         make(chan proposed, 4*maxAppendEntries),
		notify:           make(chan bool, 64),
	}
	n.ctx, n.stop = context.WithCancel(context.WithoutCancel(ctx))
	n.intake, n.stopIn = context.WithCancel(n.ctx)
	defer func() {
		if err != nil {
			err = errors.Join(err, n.shut())
		}
	}()
	if err := n.openStores(ctx); err != nil {
		return nil, err
	}
	if n.layer, err = listen(ctx, cfg, n.latch); err != nil {
		return nil, err
	}
	n.layer.isSoleVoter = n.isSoleVoter
	n.trans = &peerTransport{
		logger: cfg.Logger, ctx: n.ctx, mayVote: n.mayVote, layer: n.layer,
		rpcs: make(chan raft.RPC), heartbeats: make(chan raft.RPC, 1), acked: make(chan struct{}, 1), acks: make(map[raft.ServerID]ack),
		tips: make(map[raft.ServerID]logTip), early: make(map[raft.ServerID]*earlyMessage), idleSenders: make(chan func()),
		echoes: make(map[raft.ServerID]echo),
	}
	n.log.watch, n.log.sendEarly = n.trans.watchAppend, n.trans.sendEarly
	n.trans.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                  n.layer,
		MaxPool:                 4,
		MaxRPCsInFlight:         1, // Raft's pipeline can stall permanently (hashicorp/raft#612)
		Timeout:                 rpcTimeout,
		Logger:                  libraryLogger{cfg.Logger},
		MsgpackUseNewTimeFormat: true,
	})
	n.wg.Go(n.trans.forward)
	conf := cfg.raftConfig(n.notify)
	if cfg.Bootstrap {
		if err := n.bootstrap(conf); err != nil {
			return nil, err
		}
	}
	if err := n.latch.err(); err != nil {
		return nil, err
	}
	n.backlog = newBacklog(n.fsm, n.trans.heardIn)
	n.raft, err = raft.NewRaft(conf, n.backlog, n.log, n.stable, n.snaps, n.trans)
	if err != nil {
		return nil, fmt.Errorf("raftlog: start: %w", errors.Join(n.latch.err(), err))
	}
	n.trans.raft.Store(n.raft)
	n.barrier.init()
	n.pipeline.Go(n.propose)
	n.pipeline.Go(n.complete)
	n.wg.Go(n.leadershipLoop)
	n.wg.Go(n.electionLoop)
	n.wg.Go(n.barrierLoop)
	n.wg.Go(n.snapshotLoop)
	n.wg.Go(func() { n.backlog.run(n.ctx) })
	return n, n.campaignIfSoleVoter()
}

// mayVote returns an error while this node lacks entries that it is known to have stored before.
func (n *Node) mayVote() error {
	r := n.trans.raft.Load()
	if r == nil {
		return dfserr.Errorf(dfserr.ErrUnavailable, "master %s is starting", n.cfg.ID)
	}
	if had, last := n.layer.minIndex.Load(), r.LastIndex(); last < had {
		return dfserr.Errorf(dfserr.ErrUnavailable,
			"master %s had entries up to %d, but restarted with only %d: "+
				"its disk is an old copy, and it will not vote until it has caught up",
			n.cfg.ID, had, last)
	}
	return nil
}

// isSoleVoter returns this node's last index, and whether it is the only voter.
func (n *Node) isSoleVoter() (last uint64, is bool) {
	r := n.trans.raft.Load()
	if r == nil {
		return 0, false
	}
	voters := slices.DeleteFunc(slices.Clone(r.GetConfiguration().Configuration().Servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
	return r.LastIndex(), len(voters) == 1 && voters[0].ID == raft.ServerID(n.cfg.ID)
}

// campaignIfSoleVoter starts an election at once if this node is the only voter, which has no
// leader to wait for.
func (n *Node) campaignIfSoleVoter() error {
	if _, alone := n.isSoleVoter(); !alone {
		return nil
	}
	answer := make(chan raft.RPCResponse, 1)
	select {
	case n.trans.rpcs <- raft.RPC{Command: timeoutNow(), RespChan: answer}:
		<-answer
	case <-n.latch.ch:
	}
	return n.latch.err()
}

// openStores opens everything on disk and brings the state up to the newest snapshot.
func (n *Node) openStores(ctx context.Context) error {
	cfg := n.cfg
	if cfg.Dir != "" {
		if err := mkdirDurable(cfg.FS, cfg.Dir); err != nil {
			return err
		}
	}
	lock, err := cfg.FS.Lock(path.Join(cfg.Dir, "LOCK"))
	if err != nil {
		return dfserr.Errorf(dfserr.ErrInUse, "raft directory %q (%v)", cfg.Dir, err)
	}
	n.lock = lock
	segments, err := openLog(cfg.FS, cfg.Dir, cfg.SegmentBytes, n.latch, cfg.Logger)
	if err != nil {
		return err
	}
	n.log = &logCache{segmentLog: segments}
	if n.stable, err = openStable(cfg.FS, cfg.Dir, n.latch); err != nil {
		return err
	}
	if err := n.checkEnd(); err != nil {
		return err
	}
	if n.snaps, err = openSnapshots(ctx, cfg, n.latch, n.log); err != nil {
		return err
	}
	n.log.snaps = n.snaps
	n.log.keepFrom = n.snaps.checkpointIndex
	n.log.trailing = func() uint64 {
		if n.log.singleServer.Load() {
			return 0
		}
		return cfg.TrailingEntries
	}
	n.fsm = &stateMachine{cfg: cfg, latch: n.latch, snaps: n.snaps}
	n.fsm.applied.init(cfg.State.Applied())
	return n.recover(ctx)
}

// Failed returns a channel that is closed when the node has failed permanently, by a disk error or
// corruption. The process must then exit; Err says why.
func (n *Node) Failed() <-chan struct{} { return n.latch.ch }

// Err returns why the node failed, or nil.
func (n *Node) Err() error { return n.latch.err() }

// ID returns Config.ID.
func (n *Node) ID() string { return n.cfg.ID }

// Addr returns the address at which this node listens for other masters.
func (n *Node) Addr() string { return n.layer.Listener.Addr().String() }

// Applied returns the index of the newest entry applied here.
func (n *Node) Applied() dfs.Index { return n.fsm.applied.get() }

// Last returns the index of the newest entry in this node's log.
func (n *Node) Last() dfs.Index { return dfs.Index(n.raft.LastIndex()) }

// Committed returns the commit index as far as this node knows it.
func (n *Node) Committed() dfs.Index { return dfs.Index(n.raft.CommitIndex()) }

// Term returns the current term.
func (n *Node) Term() uint64 { return n.raft.CurrentTerm() }

// Snapshot takes a snapshot now, without waiting for SnapshotEntries, and lets the log shrink
// accordingly. It returns nil when there is nothing new, and ErrUnavailable when the node is
// closed.
func (n *Node) Snapshot(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case n.snapshotRequests <- done:
	case <-ctx.Done():
		return ctx.Err()
	case <-n.ctx.Done():
		return errClosed()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *Node) snapshot() error {
	err := n.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return n.translate(err)
}

// snapshotLoop takes a snapshot on request, when enough of the log could be dropped, and when the
// state of the last snapshot, which a new follower would need, is no longer pinned.
func (n *Node) snapshotLoop() {
	tick := time.NewTicker(n.cfg.SnapshotInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case done := <-n.snapshotRequests:
			done <- n.snapshot()
			continue
		case <-n.ctx.Done():
			return
		}
		rec, _ := n.snaps.newest()
		last := n.raft.LastIndex() // the log's own LastIndex can block on disk I/O
		if last <= rec.index || n.fsm.replaying() || last-rec.index < n.cfg.SnapshotEntries && !n.snaps.checkpointDue() && !n.snaps.unpinned() {
			continue
		}
		if err := n.snapshot(); err != nil && n.ctx.Err() == nil {
			n.cfg.Logger.Warn("cannot compact the raft log yet", "error", err)
		}
	}
}

// Close stops the node, without removing it from the group, and closes its files. It waits for
// every goroutine. It does not close State.
func (n *Node) Close() error {
	n.closing.Do(func() { n.closeErr = n.shut() })
	return n.closeErr
}

// shut undoes whatever part of Open has completed.
func (n *Node) shut() error {
	var errs []error
	if n.snaps != nil {
		n.snaps.stop() // a checkpoint in progress would delay the shutdown
	}
	// Raft would wait for each exchange with a silent master, and for a quorum for each proposal.
	// Without connections, the exchanges fail and a leader steps down.
	if n.layer != nil {
		n.layer.hangUp()
	}
	// Stop the loops next: Raft answers their requests while it runs, but drops some when it shuts
	// down.
	n.stopIn()
	n.pipeline.Wait()
	n.stop()
	n.wg.Wait()
	if n.raft != nil {
		errs = append(errs, n.raft.Shutdown().Error()) // also closes the transport
		n.trans.senders.Wait()
		n.backlog.flush()
	} else if n.trans != nil {
		errs = append(errs, n.trans.Close())
	}
	if n.snaps != nil {
		n.snaps.close()
	}
	if n.log != nil {
		if n.stable != nil && n.raft != nil && n.latch.err() == nil {
			errs = append(errs, n.stable.markEnd(n.log.tail()))
		}
		errs = append(errs, n.log.close())
	}
	if n.lock != nil {
		errs = append(errs, n.lock.Close())
	}
	return errors.Join(errs...)
}
