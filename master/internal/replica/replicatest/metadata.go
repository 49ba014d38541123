package replicatest

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// format creates a state machine of the highest apply level.
func (c *Cluster) format(id dfs.ClusterID) {
	db, err := kv.Open(c.t.TempDir(), kv.Options{CacheBytes: 64 * dfs.KiB, MemtableBytes: 1})
	c.Must(err)
	c.t.Cleanup(func() { c.Must(db.Close()) })
	c.fsm = fsm.New(db, fsm.Config{CacheBytes: dfs.MiB, OnFail: func(err error) { c.t.Errorf("the state machine has stopped: %v", err) }})
	c.Apply(&dfsv1.Command{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: uint64(id)}}})
	c.Apply(&dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: fsm.Level}}})
}

// Apply commits a command that must succeed. It is not a Call.
func (c *Cluster) Apply(cmd *dfsv1.Command) *dfsv1.Result {
	c.t.Helper()
	res, err := c.apply(cmd)
	c.Must(err)
	return res
}

func (c *Cluster) apply(cmd *dfsv1.Command) (*dfsv1.Result, error) {
	cmd = proto.CloneOf(cmd)
	cmd.TimeNs = time.Now().UnixNano()
	data, err := fsm.Encode(cmd)
	if err != nil {
		return nil, err
	}
	c.applying <- struct{}{}
	defer func() { <-c.applying }()
	res, ok := c.fsm.Apply(&raft.Log{Index: uint64(c.fsm.Applied()) + 1, Type: raft.LogCommand, Data: data}).(*dfsv1.Result)
	if !ok {
		return nil, c.fsm.Err()
	}
	return res, fsm.ResultError(res)
}

// metadata implements records.Metadata for one term.
type metadata struct {
	c    *Cluster
	term context.Context
}

func (m metadata) View() (*fsm.View, error) {
	if err := m.c.dispatch(m.term, &Call{Method: "View"}); err != nil {
		return nil, err
	}
	return m.c.fsm.View()
}

func (m metadata) Propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	_, method, _ := strings.Cut(fmt.Sprintf("%T", cmd.GetOp()), "Command_")
	if method == "GarbageDone" && len(cmd.GetGarbageDone().GetItems()) == 0 {
		method = "Barrier"
	}
	call := &Call{Method: method, Request: cmd, run: func() (proto.Message, error) { return m.c.apply(cmd) }}
	err := m.asLeader(ctx, call)
	res, _ := call.Reply.(*dfsv1.Result)
	return res, err
}

func (m metadata) ReadBarrier(ctx context.Context) (dfs.Index, error) {
	err := m.asLeader(ctx, &Call{Method: "ReadBarrier"})
	return m.c.fsm.Applied(), err
}

func (m metadata) AwaitCheck(ctx context.Context) error {
	return m.asLeader(ctx, &Call{Method: "AwaitCheck"})
}

// asLeader dispatches a call that ends with the term.
func (m metadata) asLeader(ctx context.Context, call *Call) error {
	if m.term.Err() != nil {
		return dfserr.Errorf(dfserr.ErrNotLeader, "the term has ended")
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.term, cancel)()
	return m.c.dispatch(ctx, call)
}
