package patching

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// change makes a random change to the file, through f or by name.
func (s *site) change(r *rand.Rand, f *client.File) {
	off := max(0, r.Int64N(5)*dfs.MiB+r.Int64N(3)*(r.Int64N(40_000)-20_000))
	n := 1 + r.Int64N([]int64{100, 5000, 150_000}[r.IntN(3)])
	switch name := []string{"user.a", "trusted.b"}[r.IntN(2)]; r.IntN(16) {
	case 0:
		s.check(f.Truncate(s.ctx, off))
	case 1: // the file becomes inline
		s.check(f.Truncate(s.ctx, 0))
		s.check(s.c.WriteFile(s.ctx, "/d/f", noise(n%dfs.InlineMax, r.Int()), 0o644))
	case 2: // the length stays
		size := s.attr("/d/f").Size
		s.check(f.Truncate(s.ctx, off))
		s.check(f.Truncate(s.ctx, size))
	case 3, 4:
		s.check(f.Zero(s.ctx, off, n))
	case 5:
		s.check(f.WriteAt(make([]byte, n), off))
	case 6:
		s.check(s.c.Chown(s.ctx, "/d/f", r.IntN(2), r.IntN(2)))
		s.check(s.c.Chmod(s.ctx, "/d/f", client.FileMode(0o100000|r.Uint32N(0o10000))))
	case 7:
		if s.c.Removexattr(s.ctx, "/d/f", name) != nil || r.IntN(2) == 0 {
			s.check(s.c.Setxattr(s.ctx, "/d/f", name, noise(n%3, r.Int()), 0))
		}
	case 8:
		s.check(s.c.SetACL(s.ctx, "/d/f", aclFor(r.Uint32N(9))[:4*r.IntN(2)]))
	default:
		s.check(f.WriteAt(noise(n, r.Int()), off))
	}
}

func aclFor(uid uint32) []client.ACLEntry {
	return []client.ACLEntry{{Tag: client.ACLOwner, Perm: 6}, {Tag: client.ACLUser, ID: uid, Perm: 4}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther}}
}

// Both sides change between rounds, and the source's writer often stays open across snapshots.
func TestRandomPatches(t *testing.T) {
	for seed := range suite.SeedRange(t, 3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			run(t, 1, func(s *sites) {
				r := rand.New(rand.NewPCG(seed, 0))
				s.to.write(dfs.MiB<<(seed%3), 0)
				f := s.open(2 * dfs.MiB)
				for range suite.Effort(20, 300) {
					for range r.IntN(5) {
						s.change(r, f)
					}
					if r.IntN(3) == 0 {
						own := s.to.open(0)
						s.to.change(r, own)
						s.check(own.Close())
					}
					closes := r.IntN(2) == 0
					if closes {
						s.check(f.Close())
						f = s.open(0)
					}
					if r.IntN(20) == 0 {
						time.Sleep(time.Minute) // for packing
					}
					s.round(closes)
					s.verify()
				}
				s.check(f.Close())
			})
		})
	}
}

