package fusefs_test

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/suite"
)

// The differential test makes random system calls on a local ext4 directory and, in turn, on two
// mounts of one cluster. After every call, refused or not, it compares the result and the state of
// the files that the call names. It compares the whole tree at intervals, and through both mounts
// at the end of a sequence. Each sequence runs below a quota. differential_calls_test.go has the
// calls, differential_state_test.go the state, and differential_declared_test.go the differences
// that are tolerated.

const (
	sequenceCalls = 250 // a sequence begins in an empty directory, and has its own seed
	treeEvery     = 100 // calls between comparisons of the whole tree
)

// user is one of the three that make calls.
type user struct {
	name     string
	uid, gid int
	groups   []int
	umask    int
}

var users = []user{{"root", 0, 0, nil, 0}, {"alice", alice, team, nil, 0o002}, {"bob", bob, nobody, []int{team}, 0o027}}

// differential is what all sequences share.
type differential struct {
	t         *testing.T
	local     string
	mounts    [2]string
	admin     *client.Client
	threads   []chan func() // by user
	runs      int
	made      map[string][2]int // by kind of call: how many succeeded, and how many were refused
	tolerated map[string]int    // by declared difference
}

func TestDifferential(t *testing.T) {
	suite.Long(t)
	d := newDifferential(t)
	calls, seed := randomSteps(1000, 10_000), suite.Seed(t)
	for done := 0; done < calls && !t.Failed(); done, seed = done+sequenceCalls, seed+1 {
		if made, difference := d.run(newGenerator(t, seed).next, nameLimitOf(seed)); difference != "" {
			made, difference = shrink(made, difference, func(calls []call) ([]call, string) { return d.run(replay(calls), nameLimitOf(seed)) })
			t.Errorf("seed %d differs from ext4 after these calls:\n%s%s", seed, describe(made), difference)
		}
	}
	t.Logf("succeeded and refused: %v", d.made)
	t.Logf("tolerated: %v", d.tolerated)
}

func newDifferential(t *testing.T) *differential {
	suite.Need(t, suite.FUSE, suite.Ext4)
	d := &differential{t: t, local: t.TempDir(), made: map[string][2]int{}, tolerated: map[string]int{}}
	must(t, os.Chmod(d.local, 0o755))
	must(t, os.Chmod(filepath.Dir(d.local), 0o755))
	masters, _ := ownCluster(t, "30s", nil)
	for i := range d.mounts {
		d.mounts[i], _ = mountOf(t, masters)
	}
	var err error
	d.admin, err = client.Dial(t.Context(), client.Config{Masters: strings.Split(masters, ","), Caller: &client.Caller{}})
	must(t, err)
	t.Cleanup(func() { d.admin.Close() })
	makeLargeDirs(t, d.local, d.admin)
	for _, u := range users {
		work, ready := make(chan func()), make(chan error)
		go func() {
			err := cmp.Or(becomeUser(u.uid, u.gid, u.groups), unix.Unshare(unix.CLONE_FS)) // for a umask of its own
			if err == nil {
				unix.Umask(u.umask)
			}
			ready <- err
			for f := range work {
				f()
			}
		}()
		t.Cleanup(func() { close(work) })
		must(t, <-ready)
		d.threads = append(d.threads, work)
	}
	return d
}

// do makes a call on one side, as its user.
func (d *differential) do(s *side, c *call) result {
	done := make(chan result)
	d.threads[c.user] <- func() { done <- c.kind.do(s, c) }
	return <-done
}

// source returns the next call of a sequence, nil after the last. It may look at the local side.
type source func(local *side) *call

func replay(calls []call) source {
	return func(*side) (c *call) {
		if len(calls) > 0 {
			c, calls = &calls[0], calls[1:]
		}
		return c
	}
}

