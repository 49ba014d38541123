package web

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/internal/trash"
)

const (
	annsTrash = "/user/ann/.Trash"
	current   = annsTrash + "/Current"
)

func (s site) mkdir(name string, perm fs.FileMode) {
	s.Helper()
	s.must(s.ann.FS.Mkdir(s.ctx, s.dir+"/"+name, perm))
}

// discard moves entries into ann's trash.
func (s site) discard(names ...string) {
	s.Helper()
	for _, name := range names {
		s.ann.press(s.ann.get("/delete"+s.dir+"/"+name), "Move to the trash").is(http.StatusSeeOther)
	}
}

// trashHas checks the paths that the trash's page lists, and returns their restore forms' URLs.
func (s site) trashHas(want ...string) []string {
	s.Helper()
	page := s.ann.get("/trash").is(ok)
	got := slices.DeleteFunc(strings.Fields(page.words()), func(w string) bool { return !strings.HasPrefix(w, "/") })
	if !slices.Equal(got, want) {
		s.Fatalf("the trash lists %q, want %q", got, want)
	}
	return page.links("/restore/")
}

func (s site) restore(link string) {
	s.Helper()
	s.ann.press(s.ann.get(link), "Restore").is(http.StatusSeeOther)
}

// awaitRunningClock returns once changes get different times. A new leader's clock stands still for
// a moment, so that it is never behind its predecessor's.
func (s site) awaitRunningClock() {
	touch := func() time.Time {
		s.must(s.root.Chmod(s.ctx, s.dir, 0o755))
		info, err := s.root.Stat(s.ctx, s.dir)
		s.must(err)
		return info.Attr.Ctime
	}
	for first := touch(); touch().Equal(first); {
	}
}

// TestTrashEntries runs in real time, because the times of a bubble have fewer digits.
func TestTrashEntries(t *testing.T) {
	s := siteWithHome(t)
	s.setTrash("24h")
	s.awaitRunningClock()
	for name, test := range map[string]func(site){
		"private": keepsPrivateDirs, "parents": hidesOwnDirs, "unmarked": judgesUnmarkedDirs, "suffixes": stripsSuffixes,
		"moved out": distrustsOldMarks,
	} {
		t.Run(name, func(t *testing.T) {
			s.must(errors.Join(s.root.RemoveAll(s.ctx, annsTrash), s.root.RemoveAll(s.ctx, "/d")))
			test(newSite(t, s.root, "/d"))
		})
	}
}

// The page took a deleted private directory for one of the trash's, and restored its files into an
// open one without a word.
func keepsPrivateDirs(s site) {
	v := s.ann
	s.put("first", "")
	s.discard("first") // pv is newer than the checkpoint
	s.mkdir("pv", 0o700)
	s.put("pv/f", "secret")
	s.put("pv/g", "secret")
	s.discard("pv")
	const restore = "/restore" + current + "/d/pv/"
	form := v.get(restore+"f").is(ok, "/d/pv does not exist", "private").lacks("more open")
	s.mkdir("pv", 0o755)
	s.trashHas("/d/pv/", "/d/first")
	form = v.press(form, "Restore").is(conflict, "It was not restored", "/d/pv is more open than the deleted directory /d/pv")
	v.press(form, "Restore").is(http.StatusSeeOther)
	s.trashHas("/d/pv/", "/d/first")
	v.get(restore+"g").is(ok, "more open")
	s.must(v.FS.Chmod(s.ctx, "/d/pv", 0o700))
	v.get(restore+"g").is(ok).lacks("more open", "Other users")
}