func TestAllKindsOfInodes(t *testing.T) {
	run(t, 1, func(s *sites) {
		c, ctx := s.c, s.ctx
		s.check(s.to.c.SetDefaultACL(ctx, "/d", aclFor(1))) // the copies must inherit nothing but the policy
		s.check(s.to.c.SetFlags(ctx, "/d", client.NoDump))
		kinds := map[string]fs.FileMode{"dir": fs.ModeDir, "fifo": fs.ModeNamedPipe, "socket": fs.ModeSocket, "device": fs.ModeDevice, "f": 0}
		for name, kind := range kinds {
			s.check(c.Inodes().Make(ctx, client.Caller{}, s.attr("/d").Inode, []byte(name), client.NewNode{Mode: client.StatMode(kind), Rdev: uint32(kind & fs.ModeDevice)}))
			s.check(c.Chown(ctx, "/d/"+name, 7, 8))
			s.check(c.Chmod(ctx, "/d/"+name, fs.ModeSetuid|0o751))
			s.check(c.Setxattr(ctx, "/d/"+name, "trusted.x", nil, 0))
		}
		kinds["link"] = fs.ModeSymlink
		s.check(c.Symlink(ctx, ".", "/d/link"))
		s.check(c.SetDefaultACL(ctx, "/d", aclFor(1)))
		s.check(c.SetDefaultACL(ctx, "/d/dir", aclFor(2)))
		s.check(c.SetFlags(ctx, "/d/dir", client.AppendOnly))
		fill := func(flags client.Flags, sizes ...int64) { // together, the values almost reach the limit
			s.check(c.SetFlags(ctx, "/d/f", 0))
			s.write(0, 10, 0)
			for i, size := range slices.Backward(sizes) {
				s.check(c.Setxattr(ctx, "/d/f", fmt.Sprint("user.", i), noise(size, i), 0))
			}
			s.check(c.SetFlags(ctx, "/d/f", flags))
		}
		fill(client.Immutable, 0, 60_000, 60_000, 60_000, 60_000)
		s.check(s.to.c.Admin().SetPolicy(ctx, "/d", client.Policy{Replication: 2}))
		old := path.Dir(s.snapshot()) + "/"
		for name := range kinds {
			made, err := s.p.Create(ctx, s.attr(old+name), s.to.attr("/d"), name)
			s.check(err)
			s.wantEqual(old+name, "/d/"+name, true)
			if changed, err := s.p.Patch(ctx, s.attr(old+name), made, nil); changed || err != nil || s.to.attr("/d/"+name).Version != made.Version {
				s.t.Errorf("%s is equal, but: changed %v, %v", name, changed, err)
			}
		}
		if got := s.to.attr("/d/f").Replication; got != 2 {
			s.t.Errorf("the copy has the replication %d", got)
		}
		fill(client.Immutable|client.NoAtime, 60_000, 60_000, 60_000, 60_000, 0)
		s.round(true)
		s.check(s.p.SetFlags(ctx, s.to.attr("/d/f"), client.Immutable))
		s.round(true)
		for _, from := range []string{old + "fifo", "/d/f"} {
			if _, err := s.p.Patch(ctx, s.attr(from), s.to.attr("/d/f"), nil); !errors.Is(err, client.ErrInvalid) {
				s.t.Errorf("from %s: %v", from, err)
			}
		}
		for _, name := range []string{"", "..", "dir/x", "f"} {
			if _, err := s.p.Create(ctx, s.attr(old+"f"), s.to.attr("/d"), name); err == nil {
				s.t.Errorf("%q was created", name)
			}
		}
	})
}

func TestCosts(t *testing.T) {
	suite.NoRace(t)
	run(t, 1, func(s *sites) {
		const roundTrip = 50 * time.Millisecond
		size, chunk := suite.Effort[int64](32*dfs.MiB, dfs.GiB), suite.Effort[int64](8*dfs.MiB, 64*dfs.MiB)
		for off := int64(0); off < size; off += chunk {
			s.write(chunk, chunk, off)
		}
		s.Net.SetRate(s.host, 10e9/8)
		for _, host := range s.hosts() {
			s.Net.SetDelay(host, s.host, roundTrip)
		}
		stored := func() (n int64) {
			for _, k := range s.to.chunks() {
				n += k.Replicas[0].DiskBytes
			}
			return n
		}
		began := time.Now()
		s.atMost("bytes for the first copy", s.round(true), size+size/100)
		s.atMost("its round trips", int64(time.Since(began)/roundTrip), 20+size/(8*dfs.MiB))
		s.atMost("bytes for a full comparison", s.verify(), size/1024)

		r, offsets := suite.Rand(t), make([]int64, size*1000/dfs.GiB)
		for i := range offsets {
			offsets[i] = r.Int64N(size/dfs.BlockSize) * dfs.BlockSize
		}
		s.write(0, dfs.BlockSize, offsets...)
		written, before, began := int64(len(offsets))*dfs.BlockSize, stored(), time.Now()
		s.atMost("bytes for random writes", s.round(true), 2*written)
		s.atMost("their round trips", int64(time.Since(began)/roundTrip), 20+int64(len(offsets))/8)
		s.atMost("growth of the replicas", stored()-before, written*5/4)

		s.count("Digest")
		s.to.count("Digest")
		s.write(0, 1, size/2)
		s.round(true)
		s.atMost("calls of Digest for one write", int64(max(s.count("Digest"), s.to.count("Digest"))), chunk/dfs.MaxDigest+1)

		s.to.write(0, 100, 5) // a promotion undoes this within one cluster
		own, kept := s.to.dial(), s.to.attr(s.pair[1])
		s.check(client.NewPatcher(own, own, nil).Patch(s.ctx, kept, s.to.attr("/d/f"), &client.PatchBase{From: kept, To: kept}))
		s.atMost("calls of Digest for a promotion", int64(s.to.count("Digest")), 2*(chunk/dfs.MaxDigest+1))
		s.wantEqual(s.pair[0], "/d/f", true)
	})
}

