package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// Tests of disks that fail or have unreadable sectors.

// TestUnreadableSectorIsRepaired: part of a replica becomes unreadable. The scrubber detects that,
// and the replica is repaired.
func TestUnreadableSectorIsRepaired(t *testing.T) {
	suite.Long(t)
	for _, servers := range []int{3, 4} {
		t.Run(fmt.Sprint(servers), func(t *testing.T) {
			bad := vfstest.NewInject(vfstest.NewMem())
			cfg := Config{Chunkservers: servers, Chunkserver: func(i int, c *chunkserver.Config) {
				c.ScrubInterval, c.PackAfter = 5*time.Minute, -1
				if i == 0 {
					c.Disks[0].FS = bad
				}
			}}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c, want := cl.dial(ctx, t), pattern(dfs.MiB, 1)
				spoilt := map[string]bool{} // until another file replaces it
				for i := range 4 {
					mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), want)
					k, err := c.Admin().Chunks(ctx, fmt.Sprint("/f", i))
					check(t, err)
					spoilt[fmt.Sprintf("chunks/%02x/%s", uint8(k[0].Chunk), k[0].Chunk)] = true
				}
				time.Sleep(time.Minute)
				bad.SetFaults(func(op vfstest.Op) *vfstest.Fault {
					names := strings.Fields(op.Name)
					switch last := names[len(names)-1]; {
					case op.Kind == vfstest.OpRename, op.Kind == vfstest.OpRemove:
						delete(spoilt, last)
					case op.Kind == vfstest.OpRead && spoilt[last] && op.Off+int64(op.Len) > 500_000 && op.Off < 504_096:
						return &vfstest.Fault{Err: vfs.ErrIO}
					}
					return nil
				})
				for i := range 4 {
					wantContent(ctx, t, c, fmt.Sprint("/f", i), want)
				}
				time.Sleep(10 * time.Minute) // two rounds of the scrubber
				r := awaitIdle(t, c, 10*time.Minute)
				if r.UnderReplicated+r.Corrupt > 0 {
					t.Errorf("under-replicated %d, corrupt %d", r.UnderReplicated, r.Corrupt)
				}
				for i := range 4 {
					k, err := c.Admin().Chunks(ctx, fmt.Sprint("/f", i))
					check(t, err)
					name := fmt.Sprintf("chunks/%02x/%s", uint8(k[0].Chunk), k[0].Chunk)
					if spoilt[name] && slices.ContainsFunc(k[0].Replicas, func(r client.ReplicaInfo) bool { return r.Addr == ChunkserverHost(0)+":7410" }) {
						t.Errorf("/f%d counts on a replica that cannot be read", i)
					}
				}
			})
		})
	}
}

// TestUnreadableRemainder: a chunkserver returns after a long absence with an unreadable replica
// that is no longer needed. That blocks nothing, and the replica is deleted.
func TestUnreadableRemainder(t *testing.T) {
	suite.Long(t)
	bad := vfstest.NewInject(vfstest.NewMem())
	cfg := Config{Chunkservers: 4, Chunkserver: func(i int, c *chunkserver.Config) {
		c.PackAfter = -1
		if i == 0 {
			c.Disks[0].FS = bad
		}
	}}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		log := func(path string) string {
			k, err := c.Admin().Chunks(ctx, path)
			check(t, err)
			return fmt.Sprintf("chunks/%02x/%s", uint8(k[0].Chunk), k[0].Chunk)
		}
		mustWriteFile(ctx, t, c, "/everywhere", now)
		check(t, c.SetReplication(ctx, "/everywhere", 4))
		awaitIdle(t, c, time.Minute)
		left := map[string]bool{}
		for i := range 4 {
			path := fmt.Sprint("/f", i)
			mustWriteFile(ctx, t, c, path, now)
			if _, err := bad.Stat(log(path)); err == nil {
				left[log(path)] = true
			}
		}
		cl.kills(ctx, t, 0)
		time.Sleep(5 * time.Minute)
		bad.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpRead && left[op.Name] {
				return &vfstest.Fault{}
			}
			return nil
		})
		cl.starts(ctx, t, 0)
		if r := awaitIdle(t, c, 20*time.Second); r.UnderReplicated > 0 {
			t.Errorf("under-replicated %d; %s", r.UnderReplicated, states(ctx, t, c, "/everywhere"))
		}
		time.Sleep(15 * time.Minute)
		for name := range left {
			if _, err := bad.Stat(name); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s is still there: %v", name, err)
			}
		}
	})
}

