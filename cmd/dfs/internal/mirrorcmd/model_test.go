package mirrorcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// churn makes random changes below /p. The cluster refuses some of them, which does no harm.
func (c *cluster) churn(rng *rand.Rand, steps int) {
	ctx := c.ctx
	for range steps {
		all, files := []string{"/p/a"}, []string{"/p/a"}
		var dirs, flagged []string
		c.visit("/p", nil, func(name string, a *client.Attr) {
			if a.Mode.IsDir() {
				dirs = append(dirs, name)
			} else if a.Mode.IsRegular() {
				files = append(files, name)
			}
			if a.Flags != 0 {
				flagged = append(flagged, name)
			}
			if name != "/p" {
				all = append(all, name)
			}
		})
		pick := func(from []string) string { return from[rng.IntN(len(from))] }
		one, other, file, dir := pick(all), pick(all), pick(files), pick(dirs)
		name := pick(dirs) + "/" + pick([]string{"a", "b", "c", "d", "caf\xe9", ".Trash", ".dfs-mirror-0"})
		off, n := int64(rng.IntN(2))*dfs.MiB+int64(rng.IntN(20_000)), 1+rng.IntN(30_000)
		acl := []client.ACLEntry{{Tag: client.ACLOwner, Perm: 7}, {Tag: client.ACLUser, ID: uint32(n), Perm: 5}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther}}
		op := rng.IntN(27)
		if len(all) > 25 && op < 4 {
			op = 17
		}
		var err error
		switch op {
		case 0, 1, 2:
			err = c.Mkdir(ctx, name, 0o755)
		case 3, 4:
			err = c.WriteFile(ctx, name, noise(n%100), 0o644)
		case 5, 6:
			err = c.write(name, off, n)
		case 7, 8: // neither the size nor the time need show this write
			if before, missing := c.Stat(ctx, file); missing == nil {
				err = errors.Join(c.write(file, off%(before.Size()+1), n/8+1), c.Chtimes(ctx, file, time.Time{}, before.ModTime()))
			}
		case 9, 10:
			if f, refused := c.OpenFile(ctx, file, os.O_RDWR, 0); refused == nil {
				err = errors.Join(f.Zero(ctx, max(0, must(f.Stat()).Size()-int64(n)), int64(n)*3/4), f.Sync(ctx), f.Close())
			}
		case 11:
			err = c.Truncate(ctx, file, off)
		case 12, 13:
			err = c.Rename(ctx, one, name)
		case 14:
			err = c.Exchange(ctx, one, other)
		case 15, 16:
			err = c.Link(ctx, one, name)
		case 17:
			var tree []string
			if info, missing := c.Lstat(ctx, one); missing == nil {
				c.visit(one, &info.Attr, func(name string, _ *client.Attr) { tree = append(tree, name) })
			}
			for i := range tree {
				err = c.Remove(ctx, tree[len(tree)-1-i])
			}
		case 18:
			err = errors.Join(c.write("/new", off, n), c.Rename(ctx, "/new", file))
		case 19:
			err = c.Symlink(ctx, fmt.Sprint("nowhere/", n), name)
		case 20:
			err = c.Mknod(ctx, name, []fs.FileMode{fs.ModeNamedPipe, fs.ModeSocket, fs.ModeDevice}[n%3]|0o640, uint32(n%3/2*n))
		case 21:
			err = errors.Join(c.Lchown(ctx, one, n%3, n%5), c.Chmod(ctx, one, client.FileMode(uint32(n)&0o7777)&^fs.ModeType))
		case 22:
			err = errors.Join(c.Setxattr(ctx, one, pick([]string{"user.s3", "trusted.dfs.csi"}), noise(n%4), client.XattrSet), c.Removexattr(ctx, other, "user.s3"))
		case 23:
			err = errors.Join(c.SetACL(ctx, one, acl), c.SetDefaultACL(ctx, dir, acl[:n%2*4]))
		case 24:
			err = c.SetFlags(ctx, pick([]string{file, dir}), []client.Flags{client.Immutable, client.AppendOnly, client.NoDump}[n%3])
		case 25:
			for _, name := range flagged {
				err = c.SetFlags(ctx, name, 0)
			}
		case 26:
			if other := pick(dirs); dir != "/p" && other != "/p" {
				err = c.Exchange(ctx, dir, other)
			}
		}
		if errors.Is(err, client.ErrReadOnly) {
			c.t.Fatalf("change %d: %v", op, err)
		}
	}
}

// TestModel compares each mirrored snapshot with its origin, in random rounds with faults,
// promotions and failbacks.
func TestModel(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	rng := suite.Rand(t)
	for range suite.Effort(1, 10) {
		mirrored(t, setUp{}, "a/a a/b/a b/a c", func(source, own *cluster) {
			last := source.tree("/p")
			for range 50 {
				source.churn(rng, 1+rng.IntN(12))
				line, f := "run /p", max(killed, fault(rng.IntN(int(faults)+5)-5))
				if rng.IntN(10) == 0 {
					line = "run --checksum /p"
				}
				before := own.record().Pair
				happened, code, out := own.suffer(line, f, atCall("", 1+rng.IntN(90)))
				own.t.Logf("%s, fault %d (%v): %s", line, f, happened, out)
				if code != 0 && (!happened || f > linkCut) {
					own.t.Fatal("the run has failed")
				}
				if rng.IntN(3) == 0 {
					own.cutPower()
				}
				if happened && f >= leaderRestarts { // EachData finds holes only on registered chunkservers
					time.Sleep(10 * time.Second)
				}
				if pair := own.record().Pair; pair != before {
					last = source.tree(source.snapshotPath(pair.Source))
					own.has(own.snapshotPath(pair.Own), last)
				}
				if rng.IntN(8) > 0 {
					continue
				}
				own.suffer("promote /p", killed, atCall("", 1+rng.IntN(40)))
				own.ok("promote /p", "is writable")
				own.has("/p", last)
				own.churn(rng, rng.IntN(10))
				source.churn(rng, rng.IntN(10))
				if rng.IntN(3) > 0 {
					source, own = own, source
				}
				if len(must(source.ReadDir(source.ctx, "/p"))) == 0 { // nobody can adopt that
					source.do(source.SetFlags(source.ctx, "/p", 0))
					source.put("/p/a", "a")
				}
				own.ok("add --adopt dfs://far/p /p", "")
			}
			own.ok("run /p", "")
			pair := own.record().Pair
			own.has(own.snapshotPath(pair.Own), source.tree(source.snapshotPath(pair.Source)))
		})
	}
}
