package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// TestSyncLikeRsync gives rsync and dfs sync the same random trees, patterns and options, and
// compares the results. The cases avoid the differences that docs/guide/sync.md lists.
func TestSyncLikeRsync(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "rsync")
	r := newSyncRig(t)
	for i := range suite.Effort[uint64](12, 1000) {
		r.compareWithRsync(suite.Seed(t) + i)
	}
}

func (r *rig) compareWithRsync(seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0))
	root := fmt.Sprint("case", seed)
	src, ours, theirs := root+"/src", root+"/ours", root+"/theirs"
	r.succeed(os.Mkdir(root, 0o755))
	defer os.RemoveAll(root)
	deletes := rng.IntN(4) > 0
	var patterns []string
	for range rng.IntN(4) {
		patterns = append(patterns, randomPattern(rng))
	}
	// A name that has two types must be replaceable.
	from := randomTree(rng, 3, nil, false)
	to := randomTree(rng, 3, from, deletes && len(patterns) == 0)
	r.succeed(from.write(src), to.write(ours), to.write(theirs))

	var options, literal []string
	for _, option := range []string{"--checksum", "--dry-run", "--modify-window=2"} {
		if rng.IntN(5) == 0 {
			options = append(options, option)
		}
	}
	if deletes {
		options = append(options, "--delete")
	}
	if rng.IntN(3) == 0 {
		end := pickOne(rng, "\n", "\r\n")
		for _, p := range patterns { // in a file, dfs also takes brackets literally
			if strings.Contains(p, "[") && !strings.Contains(p, `\`) {
				literal = append(literal, "--exclude="+strings.ReplaceAll(p, "[", `\[`))
			}
		}
		options = append(options, "--exclude-from="+r.local(root+"/list", "# a"+end+end+"; b"+end+strings.Join(patterns, end)))
	} else {
		for _, p := range patterns {
			options = append(options, "--exclude="+p)
		}
	}
	rsync := slices.Concat([]string{"-rlpt", "--modify-window=-1"}, options, literal, []string{src + "/", theirs})
	if out, err := exec.Command("rsync", rsync...).CombinedOutput(); err != nil {
		r.t.Fatalf("seed %d: rsync %q: %v\n%s", seed, rsync, err, out)
	}

	operands := []string{"file://" + src, "file://" + ours}
	if side := rng.IntN(4); side < 2 {
		r.ok("sync", operands[side], "/"+root)
		operands[side] = "/" + root
		defer func() { r.succeed(r.root().RemoveAll(r.t.Context(), "/"+root)) }()
	}
	args := slices.Concat([]string{"sync", "-f"}, options, operands)
	code, _, errOut := r.run(args...)
	want, got := r.treeAt("file://"+theirs), r.treeAt(operands[1])
	for _, tree := range []map[string]string{want, got} {
		for path, text := range tree {
			// No run sets the time of a directory that only the destination has. Within the window,
			// only dfs sets the time of a file whose mode it changes.
			if fields := strings.SplitN(text, " ", 3); text[0] == 'd' && from.at(path) == nil || slices.Contains(options, "--modify-window=2") {
				tree[path] = fields[0] + " " + fields[2]
			}
		}
	}
	if diff := cmp.Diff(want, got); diff != "" || code != 0 {
		r.t.Errorf("seed %d: dfs %q: exit %d\n%s(-rsync +dfs):\n%s", seed, args, code, errOut, diff)
	}
}

func pickOne[T any](rng *rand.Rand, all ...T) T { return all[rng.IntN(len(all))] }

func randomName(rng *rand.Rand) string {
	return pickOne(rng, "a", "b", "ab", "a.db", "run7", "run[1]", "{4f}", ".x", "a b", `a\b`, "]", "-a", "éé")
}

// randomPattern returns a pattern that excludes no more for dfs than for rsync.
func randomPattern(rng *rand.Rand) string {
	var parts []string
	for range pickOne(rng, 1, 1, 1, 2, 2, 3) {
		parts = append(parts, pickOne(rng, "a", "b", "ab", "*", "?", "a*", "*b", "*.db", "**.db", "a**", "a**b", "r**7", "run[[:digit:]]", "run[1]",
			`run\[1]`, "{4f}", "[a-b]", "[!a]", "[]]", "[a-]*", "[[:alpha:]][[:lower:]]", "a b", `a\\*`, ".*", "*é", "????"))
	}
	return pickOne(rng, "", "", "", "- ") + pickOne(rng, "", "", "/", "**/") + strings.Join(parts, "/") + pickOne(rng, "", "", "", "/", "/**", "/***")
}

// treeNode is a directory, a file or a symbolic link of a random tree.
type treeNode struct {
	mode    os.FileMode
	mtime   time.Time
	data    string // or the target
	entries map[string]*treeNode
}

// randomTree returns a directory that shares most names with like, which may be nil. With retype,
// a shared name may have another type.
func randomTree(rng *rand.Rand, depth int, like *treeNode, retype bool) *treeNode {
	randomTime := func() time.Time { return recordedAt.Add(pickOne(rng, 0, 0, time.Second, time.Minute)) }
	dir := &treeNode{mode: os.ModeDir | pickOne[os.FileMode](rng, 0o755, 0o700), mtime: randomTime(), entries: map[string]*treeNode{}}
	for range 1 + rng.IntN(6) {
		name := randomName(rng)
		for try := 0; like != nil && like.entries[name] == nil && try < 2; try++ {
			name = randomName(rng)
		}
		kind := pickOne(rng, 0, 0, 0, os.ModeDir, os.ModeDir, os.ModeSymlink)
		if depth == 1 {
			kind &^= os.ModeDir
		}
		twin := like.at("/" + name)
		if twin != nil && !retype {
			kind = twin.mode.Type()
		}
		if kind == os.ModeDir {
			dir.entries[name] = randomTree(rng, depth-1, twin, retype)
			continue
		}
		data := pickOne(rng, "x", "y", "zz")
		if kind == 0 && rng.IntN(12) == 0 {
			data += bytesOf(5000)
		}
		dir.entries[name] = &treeNode{mode: kind | pickOne[os.FileMode](rng, 0o644, 0o600), mtime: randomTime(), data: data}
	}
	return dir
}

// at returns the node with a path such as "/a/b" below n, or nil.
func (n *treeNode) at(path string) *treeNode {
	for _, name := range strings.Split(path, "/")[1:] {
		if n != nil {
			n = n.entries[name]
		}
	}
	return n
}

func (n *treeNode) write(path string) (err error) {
	switch n.mode.Type() {
	case os.ModeSymlink:
		err = os.Symlink(n.data, path)
	case os.ModeDir:
		err = os.Mkdir(path, n.mode.Perm())
	default:
		err = os.WriteFile(path, []byte(n.data), n.mode)
	}
	for name, e := range n.entries {
		if err == nil {
			err = e.write(filepath.Join(path, name))
		}
	}
	if err != nil {
		return err
	}
	at := unix.NsecToTimespec(n.mtime.UnixNano())
	return unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW)
}

// A list that was saved on Windows protected nothing.
func TestSyncExcludeFrom(t *testing.T) {
	r := newSyncRig(t)
	r.placeAll("/d/keep/f", "/d/data/old/b.db", "/d/logs/x/y/app.log", "/d/run7/out", "/d/{4f2a}/state")
	r.local("src/new", "")
	r.local("list", "\ufeffkeep/\r\n# databases\r\n/data/**.db\r\nlogs**.log\r\nrun[[:digit:]]\r\n{4f2a}\r\n")
	r.local("bad", "keep/\n+ data\n")
	r.expect("sync --delete --exclude-from list file://src /d", 0, "deleted 0,")
	r.changesNothing("/d",
		typed{"sync --delete --exclude-from missing file://src /d", 1, "`missing': No such file"},
		typed{"sync --delete --exclude-from bad file://src /d", 1, "line 2"},
	)
	r.syncFails("control character", "--delete", "--exclude", "keep/\r", "file://src", "/d")
	r.env.In = strings.NewReader("keep\n")
	r.expect("sync --delete --exclude-from - file://src /d", 0, "deleted 11,")
}
