package mirrorcmd

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// cost runs a command, and returns its unary calls to the source and its bytes on the link.
func (c *cluster) cost(line string) (calls, bytes int64) {
	c.t.Helper()
	var n atomic.Int64
	before := c.far.carried()
	code, out := c.command(c.ctx, line, func(far bool, _ string) rpc.Fault {
		if far {
			n.Add(1)
		}
		return rpc.Fault{}
	})
	calls, bytes = n.Load(), c.far.carried()-before
	if c.t.Logf("%s: %d calls, %d bytes: %s", line, calls, bytes, out); code != 0 {
		c.t.FailNow()
	}
	return calls, bytes
}

func TestCostOfNames(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{tls: true}, "", func(primary, standby *cluster) {
		ctx, files := primary.ctx, suite.Effort(60, 10_000)
		for i := range files {
			name := fmt.Sprint("/p/a/", i)
			primary.put(name, string(noise(2000)))
			primary.do(primary.Setxattr(ctx, name, "user.s3", []byte("etag"), client.XattrSet))
		}
		cheap := func(what string) {
			if calls, bytes := standby.cost("run /p"); calls > 48 || bytes > int64(30_000+300*files) {
				t.Errorf("%s costs %d calls and %d bytes", what, calls, bytes)
			}
		}
		standby.almostRound()
		cheap("resuming")
		primary.put("/p/a/7", "changed")
		cheap("one changed file")
		primary.do(primary.Rename(ctx, "/p/a", "/p/b"), primary.Mkdir(ctx, "/p/a", 0o755))
		cheap("a renamed tree")
		for i := range files {
			primary.do(primary.Link(ctx, fmt.Sprint("/p/b/", i), fmt.Sprint("/p/a/", i)))
		}
		cheap("cp -al")
		standby.round("wrote 0 files")
	})
}

func TestCostOfBlocks(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{tls: true}, "", func(source, own *cluster) {
		const size, writes = 4 * dfs.MiB, 20
		source.do(source.write("/p/image", 0, size))
		own.round("")
		for _, what := range []string{"a round", "a failback"} {
			for i := range int64(writes) {
				source.do(source.write("/p/image", i*50*dfs.BlockSize, dfs.BlockSize))
			}
			if _, bytes := own.cost("run /p"); bytes > 2*writes*dfs.BlockSize {
				t.Errorf("%s costs %d bytes", what, bytes)
			}
			if _, bytes := own.cost("run --checksum /p"); bytes > size/100 {
				t.Errorf("--checksum costs %d bytes", bytes)
			}
			own.ok("promote /p", "")
			own.has("/p", source.tree("/p"))
			source, own = own, source
			own.ok("add --adopt dfs://far/p /p", "")
		}
	})
}

func TestBandwidthLimit(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{tls: true}, "", func(primary, standby *cluster) {
		const limit = 64 * dfs.KiB
		primary.do(primary.write("/p/large", 0, 20*limit))
		for i := range 32 {
			primary.put(fmt.Sprint("/p/small/", i), string(noise(dfs.InlineMax)))
		}
		totals, peak := []int64{primary.carried()}, int64(0)
		var done atomic.Bool
		go func() {
			defer done.Store(true)
			standby.command(standby.ctx, "run --bwlimit 64K /p", nil)
		}()
		for !done.Load() {
			time.Sleep(100 * time.Millisecond)
			totals = append(totals, primary.carried())
			peak = max(peak, totals[len(totals)-1]-totals[max(0, len(totals)-101)])
		}
		if t.Logf("the peak is %.3f times the limit", float64(peak)/(10*limit)); peak > 11*limit || peak < 8*limit {
			t.Fail()
		}
		standby.round("wrote 0 files")
	})
}

// A socket's buffer takes a diff as fast as the leader sends it, and so does this client.
func TestLeaderPacesDiff(t *testing.T) {
	mirrored(t, setUp{}, "", func(c, _ *cluster) {
		const limit, files = 64 * dfs.KiB, 50
		deep := "/p" + strings.Repeat("/"+strings.Repeat("d", 250), 15)
		c.put(deep+"/f", "")
		must(c.CreateSnapshot(c.ctx, "/p", "before"))
		for i := range files {
			c.do(c.Link(c.ctx, deep+"/f", fmt.Sprint(deep, "/", i)))
		}
		cfg := cli.Target{Masters: c.nodes.Masters(), LoginDir: c.login, RunDir: c.login, Limit: cli.NewLimiter(limit)}.Config(nil)
		cfg.Network = c.nodes.Net.Host(linkHost)
		reader := must(client.Dial(c.ctx, cfg))
		defer reader.Close()
		began, before := time.Now(), c.carried()
		diff := must(reader.DiffSnapshots(c.ctx, "/p", "before", ""))
		if rate := float64(c.carried()-before) / time.Since(began).Seconds() / limit; rate > 1 || rate < 0.8 || len(diff.Changes) < files {
			t.Errorf("%d changes arrive at %.2f times the limit", len(diff.Changes), rate)
		}
	})
}

