package term

import (
	"context"
	"slices"
	"sync"

	dfsv1 "dfs/proto/dfs/v1"
)

// A snapshot must know which files are below its directory when it is committed. HoldMoves
// therefore delays the commands that could bring an existing file there.

// movesFile reports whether a command may give an existing inode a new name.
func movesFile(cmd *dfsv1.Command) bool {
	return cmd.GetRename() != nil || cmd.GetLink() != nil || cmd.GetCommitLength().GetRename() != nil ||
		slices.ContainsFunc(cmd.GetBatch().GetChanges(), isMove) || slices.ContainsFunc(cmd.GetChangeNames().GetChanges(), isMove)
}

func isMove[C interface {
	GetRename() *dfsv1.RenameRequest
	GetLink() *dfsv1.LinkRequest
}](c C) bool {
	return c.GetRename() != nil || c.GetLink() != nil
}

// moveGate counts the moves that are being proposed, and makes new ones wait while it is closed. It
// is a readers-writer lock whose waits end with their contexts. The zero value is open.
type moveGate struct {
	mu      sync.Mutex
	running int           // guarded by mu
	unknown bool          // guarded by mu; a proposer has given up, so its move may be applied later
	opened  chan struct{} // guarded by mu; nil while the gate is open
	drained chan struct{} // guarded by mu; not nil while a holder waits for running to reach 0
}

// lockOpen returns with mu held and the gate open, or with an error and mu released.
func (g *moveGate) lockOpen(ctx context.Context) error {
	for {
		g.mu.Lock()
		opened := g.opened
		if opened == nil {
			return nil
		}
		g.mu.Unlock()
		select {
		case <-opened:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (g *moveGate) enter(ctx context.Context) error {
	if err := g.lockOpen(ctx); err != nil {
		return err
	}
	defer g.mu.Unlock()
	g.running++
	return nil
}

// leave ends a move. applied is false if its outcome is unknown.
func (g *moveGate) leave(applied bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.unknown = g.unknown || !applied
	if g.running--; g.running == 0 && g.drained != nil {
		close(g.drained)
		g.drained = nil
	}
}

// shut closes the gate and waits for the running moves. Unless it fails, the caller must call open.
func (g *moveGate) shut(ctx context.Context) (unknown bool, err error) {
	if err := g.lockOpen(ctx); err != nil {
		return false, err
	}
	g.opened = make(chan struct{})
	if g.running > 0 {
		drained := make(chan struct{})
		g.drained = drained
		g.mu.Unlock()
		select {
		case <-drained:
		case <-ctx.Done():
			g.open(false)
			return false, ctx.Err()
		}
		g.mu.Lock()
	}
	defer g.mu.Unlock()
	return g.unknown, nil
}

// open lets the waiting moves proceed. settled says that all earlier ones have been applied.
func (g *moveGate) open(settled bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.opened)
	g.opened, g.drained, g.unknown = nil, nil, g.unknown && !settled
}

// HoldMoves delays renames and links until release is called. When it returns, the state has all
// that were proposed before.
func (t *Term) HoldMoves(ctx context.Context) (release func(), err error) {
	unknown, err := t.moves.shut(ctx)
	if err != nil {
		return nil, err
	}
	if unknown { // commands are applied in order, so one without effect flushes out the others
		if _, err := t.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_GarbageDone{GarbageDone: &dfsv1.GarbageDoneCommand{}}}); err != nil {
			t.moves.open(false)
			return nil, err
		}
	}
	return func() { t.moves.open(true) }, nil
}