// TestFailedDiskIsReplaced: a write to a disk fails. Its replicas are re-created elsewhere,
// including those of idle files, and of single-replica files while the disk is still readable.
func TestFailedDiskIsReplaced(t *testing.T) {
	suite.Long(t)
	for _, kind := range []string{"writes fail", "all fails", "writes fail, restarted", "all fails, restarted"} {
		t.Run(kind, func(t *testing.T) {
			bad := vfstest.NewInject(vfstest.NewMem())
			cfg := Config{Chunkservers: 4, Chunkserver: func(i int, c *chunkserver.Config) {
				c.ScrubInterval = 5 * time.Minute
				if i == 0 {
					c.Disks[0].FS = bad
				}
			}}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				for i := range 4 {
					mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), now)
					f, err := c.CreateFile(ctx, fmt.Sprint("/one", i), 1, 0o644, client.CreateOptions{Replication: 1})
					check(t, err)
					_, err = f.Write(now)
					check(t, errors.Join(err, f.Sync(ctx), f.Close()))
				}
				time.Sleep(time.Minute) // the files become idle
				bad.SetFaults(func(op vfstest.Op) *vfstest.Fault {
					if op.Kind.Mutates() || strings.HasPrefix(kind, "all") {
						return &vfstest.Fault{Err: vfs.ErrIO}
					}
					return nil
				})
				for i := range 12 { // others go on
					_ = c.WriteFile(ctx, fmt.Sprint("/g", i), now, 0o644)
				}
				if strings.HasSuffix(kind, "restarted") {
					cl.kills(ctx, t, 0)
					short, cancel := context.WithTimeout(ctx, 5*time.Second)
					err := cl.StartChunkserver(short, 0)
					cancel()
					if all := strings.HasPrefix(kind, "all"); (err != nil) != all {
						t.Fatalf("start with the bad disk: %v", err)
					}
				}
				time.Sleep(6 * time.Minute)
				for i := range 4 {
					for _, path := range []string{fmt.Sprint("/f", i), fmt.Sprint("/one", i)} {
						k, err := c.Admin().Chunks(ctx, path)
						check(t, err)
						if slices.ContainsFunc(k[0].Replicas, func(r client.ReplicaInfo) bool { return r.Addr == ChunkserverHost(0)+":7410" }) && (len(k[0].Replicas) > 1 || !strings.HasPrefix(kind, "all")) {
							t.Errorf("%s counts on a replica on a condemned disk: %s", path, k[0].Replicas[0].State)
						}
					}
					wantContent(ctx, t, c, fmt.Sprint("/f", i), now)
				}
			})
		})
	}
}

// TestWholeOnesComeBack: a replica with a bad block has replaced intact ones while their servers
// were away. When they return, the file is intact again.
func TestWholeOnesComeBack(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, want := cl.dial(ctx, t), pattern(4*dfs.MiB, 1)
		mustWriteFile(ctx, t, c, "/f", want)
		time.Sleep(2 * time.Minute)
		first, second, last := member(ctx, t, cl, "/f", 0), member(ctx, t, cl, "/f", 1), member(ctx, t, cl, "/f", 2)
		flip(t, cl, last, want, dfs.MiB)
		cl.kills(ctx, t, first, second)
		time.Sleep(2 * time.Minute) // longer than dead_after
		f, err := c.OpenFile(ctx, "/f", os.O_RDWR, 0)
		check(t, err)
		if _, err := f.WriteAt(want[:100], 0); err == nil {
			t.Error("a write with one replica has succeeded")
		}
		_ = f.Close() // it reports the write error again
		cl.starts(ctx, t, first, second)
		if r := awaitIdle(t, c, 30*time.Minute); r.UnderReplicated+r.Missing+r.Corrupt > 0 {
			t.Errorf("all are back: under-replicated %d, missing %d, corrupt %d;%s", r.UnderReplicated, r.Missing, r.Corrupt, states(ctx, t, c, "/f"))
		}
		wantContent(ctx, t, c, "/f", want)
	})
}

// TestRepairIsNotBlocked: a bad disk has damaged many single-replica files beyond repair. They must
// not block the repair of a file whose three replicas are each damaged at a different offset.
func TestRepairIsNotBlocked(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) { c.ScrubInterval, c.PackAfter = 5*time.Minute, -1 }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for i := range 257 {
			path, text := fmt.Sprint("/scratch", i), pattern(3*dfs.BlockSize, uint64(1000+i))
			f, err := c.CreateFile(ctx, path, os.O_RDWR, 0o644, client.CreateOptions{Replication: 1})
			check(t, err)
			_, err = f.Write(text)
			check(t, errors.Join(err, f.Sync(ctx), f.Close()))
			k, err := c.Admin().Chunks(ctx, path)
			check(t, err)
			corruptReplica(t, cl, cl.index(t, k[0].Replicas[0].Server), k[0].Chunk, text, dfs.BlockSize)
		}
		want := pattern(dfs.MiB, 1)
		mustWriteFile(ctx, t, c, "/f", want)
		time.Sleep(time.Minute)
		k, err := c.Admin().Chunks(ctx, "/f")
		check(t, err)
		for i := range 3 {
			corruptReplica(t, cl, i, k[0].Chunk, want, (10+20*i)*dfs.BlockSize)
		}
		time.Sleep(12 * time.Minute)
		wantContent(ctx, t, c, "/f", want)
		if got := statesOf(ctx, t, c, "/f"); slices.Contains(got, client.ReplicaCorrupt) {
			t.Errorf("the file with three replicas is still damaged: %v", got)
		}
	})
}

// corruptReplica flips a bit in a chunk's replica, at an offset in its data.
func corruptReplica(t *testing.T, cl *Cluster, server int, id dfs.ChunkID, holds []byte, off int) {
	t.Helper()
	check(t, cl.Disk(server).(*vfstest.Mem).Corrupt(fmt.Sprintf("chunks/%02x/%s", uint8(id), id), func(b []byte) { b[bytes.Index(b, holds[off:off+64])] ^= 1 }))
}