func TestHugeSparseFile(t *testing.T) {
	run(t, 1, func(s *sites) {
		offsets := []int64{1 << 30, 1 << 50, dfs.MaxFileLength - 10}
		for range 2 {
			s.write(dfs.MiB, 10, offsets...)
			s.check(s.apply(s.ctx, s.snapshot()))
		}
		s.atMost("bytes", s.carried(), 50_000)
		f, got := s.to.open(0), make([]byte, 10)
		defer f.Close()
		for i, off := range offsets {
			if s.check(f.ReadAt(got, off)); !slices.Equal(got, noise(10, 7+i)) {
				s.t.Errorf("the bytes at %d differ", off)
			}
		}
	})
}

// pacer counts the bytes that it admits.
type pacer struct {
	t     *testing.T
	bytes atomic.Int64
}

func (*pacer) Piece() int64 { return 2 * dfs.BlockSize }

func (p *pacer) Do(_ context.Context, n int, move func() error) error {
	if p.bytes.Add(int64(n)); int64(n) > p.Piece() {
		p.t.Errorf("a piece has %d bytes", n)
	}
	return move()
}

// All data passes the pacer, even if the chunkservers do not hash it, or not in blocks.
func TestChunkserversWithoutDigests(t *testing.T) {
	run(t, 1, func(s *sites) {
		pace := &pacer{t: s.t}
		s.restart(pace)
		s.write(0, 300_000, 0)
		s.round(true)
		for _, old := range []struct {
			*site
			written int64
		}{{s.to, dfs.BlockSize}, {s.site, 64 * dfs.KiB}} {
			old.drop(func(method string) bool { return method == "Digest" })
			s.write(0, 10, 70_000)
			before := s.p.CopiedBytes()
			s.round(true)
			s.atMost("bytes written", s.p.CopiedBytes()-before, old.written)
		}
		s.atMost("bytes on the link", s.carried(), pace.bytes.Load()*11/10)
	})
}

// kill patches the copy until the run is cut off from it, which happens once now returns true.
func (s *sites) kill(target string, now func() bool) {
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan error, 1)
	go func() { done <- s.apply(ctx, target) }()
	for !now() && len(done) == 0 {
		time.Sleep(10 * time.Millisecond)
	}
	for _, host := range s.to.hosts() {
		s.to.Net.Cut(host, s.to.host)
	}
	if cancel(); <-done == nil {
		s.t.Fatal("the run has finished")
	}
}

func TestResumptionOnASlowLink(t *testing.T) {
	suite.NoRace(t)
	run(t, 1, func(s *sites) {
		size := suite.Effort[int64](64*dfs.MiB, 512*dfs.MiB)
		s.write(0, size, 0)
		s.Net.SetRate(s.host, dfs.MiB)
		s.kill(s.snapshot(), func() bool { return s.p.CopiedBytes() > size*2/3 })
		first := s.carried()
		s.restart(nil)
		s.atMost("bytes sent again", first+s.round(true)-size, 34*dfs.MiB)
	})
}

