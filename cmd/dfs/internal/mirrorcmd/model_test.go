package mirrorcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/reconcile"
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
// unreadable files at both sites, promotions and failbacks.
func TestModel(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	rng := suite.Rand(t)
	for range suite.Effort(2, 10) {
		mirrored(t, setUp{}, "a/a a/b/a b/a c", func(source, own *cluster) {
			m := &model{rng: rng, source: source, own: own, complete: source.tree("/p"), newest: source.tree("/p")}
			for range 50 {
				m.source.churn(rng, 1+rng.IntN(12))
				if m.round(); rng.IntN(8) == 0 {
					m.switchOver()
				}
			}
			m.own.ok("run /p", "")
			m.check()
		})
	}
}

// model is the state of TestModel.
type model struct {
	rng              *rand.Rand
	source, own      *cluster
	complete, newest map[string]string // the trees of the last complete round, and of the last one
	resumed          map[string]string // the target of an unfinished round, which the next run finishes first
	away             bool              // the source's chunks are unreadable during runs
}

// round runs a command with random faults, and checks what it has finished.
func (m *model) round() {
	rng, own := m.rng, m.own
	line, f := "run /p", max(killed, fault(rng.IntN(int(faults)+5)-5))
	if rng.IntN(10) == 0 {
		line = "run --checksum /p"
	}
	before, at := m.base().Pair, 1+rng.IntN(120)
	complete := own.record().Pair
	if target, ok := (&site{snapshots: m.source.snapshots()}).snapshot(own.record().Target); ok {
		m.resumed = m.source.tree(m.source.snapshotPath(target.ID))
	}
	run := func() {
		happened, code, out := own.suffer(line, f, atCall("", at))
		own.t.Logf("%s, fault %d (%v), away %v: %s", line, f, happened, m.away, out)
		excused := m.away && regexp.MustCompile("has copied everything else|could not be verified|no longer free").MatchString(out)
		if happened { // a new leader waits for lost chunkservers for longer than a run does
			excused = excused || f <= linkCut || f == leaderRestarts && own.lostServer || f == farLeaderRestarts && m.source.lostServer
		}
		if code != 0 && !excused {
			own.t.Fatal("the run has failed")
		}
		if happened && f >= leaderRestarts { // EachData finds holes only on registered chunkservers
			time.Sleep(10 * time.Second)
			for _, c := range []*cluster{own, m.source} {
				must((&site{Dir: reconcile.Dir{Client: c.Client}}).settledReport(c.ctx))
			}
		}
	}
	if m.away = rng.IntN(8) == 0 || m.away && rng.IntN(3) > 0; m.away {
		f, at = min(f, leaderRestarts), 2*at // a new leader would wait for the chunkserver
		m.source.outage(run)
	} else {
		run()
	}
	if rng.IntN(3) == 0 {
		own.cutPower()
	}
	if r := own.record(); r.Pair != complete && r.Partial != nil {
		m.complete = m.resumed
	}
	if m.base().Pair != before {
		m.check()
	}
}

func (m *model) base() client.PartialRound { return (&site{record: m.own.record()}).base() }

// check compares the snapshots of the last round. An outdated file must be as in an earlier one.
func (m *model) check() {
	own, round := m.own, m.base()
	root, want := own.snapshotPath(round.Pair.Own), m.source.tree(m.source.snapshotPath(round.Pair.Source))
	if len(round.Outdated) == 0 {
		own.has(root, want)
		m.complete, m.newest = want, want
		return
	}
	if id := own.record().Pair.Own; id != 0 {
		own.has(own.snapshotPath(id), m.complete)
	}
	earlier, contents := fmt.Sprint(m.newest, m.resumed), regexp.MustCompile(`size=\d+ crc=\w+`)
	m.newest = own.tree(root)
	want, got := unlinked(want), unlinked(m.newest)
	for _, e := range round.Outdated {
		below := func(name, _ string) bool { return strings.HasPrefix(name+"/", "/"+e.Path+"/") }
		for name, text := range got {
			if below(name, "") && !strings.Contains(earlier, contents.FindString(text)) {
				own.t.Fatalf("%s is no earlier version: %s", name, text)
			}
		}
		maps.DeleteFunc(want, below)
		maps.DeleteFunc(got, below)
	}
	own.compare(root, want, got)
}

// unlinked describes each name of a tree by itself, because an outdated name changes link counts.
func unlinked(tree map[string]string) map[string]string {
	all, links := map[string]string{}, regexp.MustCompile(`links=\d+`)
	for name, text := range tree {
		if first, ok := strings.CutPrefix(text, "a link to "); ok {
			text = tree[first]
		}
		all[name] = links.ReplaceAllString(text, "")
	}
	return all
}

// switchOver promotes the copy, changes both sites, and makes one of them the copy again. That one
// may have lost all its chunks.
func (m *model) switchOver() {
	rng, source, own := m.rng, m.source, m.own
	lines, trees, choice := []string{"promote /p", "promote --partial /p"}, []map[string]string{m.complete, m.newest}, rng.IntN(2)
	own.suffer(lines[choice], killed, atCall("", 1+rng.IntN(40)))
	if r := own.record(); r.Pair.Own == 0 {
		choice = 1
	} else if r.State == client.MirrorCopy {
		choice = rng.IntN(2)
	}
	own.ok(lines[choice], "is writable")
	own.has("/p", trees[choice])
	own.churn(rng, rng.IntN(10))
	source.churn(rng, rng.IntN(10))
	if rng.IntN(3) > 0 {
		source, own = own, source
	}
	if len(must(source.ReadDir(source.ctx, "/p"))) == 0 { // nobody can adopt that
		source.do(source.SetFlags(source.ctx, "/p", 0))
		source.put("/p/a", "a")
	}
	m.source, m.own = source, own
	own.ok("add --adopt dfs://far/p /p", "")
	if m.newest = own.tree(own.snapshotPath(m.base().Pair.Own)); rng.IntN(3) == 0 {
		own.do(own.RemoveAll(own.ctx, "/new")) // churn may have left it, and no round repairs it
		own.loseDisk()
		own.suffer("run /p", killed, atCall("", 1+rng.IntN(120)))
		own.ok("run /p", "")
		m.check()
	}
}
