package testcluster

import (
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// Tests of changes to a file whose chunk is lost, although all its servers are up.

// lostChange is an operation on the lost file /f.
type lostChange struct {
	name    string
	do      func() error
	refused bool   // it needs the lost bytes
	want    []byte // the contents afterwards; nil if a read must still fail
}

// lostChanges returns the operations that leave /f lost, and those that each end the loss.
func lostChanges(ctx context.Context, c *client.Client, data []byte, server client.ServerID) (keeping, ending []lostChange) {
	opened := func(do func(*client.File) error) func() error {
		return func() error {
			f, err := c.OpenFile(ctx, "/f", os.O_RDWR, 0)
			if err != nil {
				return err
			}
			return errors.Join(do(f), f.Close())
		}
	}
	truncate := func(size int64) func() error { return func() error { return c.Truncate(ctx, "/f", size) } }
	keeping = []lostChange{
		{name: "truncate into the loss", refused: true, do: truncate(logHalf + 1)},
		{name: "write", refused: true, do: opened(func(f *client.File) error { return second(f.WriteAt(data[:10], 5)) })},
		{name: "append", refused: true, do: opened(func(f *client.File) error { return second(f.Append(ctx, data[:10])) })},
		{name: "punch", refused: true, do: opened(func(f *client.File) error { return f.Zero(ctx, 5, 10) })},
		{name: "fsync", refused: true, do: opened(func(f *client.File) error { return f.Sync(ctx) })},
		{name: "checksum", refused: true, do: func() error { return second(c.Checksum(ctx, "/f")) }},
		{name: "copy, as concat and clone do", refused: true, do: opened(func(f *client.File) error { return c.PutFile(ctx, "/g", f, 0o644) })},
		{name: "truncate up", do: truncate(3 * logHalf)},
		{name: "write to another chunk", do: opened(func(f *client.File) error { return second(f.WriteAt(data, dfs.DefaultChunkSize)) })},
		{name: "freeze", do: func() error { return errors.Join(c.SetFlags(ctx, "/f", client.Immutable), c.SetFlags(ctx, "/f", 0)) }},
		{name: "snapshot", do: func() error { return second(c.CreateSnapshot(ctx, "/", "later")) }},
		{name: "setrep", do: func() error { return c.SetReplication(ctx, "/f", 2) }},
		{name: "drain", do: func() error { return second(c.Admin().DrainChunkserver(ctx, server, client.DrainOptions{})) }},
		{name: "policy", do: func() error {
			return c.Admin().SetPolicy(ctx, "/", client.Policy{Code: client.Code{Data: 2, Parity: 1}, LessRedundancy: true})
		}},
		{name: "remove", do: func() error { return c.Remove(ctx, "/f") }},
	}
	return keeping, []lostChange{
		{name: "truncate to what is left", want: data[:3], do: truncate(3)},
		{name: "truncate to nothing", want: []byte{}, do: truncate(0)},
		{name: "overwrite", want: data, do: func() error { return c.WriteFile(ctx, "/f", data, 0o644) }},
		{name: "replace", want: []byte("new"), do: func() error { return c.PutFile(ctx, "/f", strings.NewReader("new"), 0o644) }},
	}
}

func (op lostChange) run(ctx context.Context, t *testing.T, c *client.Client) {
	before, err := c.Stat(ctx, "/f")
	check(t, err)
	began := time.Now()
	err = op.do()
	refused := errors.Is(err, syscall.EIO) && strings.Contains(err.Error(), "dfs admin revert")
	check(t, second(c.ReadDir(ctx, "/")))
	if took := time.Since(began); took > 5*time.Second || refused != op.refused || !refused && err != nil {
		t.Errorf("after %v, %s returns %v", took, op.name, err)
	}
	if after, err := c.Stat(ctx, "/f"); refused && (err != nil || after.Size() != before.Size()) {
		t.Errorf("%s is refused, but changes the length (%v)", op.name, err)
	}
	if time.Sleep(10 * time.Second); op.want == nil || op.refused {
		wantLost(ctx, t, c, "/f")
	} else {
		wantContent(ctx, t, c, "/f", op.want)
	}
}

// lose closes the file and restarts its servers. logs has a letter for each replica, primary first:
// s for a log that keeps only the first write, and e for an empty one. meanwhile runs while the
// servers are down.
func (f *unsyncedFile) lose(ctx context.Context, t *testing.T, logs string, meanwhile func()) {
	check(t, f.Close())
	var servers []int
	for i := range logs {
		servers = append(servers, member(ctx, t, f.cl, "/f", i))
	}
	f.cl.kills(ctx, t, servers...)
	for i, s := range servers {
		f.cutLog(t, s, map[byte]int64{'s': f.half, 'e': 0}[logs[i]])
	}
	meanwhile()
	f.cl.starts(ctx, t, servers...)
}

// Most of these changes used to be retried until their timeout, which blocked the whole mount.
func TestChangesOfLostChunk(t *testing.T) {
	suite.Long(t)
	for _, loss := range []string{"sss", "eee", "ess", "see", "sss in a snapshot", "eee in a snapshot", "see in a snapshot"} {
		logs, inSnapshot := strings.CutSuffix(loss, " in a snapshot")
		for i, name := range []string{"shorten", "empty", "overwrite", "replace", "others"} {
			t.Run(loss+"/"+name, func(t *testing.T) {
				withUnsyncedFile(t, 4, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
					f.lose(ctx, t, logs, func() {})
					time.Sleep(5 * time.Second)
					c := f.cl.dial(ctx, t)
					if inSnapshot {
						check(t, second(c.CreateSnapshot(ctx, "/", "s")))
					}
					all, err := c.Admin().Chunks(ctx, "/f")
					check(t, err)
					ops, ending := lostChanges(ctx, c, f.data, all[0].Replicas[0].Server)
					if ending[0].refused = inSnapshot || logs[0] == 'e'; i < len(ending) {
						ops = ending[i : i+1]
					}
					for _, op := range ops {
						op.run(ctx, t, c)
					}
					if inSnapshot {
						wantLost(ctx, t, c, "/.snapshot/s/f")
					}
				})
			})
		}
	}
}

// The leader commits this truncation before it can know of the loss. The snapshot must not get
// zeros for the lost end.
func TestTruncationBeforeLossIsKnown(t *testing.T) {
	suite.Long(t)
	withUnsyncedFile(t, 3, nil, func(ctx context.Context, t *testing.T, f *unsyncedFile) {
		c, done := f.cl.dial(ctx, t), make(chan error, 1)
		f.lose(ctx, t, "sss", func() {
			time.Sleep(45 * time.Second)
			check(t, second(c.CreateSnapshot(ctx, "/", "s")))
			go func() { done <- c.Truncate(ctx, "/f", 3) }()
			time.Sleep(time.Second)
		})
		if err := <-done; !errors.Is(err, dfserr.ErrUnsyncedLost) {
			t.Errorf("the truncation returns %v", err)
		}
		time.Sleep(5 * time.Second)
		wantLost(ctx, t, c, "/.snapshot/s/f")
		check(t, second(c.Admin().RevertFile(ctx, "/f", client.RevertOptions{})))
		wantContent(ctx, t, c, "/f", f.data[:3])
		wantLost(ctx, t, c, "/.snapshot/s/f")
	})
}