// The page offered the trash's own directories, hid what they held, and kept them after a restore.
func hidesOwnDirs(s site) {
	v := s.ann
	s.mkdir("p", 0o755)
	s.put("p/a", "")
	s.discard("p/a", "p")
	links := s.trashHas("/d/p/", "/d/p/a")
	v.get("/restore"+current+"/d/p").is(ok, "The trash has created this directory", "mode 700")
	v.get(links[1]).is(ok, "/d/p does not exist", "mode 700")
	v.get(links[1]+"?to=/d/a").is(ok, "Other users may have access to /d").lacks("more open")
	s.restore(links[1] + "?to=/d/a")
	s.restore(s.trashHas("/d/p/")[0])

	s.mkdir("q", 0o755)
	s.put("q/b", "")
	s.discard("q/b")
	s.must(v.FS.Remove(s.ctx, "/d/q"))
	s.restore(s.trashHas("/d/q/b")[0])
	s.trashHas()
	if _, err := v.FS.Lstat(s.ctx, current+"/d/q"); !errors.Is(err, client.ErrNotExist) {
		s.Errorf("the emptied directory stays: %v", err)
	}
}

// Hadoop's client and earlier releases do not mark their directories.
func judgesUnmarkedDirs(s site) {
	v := s.ann
	s.mkdir("logs", 0o755)
	s.put("logs/f", "")
	s.must(errors.Join(v.FS.MkdirAll(s.ctx, current+"/d/logs", 0o700), v.FS.Rename(s.ctx, "/d/logs/f", current+"/d/logs/f")))
	v.get(s.trashHas("/d/logs/f")[0]).is(ok, "more open than", "may have")
	s.must(v.FS.Remove(s.ctx, "/d/logs"))
	v.get(s.trashHas("/d/logs/")[0]).is(ok, "The trash may have created this directory", "mode 700")
}

// A directory that has left the trash with its mark is the user's from then on.
func distrustsOldMarks(s site) {
	s.mkdir("p", 0o755)
	s.put("p/a", "")
	s.discard("p/a")
	s.must(errors.Join(s.ann.FS.Remove(s.ctx, "/d/p"), s.ann.FS.Rename(s.ctx, current+"/d/p", "/d/p")))
	s.discard("p")
	s.mkdir("p", 0o755)
	s.trashHas("/d/p/")
}

// A name that ended in the present time lost that, and a shortened name stayed short.
func stripsSuffixes(s site) {
	stamped, long := fmt.Sprint("log", time.Now().UnixMilli()), strings.Repeat("é", 127)
	for i, name := range []string{"a1700000000000", "a", "a", stamped, long, long} {
		s.put(name, fmt.Sprint(i))
		s.discard(name)
	}
	s.mkdir("x", 0o755)
	s.discard("x")
	s.mkdir("x", 0o755)
	s.put("x/f", "")
	s.discard("x/f")
	made := time.Now().Add(-time.Hour)
	s.must(s.ann.FS.Rename(s.ctx, current, annsTrash+"/"+trash.CheckpointName(made)))
	s.ann.get("/trash").is(ok, date(made.Add(24*time.Hour)))
	links := s.trashHas("/d/x/f", "/d/x/", "/d/"+long, "/d/"+long, "/d/"+stamped, "/d/a", "/d/a", "/d/a1700000000000")
	s.ann.get(links[1]).is(ok, "Restore it to /d/x?", "does not replace")
	for _, i := range []int{2, 4, 5} {
		s.restore(links[i])
	}
	s.has([]byte("2"), "a", stamped, "x", long)
}

// A full page had the first names, and not the latest deletions.
func TestNewestOfTrash(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		s := siteWithHome(t)
		s.setTrash("24h")
		s.must(s.ann.FS.MkdirAll(s.ctx, current, 0o700))
		for i := range 11 {
			var b client.Batch
			for k := range 100 {
				b.WriteFile(fmt.Sprintf("%s/f%02d-%02d", current, i, k), nil, 0o644)
			}
			s.must(s.ann.FS.Commit(s.ctx, &b))
			time.Sleep(time.Second)
		}
		page := s.ann.get("/trash").is(ok, "/f10-00", "/f06-99", "newest 500").lacks("f05-")
		if n := len(page.links("/restore/")); n != trashRows {
			t.Errorf("the page has %d rows", n)
		}
	})
}