// A run writes everything, and then finishes or dies. The next one finds nothing to write.
func TestPowerCutAfterAPatch(t *testing.T) {
	suite.NoRace(t)
	for _, c := range []struct {
		killed bool
		hole   int64
	}{{false, 0}, {true, 0}, {true, 20_000}} {
		run(t, 1, func(s *sites) {
			s.write(0, 100_000, 0)
			s.round(true)
			s.write(0, 10, 5000)
			f := s.open(0)
			s.check(f.Zero(s.ctx, 50_000, c.hole))
			s.check(f.Close())
			s.check(s.c.Chmod(s.ctx, "/d/f", 0o600))
			time.Sleep(time.Second)
			target := s.snapshot()
			if before := s.p.CopiedBytes(); c.killed {
				var syncs atomic.Bool
				s.to.drop(func(method string) bool {
					syncs.CompareAndSwap(false, method == "Sync" && s.p.CopiedBytes() > before)
					return method == "Sync" && syncs.Load()
				})
				s.kill(target, syncs.Load)
				s.to.drop(nil)
				if s.restart(nil); s.to.attr("/d/f").Mode&0o044 != 0 {
					s.t.Error("others can read the new data")
				}
			}
			s.check(s.apply(s.ctx, target))
			s.to.reboot(0, s.to.disks[0].CrashKeepNothing)
			time.Sleep(2 * time.Minute) // the dead run's session ends
			s.wantEqual(target, "/d/f", true)
		})
	}
}

func TestLostChunks(t *testing.T) {
	suite.NoRace(t)
	run(t, 1, func(s *sites) {
		s.write(dfs.MiB, 10_000, 0, dfs.MiB, 2*dfs.MiB)
		s.round(true)
		time.Sleep(time.Minute)
		s.to.reboot(0, vfstest.NewCrashable)
		time.Sleep(time.Minute)
		s.write(0, 10, 0)
		if err := s.apply(s.ctx, s.snapshot()); !errors.Is(err, client.ErrCopyUnreadable) {
			s.t.Errorf("with a base: %v", err)
		}
		s.pair = [2]string{}
		s.round(true)

		want := s.to.describe("/d/f", true)
		time.Sleep(time.Minute)
		s.reboot(0, vfstest.NewCrashable)
		if _, err := s.p.Patch(s.ctx, s.attr(s.pair[0]), s.to.attr("/d/f"), nil); !errors.Is(err, client.ErrSourceUnreadable) {
			s.t.Errorf("from a lost source: %v", err)
		}
		if s.to.describe("/d/f", true) != want {
			s.t.Error("a lost source has changed the copy")
		}
	})
}

// The source's base has no first chunk because it is inline, and its target because of a hole.
func TestInlineBase(t *testing.T) {
	run(t, 1, func(s *sites) {
		s.write(dfs.MiB, 100, 0)
		s.to.write(dfs.MiB, 10_000, 0)
		s.check(s.to.c.Truncate(s.ctx, "/d/f", 100))
		s.check(s.to.c.Truncate(s.ctx, "/d/f", dfs.MiB))
		s.check(s.c.Truncate(s.ctx, "/d/f", dfs.MiB))
		s.pair = [2]string{s.snapshot(), s.to.snapshot()}
		s.check(s.c.Truncate(s.ctx, "/d/f", 0))
		s.write(0, 10, dfs.MiB)
		s.round(false)
	})
}

// A revert changes bytes without a write.
func TestRevertedSource(t *testing.T) {
	suite.NoRace(t)
	run(t, 3, func(s *sites) {
		s.check(s.c.Admin().UnsetPolicy(s.ctx, "/d"))
		s.write(0, 10_000, 0)
		s.round(true)
		s.check(s.KillChunkserver(s.ctx, 0))
		s.write(0, 10_000, 0)
		s.round(true)
		s.check(s.KillChunkserver(s.ctx, 1))
		s.check(s.KillChunkserver(s.ctx, 2))
		s.check(s.StartChunkserver(s.ctx, 0))
		time.Sleep(time.Minute)
		if all, err := s.c.Admin().RevertFile(s.ctx, "/d/f", client.RevertOptions{}); err != nil || len(all) != 1 {
			s.t.Fatalf("revert: %+v, %v", all, err)
		}
		s.round(true)
		if diff, err := s.c.DiffSnapshots(s.ctx, "/d", "2", "3"); err != nil || len(diff.Changes) != 1 {
			s.t.Errorf("the diff is %+v, %v", diff, err)
		}
	})
}