// run makes a sequence of calls in new directories, up to the first difference. It returns the
// calls that it has made, and the difference.
func (d *differential) run(next source, nameLimit int64) (made []call, difference string) {
	d.runs++
	name := fmt.Sprint(d.runs)
	local, mounted := newSide(d.t, name, d.local, d.local), newSide(d.t, name, d.mounts[0], d.mounts[1])
	defer local.remove(d.t)
	defer mounted.closeAll()
	must(d.t, d.admin.Admin().SetQuota(d.t.Context(), "/"+name, client.QuotaChange{Names: &nameLimit}))
	for c := next(local); c != nil; c = next(local) {
		made = append(made, *c)
		difference = d.step(local, mounted, c)
		if difference == "" && len(made)%treeEvery == 0 {
			difference = compareTrees(local, mounted, c.observer)
		}
		if difference != "" {
			return made, difference
		}
	}
	difference = compareTrees(local, mounted, 0) + compareTrees(local, mounted, 1)
	if difference == "" {
		local.closeAll()
		mounted.closeAll()
		difference = compareTrees(local, mounted, 0) + compareTrees(local, mounted, 1)
	}
	return made, cmp.Or(difference, d.compareQuota(local, "/"+name))
}

// nameLimitOf returns the quota of a sequence, which no sequence reaches. The low one is so close
// that mounts do not write names back.
func nameLimitOf(seed uint64) int64 {
	if seed%4 == 0 {
		return 4000
	}
	return 1 << 30
}

// compareQuota compares the names that are charged to a directory with the local ones.
func (d *differential) compareQuota(local *side, dir string) string {
	var names int64
	must(d.t, filepath.WalkDir(local.roots[0], func(_ string, _ fs.DirEntry, err error) error {
		names++
		return err
	}))
	q, err := d.admin.QuotaAt(d.t.Context(), dir)
	if must(d.t, err); q.Names != names {
		return fmt.Sprintf("the quota counts %d names, and ext4 has %d\n", q.Names, names)
	}
	return ""
}

// step makes one call on both sides and returns how they differ.
func (d *differential) step(local, mounted *side, c *call) string {
	if c.kind.onFile && local.files[c.slot] == nil || c.kind.name == "open" && local.files[c.slot] != nil {
		return "" // shrinking has removed an open or a close
	}
	e := &event{call: c, local: local, mounted: mounted}
	if d.declared(e, beforeCall) {
		return ""
	}
	e.want = d.do(local, c)
	count := d.made[c.kind.name]
	count[min(1, e.want.errno)]++
	d.made[c.kind.name] = count
	if e.want.errno != 0 && d.declared(e, afterRefusal) {
		return ""
	}
	if e.got = d.do(mounted, c); e.got != e.want && !d.declared(e, onDifference) {
		return fmt.Sprintf("the last call returns\n  on ext4:    %v\n  on a mount: %v\n", e.want, e.got)
	}
	difference := compareNamed(local, mounted, c)
	d.declared(e, afterCall)
	return difference
}

// shrinkRuns is how often shrink replays a sequence, at most.
const shrinkRuns = 400

// shrink removes calls from a sequence for as long as run still finds a difference.
func shrink(calls []call, difference string, run func([]call) ([]call, string)) ([]call, string) {
	for size, runs := len(calls)/2, 0; size > 0; {
		before := len(calls)
		for end := len(calls); end > 0 && runs < shrinkRuns; end = min(end-size, len(calls)) {
			runs++
			if made, found := run(slices.Concat(calls[:max(0, end-size)], calls[end:])); found != "" {
				calls, difference = made, found
			}
		}
		if size > 1 || len(calls) == before {
			size /= 2
		}
	}
	return calls, difference
}

func describe(calls []call) string {
	var text strings.Builder
	for i := range calls {
		fmt.Fprintf(&text, "  %v\n", &calls[i])
	}
	return text.String()
}

func TestShrink(t *testing.T) {
	var calls []call
	for i := range sequenceCalls {
		calls = append(calls, call{size: i})
	}
	got, _ := shrink(calls, "differs", func(calls []call) ([]call, string) {
		needed := 0
		for i, c := range calls {
			if c.size == 3 || c.size == 100 || c.size == 201 {
				if needed++; needed == 3 {
					return calls[:i+1], "differs"
				}
			}
		}
		return calls, ""
	})
	if len(got) != 3 {
		t.Errorf("%d calls are left, and three are needed", len(got))
	}
}
