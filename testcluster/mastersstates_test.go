package testcluster

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/fsm"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestStateDiffers makes the leader's state diverge from the other two masters'. It transfers
// leadership, exits, and copies their state when it restarts.
func TestStateDiffers(t *testing.T) {
	suite.Long(t)
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		leads := cl.leader()
		odd, third := (leads+1)%3, masterHost((leads+2)%3)
		cl.Net.Pause(third) // so that the diverging master has the next entry without knowing that it is committed
		check(t, c.Mkdir(ctx, "/lost", 0o755))
		cl.killMaster(odd)
		cl.Net.Resume(third)
		misapply(t, filepath.Join(cl.masterDir(odd), "state"))
		check(t, c.Mkdir(ctx, "/made", 0o755))
		check(t, cl.startMaster(ctx, odd))
		for cl.leader() != odd {
			time.Sleep(time.Second)
			check(t, unlessRefused(c.Admin().TransferLeadership(ctx, cl.Masters()[odd])))
		}
		for i := 0; cl.masters[odd].running.Err() == nil; i++ {
			if i == 5000 {
				t.Fatal("a state that differs is not found")
			}
			_ = c.Mkdir(ctx, fmt.Sprint("/", i), 0o755) // the namespace may differ while it leads
			time.Sleep(10 * time.Millisecond)
		}
		cl.killMaster(odd)
		check(t, cl.startMaster(ctx, odd))
		for cl.voters() < 3 {
			time.Sleep(time.Second)
		}
		wantVoters(ctx, t, c, cl.Masters()...)
		check(t, unlessRefused(c.Admin().TransferLeadership(ctx, cl.Masters()[odd])))
		time.Sleep(time.Minute) // until each has reported it
		for _, name := range []string{"/lost", "/made"} {
			if _, err := c.Stat(ctx, name); err != nil {
				t.Error(err)
			}
		}
		all, err := c.Admin().Masters(ctx)
		check(t, err)
		for _, m := range all {
			if m.Differs {
				t.Errorf("%s still differs", m.Addr)
			}
		}
	})
}

// misapply puts a command into a master's state in place of the next one of its log.
func misapply(t *testing.T, dir string) {
	db, err := kv.Open(dir, kv.Options{})
	check(t, err)
	command, err := fsm.Encode(&dfsv1.Command{Header: &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}}, Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{
		Parent: &dfsv1.Ref{Inode: uint64(dfs.RootInode)}, Name: []byte("wrong"), Mode: 0o040755,
	}}})
	check(t, err)
	f := fsm.New(db, fsm.Config{})
	f.Apply(&raft.Log{Index: uint64(db.Applied()) + 1, Type: raft.LogCommand, Data: command})
	check(t, f.Err())
	check(t, db.Close())
}