func TestCodedChunksStayCoded(t *testing.T) {
	suite.NoRace(t)
	run(t, 7, func(s *sites) {
		replicated := func(at *site) int64 { return int64(len(slices.DeleteFunc(at.chunks(), client.ChunkInfo.Coded))) }
		code := func(at *site) {
			s.check(at.c.Admin().SetPolicy(s.ctx, "/d", client.Policy{Replication: 3, Code: client.Code{Data: 4, Parity: 2}}))
			for end := time.Now().Add(10 * time.Minute); replicated(at) > 0; time.Sleep(5 * time.Second) {
				if time.Now().After(end) {
					s.t.Fatal("the file is not coded")
				}
			}
		}
		for _, at := range []*site{s.site, s.to} {
			s.check(at.c.Admin().UnsetPolicy(s.ctx, "/d"))
		}
		s.write(2*dfs.MiB, 6*dfs.MiB, 0)
		code(s.site)
		s.round(true)
		code(s.to)
		s.round(true)
		s.atMost("calls of Digest after coding", int64(s.count("Digest")), 0)
		s.verify()
		s.atMost("decodes", int64(s.count("DecodeChunk")+s.to.count("DecodeChunk")), 0)
		s.write(0, 10, 3*dfs.MiB)
		s.count("DecodeChunk")
		s.round(true)
		s.atMost("decodes at the source", int64(s.count("DecodeChunk")), 0)
		s.atMost("chunks decoded at the copy", replicated(s.to), 1)
	})
}

func TestDiffWithLinks(t *testing.T) {
	run(t, 1, func(s *sites) {
		c, ctx := s.c, s.ctx
		s.check(c.Mkdir(ctx, "/d/secret", 0o711))
		s.check(c.Mkdir(ctx, "/out", 0o755))
		for _, name := range []string{"/d/a", "/d/b", "/d/c", "/d/secret/s", "/x"} {
			s.check(c.WriteFile(ctx, name, nil, 0o644))
		}
		s.check(c.Link(ctx, "/d/c", "/out/c"))
		s.snapshot()
		s.check(c.Mkdir(ctx, "/d/new", 0o755))
		s.check(c.Rename(ctx, "/out", "/d/in"))
		s.check(c.Rename(ctx, "/d/b", "/d/new/b"))
		for name, old := range map[string]string{"a2": "/d/a", "new/a": "/d/a", "new/b2": "/d/new/b", "s": "/d/secret/s", "x": "/x"} {
			s.check(c.Link(ctx, old, "/d/"+name))
		}
		s.snapshot()
		const links = "modified >, linked a>a2, created >in, linked c>in/c, created >new, linked a>new/a, renamed b>new/b, linked b>new/b2, "
		for want, diff := range map[string]func(context.Context, string, string, string) (client.SnapshotDiff, error){
			"modified >, created >a2, created >in, created >new, renamed b>new/b, created >s, created >x, ": c.DiffSnapshots,

			links + "linked secret/s>s, created >x, ": c.DiffSnapshotsWithLinks,
			links + "created >s, created >x, ":        c.As(client.Caller{UID: 7, GID: 7}).DiffSnapshotsWithLinks,
		} {
			for _, to := range []string{"2", ""} {
				d, err := diff(ctx, "/d", "1", to)
				got := ""
				for _, change := range d.Changes {
					got += fmt.Sprintf("%v %s>%s, ", change.Kind, change.OldPath, change.NewPath)
				}
				if got != want {
					s.t.Errorf("to %q: %v\ngot  %s\nwant %s", to, err, got, want)
				}
			}
		}
	})
}