func TestCodedCopy(t *testing.T) {
	suite.NoRace(t)
	suite.Long(t)
	mirrored(t, setUp{chunkservers: 4}, "", func(primary, standby *cluster) {
		coded := func(c *cluster) (n int) {
			for _, chunk := range must(c.Admin().Chunks(c.ctx, "/p/f")) {
				if chunk.Code() != (client.Code{}) {
					n++
				}
			}
			return n
		}
		encode := func(c *cluster) {
			c.do(c.Admin().SetPolicy(c.ctx, "/p", client.Policy{Code: must(dfs.ParseCode("2+1")), LessRedundancy: true}))
			for deadline := time.Now().Add(time.Hour); coded(c) < 3; time.Sleep(time.Second) {
				if time.Now().After(deadline) {
					c.t.Fatal("the file is not coded")
				}
			}
			c.do(c.Admin().UnsetPolicy(c.ctx, "/p"))
		}
		primary.do(primary.write("/p/f", 0, 3*dfs.MiB))
		encode(primary)
		standby.round("")
		encode(standby)
		primary.do(primary.write("/p/f", dfs.MiB, 10))
		standby.round("wrote 1 file")
		standby.ok("run --checksum /p", "wrote 0 files")
		if coded(primary) != 2 || coded(standby) != 2 {
			t.Errorf("%d and %d chunks are still coded, want 2", coded(primary), coded(standby))
		}
	})
}

// flatCost returns what a run exchanges with each cluster for a few changes in one directory.
func flatCost(t *testing.T, files int) (link, local int64) {
	mirrored(t, setUp{tls: true}, "", func(primary, standby *cluster) {
		ctx, source := primary.ctx, standby.record().Source
		standby.ok("rm /p", "")
		fill := func(c *cluster) client.Index { // much faster than a first round
			for first := 0; first < files; first += 100 {
				var b client.Batch
				for i := range 100 {
					b.WriteFile(fmt.Sprint("/p/object-", first+i), nil, 0o644)
				}
				c.do(c.Commit(ctx, &b))
			}
			return must(c.CreateSnapshot(ctx, "/p", "filled")).ID
		}
		pair := client.MirrorPair{Own: fill(standby), Source: fill(primary)}
		must(standby.Admin().AddMirror(ctx, "/p", client.AddMirrorOptions{Source: source, Adopt: true, Pair: pair}))
		standby.ok("run /p", "wrote 0 files")
		primary.put("/p/object-7", "changed")
		primary.do(primary.Rename(ctx, "/p/object-8", "/p/renamed"), primary.Remove(ctx, "/p/object-9"))
		_, before := standby.nodes.Net.Carried(testcluster.ClientHost(0))
		_, link = standby.cost("run /p")
		_, after := standby.nodes.Net.Carried(testcluster.ClientHost(0))
		local = after - before
		for _, name := range []string{"/p/object-7", "/p/object-8", "/p/object-9", "/p/renamed"} {
			standby.holds(name, primary.text(name))
		}
	})
	t.Logf("%d files: %d bytes on the link, and %d from the copy's cluster", files, link, local)
	return link, local
}

// The run shares its heap with the servers here, so what it receives stands for its memory.
func TestCostInFlatDirectory(t *testing.T) {
	suite.Later(t)
	suite.NoRace(t)
	few, most := suite.Scale(t, 100, 1000), suite.Scale(t, 1000, 100_000)
	fewLink, fewLocal := flatCost(t, few)
	for files := 10 * few; files <= most; files *= 10 {
		if link, local := flatCost(t, files); link > 50_000 || link+local > (fewLink+fewLocal)*12/10 {
			t.Errorf("a round costs too much among %d files", files)
		}
	}
}

func TestLittleMemoryMeansFewFiles(t *testing.T) {
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		for i := range 8 {
			primary.put(fmt.Sprint("/p/", i), "")
		}
		standby.memory = 64 * dfs.MiB
		var creating atomic.Int64
		standby.command(standby.ctx, "run /p", func(_ bool, method string) rpc.Fault {
			if method == "Create" {
				if n := creating.Add(1); n > 2 {
					t.Errorf("the run works on %d files", n)
				}
				time.Sleep(time.Second)
				creating.Add(-1)
			}
			return rpc.Fault{}
		})
		standby.round("wrote 0 files")
	})
}

// So many names are first sought in a listing, which ends before it has reached them all.
func TestManyChangesInOneDirectory(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		for _, step := range []int{1, 10} {
			for i := 0; i < 350; i += step {
				primary.put(fmt.Sprint("/p/", i), fmt.Sprint(step))
			}
			primary.do(primary.Remove(primary.ctx, fmt.Sprint("/p/", 88+step)))
			standby.round("")
		}
	})
}
