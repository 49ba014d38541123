package objects

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/suite"
)

// keysOf returns the keys and the common prefixes of a page, in order.
func keysOf(l Listing) string {
	keys := slices.Clone(l.Prefixes)
	for _, o := range l.Objects {
		keys = append(keys, o.Key)
	}
	if !slices.IsSorted(keys[:len(l.Prefixes)]) || !slices.IsSorted(keys[len(l.Prefixes):]) {
		return fmt.Sprintf("unsorted: %q", keys)
	}
	slices.Sort(keys)
	return strings.Join(keys, " ")
}

// modelPage is List on sorted keys.
func modelPage(keys []string, q Query) (page, next string) {
	var items []string
	for _, key := range keys {
		rest, ok := strings.CutPrefix(key, q.Prefix)
		if before, _, found := strings.Cut(rest, q.Delimiter); found && q.Delimiter != "" {
			key = q.Prefix + before + q.Delimiter
		}
		if ok && key > q.After {
			items = append(items, key)
		}
	}
	if items = slices.Compact(items); len(items) > q.Limit {
		items, next = items[:q.Limit], items[q.Limit-1]
	}
	return strings.Join(items, " "), next
}

func TestListAgreesWithASortedModel(t *testing.T) {
	withRig(t, func(g *rig) {
		rng := rand.New(rand.NewPCG(1, 2))
		text := func(alphabet string, least, most int) string {
			b := make([]byte, least+rng.IntN(most-least+1))
			for i := range b {
				b[i] = alphabet[rng.IntN(len(alphabet))]
			}
			return string(b)
		}
		// The bytes lie on both sides of the slash.
		const alphabet = "aa-.0\xff/"
		var keys []string
		for range suite.Scale(t, 80, 250) {
			key := text(alphabet, 1, 6)
			if err := g.tryPut(key, ""); err == nil {
				keys = append(keys, key)
			} else if _, refused := errors.AsType[*s3err.Error](err); !refused {
				g.Fatal(err)
			}
		}
		var batch client.Batch
		for i := range 2 * probeEntries { // A common prefix covers more than a small page.
			keys = append(keys, fmt.Sprintf("a.-%dx", i))
			batch.PutFile(dir+"/"+keys[len(keys)-1], nil, 0o644)
		}
		g.must(g.root.Commit(g.ctx, &batch))
		slices.Sort(keys)
		keys = slices.Compact(keys)
		for range suite.Scale(t, 150, 600) {
			q := Query{
				Prefix: text(alphabet, 0, rng.IntN(3)), Delimiter: []string{"", "", "/", "/", "-", "a/", "\xff"}[rng.IntN(7)],
				After: text(alphabet+"\x00", 0, 4), Limit: 1 + rng.IntN(1<<rng.IntN(7)),
			}
			if rng.IntN(2) == 0 {
				q.After = keys[rng.IntN(len(keys))]
			}
			l, err := g.b.List(g.ctx, q)
			if want, next := modelPage(keys, q); err != nil || keysOf(l) != want || l.Next != next {
				g.Fatalf("%#v:\n got %q, next %q, %v\nwant %q, next %q", q, keysOf(l), l.Next, err, want, next)
			}
		}
	})
}

func TestSnapshotAsBucket(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("d/file", "key")
		before := g.wantContent("key", []byte("key"))
		g.must(g.root.Rename(g.ctx, dir, "/live"))
		_, err := g.root.CreateSnapshot(g.ctx, "/live", "monday")
		g.must(err)
		g.must(g.root.Remove(g.ctx, "/live/key"))
		g.must(g.root.Symlink(g.ctx, "/live/.snapshot/monday", dir))
		l, err := g.b.List(g.ctx, Query{Limit: 10})
		if err != nil || keysOf(l) != "d/file key" || l.Objects[1].ETag != before.ETag {
			g.Fatalf("%+v, %v; want the ETag %s", l, err, before.ETag)
		}
		g.wantContent("key", []byte("key"))
		same := Conditions{ETags: []string{before.ETag}}
		_, replaceErr := g.b.Put(g.ctx, "key", bodyOf(nil), Metadata{}, same)
		_, tagErr := g.b.Update(g.ctx, "key", Conditions{}, func(*Object) (Metadata, error) { return Metadata{}, nil })
		_, uploadErr := g.b.CreateUpload(g.ctx, "new", Metadata{}, "", "")
		for change, err := range map[string]error{
			"PUT": g.tryPut("new", "text"), "conditional PUT": replaceErr, "tags": tagErr, "upload": uploadErr,
			"DELETE": g.b.Delete(g.ctx, "key", Conditions{}), "conditional DELETE": g.b.Delete(g.ctx, "key", same),
		} {
			if !errors.Is(err, client.ErrReadOnly) {
				g.Errorf("%s: %v", change, err)
			}
		}
	})
}

func TestListLinksAndPermissions(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("d/file")
		for link, target := range map[string]string{"to-file": "d/file", "to-dir": "d", "d/up": "..", "loop": "loop", "nowhere": "x"} {
			g.must(g.root.Symlink(g.ctx, target, dir+"/"+link))
		}
		g.must(g.root.Mknod(g.ctx, dir+"/fifo", fs.ModeNamedPipe|0o666, 0))
		g.must(g.root.Mkdir(g.ctx, dir+"/empty", 0o755))
		g.upload("hidden")
		l, err := g.b.List(g.ctx, Query{Limit: 10})
		if want := "d/file empty/ to-dir/file to-file"; err != nil || keysOf(l) != want {
			g.Fatalf("%q, want %q: %v", keysOf(l), want, err)
		}
		if o := g.wantContent("to-file", []byte("d/file")); o.ETag != l.Objects[0].ETag || o.ETag != l.Objects[3].ETag {
			g.Errorf("GET has the ETag %s, but the listing has %+v", o.ETag, l.Objects)
		}
		g.must(g.root.WriteFile(g.ctx, dir+"/empty/file", nil, 0o644))
		for _, mode := range []fs.FileMode{0o711, 0o744} {
			g.must(g.root.Chmod(g.ctx, dir+"/empty", mode))
			if _, err := g.b.List(g.ctx, Query{Limit: 10}); !errors.Is(err, client.ErrPermission) {
				g.Errorf("with a directory of mode %v: %v", mode, err)
			}
		}
	})
}

// Each directory has two links to the next, so there are a million paths and no key.
func TestListMazeOfLinks(t *testing.T) {
	suite.Long(t)
	withRig(t, func(g *rig) {
		for i := range 20 {
			at := fmt.Sprint(dir, "/", i)
			g.must(g.root.Mkdir(g.ctx, at, 0o755))
			for _, link := range []string{"/a", "/b"} {
				g.must(g.root.Symlink(g.ctx, fmt.Sprint("../", i+1), at+link))
			}
		}
		_, err := g.b.List(g.ctx, Query{Limit: 10})
		g.wantCode("listing", err, s3err.InvalidRequest)
	})
}

// fill creates n empty objects with names as Spark makes them, and the given record.
func (g *rig) fill(n int, r record) (names []string) {
	rng := rand.New(rand.NewPCG(1, 2))
	var batch client.Batch
	for i := range n {
		name := fmt.Sprintf("part-%05d-%08x-1111-2222-3333-444455556666-c000.snappy.parquet", i/100, rng.Uint32())
		batch.PutFile(dir+"/"+name, nil, 0o644)
		batch.Setxattr(dir+"/"+name, recordAttr, r.encode())
		if names = append(names, name); len(names)%min(128, 200_000/len(r.encode())) == 0 || i == n-1 {
			g.must(g.root.Commit(g.ctx, &batch))
			batch = client.Batch{}
		}
	}
	slices.Sort(names)
	return names
}

func TestPageTakesFewCalls(t *testing.T) {
	suite.Long(t)
	withRig(t, func(g *rig) {
		names := g.fill(2100, record{etag: emptyETag})
		for _, after := range []string{"", names[1050]} {
			before := g.calls.Load()
			l, err := g.b.List(g.ctx, Query{After: after, Limit: 1000})
			calls := g.calls.Load() - before
			if g.Logf("%d calls", calls); err != nil || len(l.Objects) != 1000 || calls < 1 || calls > 10 {
				g.Errorf("after %q: %d keys in %d calls, %v", after, len(l.Objects), calls, err)
			}
		}
	})
}

// TestListLargeRecords lists more records than fit into one reply of the master.
func TestListLargeRecords(t *testing.T) {
	suite.Long(t)
	withRig(t, func(g *rig) {
		contentType := strings.Repeat("x", 60_000)
		names := g.fill(80, record{Metadata: Metadata{Headers: map[string]string{"content-type": contentType}}})
		l, err := g.b.List(g.ctx, Query{Limit: 1000})
		if err != nil || keysOf(l) != strings.Join(names, " ") || slices.ContainsFunc(l.Objects, func(o Object) bool { return o.Headers["content-type"] != contentType }) {
			g.Errorf("%d of %d keys, or some lack their records: %v", len(l.Objects), len(names), err)
		}
	})
}
