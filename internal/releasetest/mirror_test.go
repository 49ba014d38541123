package releasetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/testcluster"
)

// A release that has mirrors keeps a copy after two rounds. The source's cluster is gone, as after
// a disaster. This file uses commands for mirrors, because earlier SDKs lack the calls.
const (
	copyDir      = "/mirrored"
	patchedFile  = copyDir + "/patched"
	mirrorPrefix = "mirror " // of the fields of the copy's status, in the .txt
)

// copiedFiles are the regular files in copyDir.
var copiedFiles = []string{patchedFile, copyDir + "/link", copyDir + "/renamed/inline"}

// mirrored makes the copy, and returns its status.
func (k *keeper) mirrored(p *program) facts {
	if status, _ := p.run("help", "mirror"); status != 0 {
		return nil
	}
	primary, err := testcluster.StartProcesses(k.ctx, p.bin, filepath.Join(p.dir, "primary"), 3)
	k.must(err)
	defer primary.Close()
	c, err := primary.Client(k.ctx, "source")
	k.must(err)
	defer c.Close()
	source := &keeper{t: k.t, ctx: k.ctx, p: primary, c: c}

	k.must(c.MkdirAll(k.ctx, copyDir+"/dir", 0o755))
	source.file(copyDir+"/dir/inline", 100, client.CreateOptions{})
	source.file(patchedFile, dfs.MiB+5000, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	k.must(c.Link(k.ctx, patchedFile, copyDir+"/link"))
	k.must(c.Symlink(k.ctx, "patched", copyDir+"/symlink"))
	k.must(c.Setxattr(k.ctx, copyDir+"/dir", "user.of", []byte("the source"), client.XattrSet))
	// With this limit, what the commands report does not depend on the age of the archive.
	p.mirror(k.p, "add", "--max-lag", "36500d", "dfs://"+primary.Masters()[0]+copyDir)
	p.mirror(k.p, "run")

	k.must(c.Rename(k.ctx, copyDir+"/dir", copyDir+"/renamed"))
	source.change(patchedFile, func(f *client.File) {
		_, err := f.WriteAt([]byte("the second round"), dfs.MiB-5)
		k.must(errors.Join(err, f.Zero(k.ctx, 100_000, 200_000)))
	})
	p.mirror(k.p, "run")
	for _, name := range copiedFiles {
		want, err := content(k.ctx, c, name)
		k.must(err)
		if got, err := content(k.ctx, k.c, name); err != nil || got != want {
			k.t.Fatalf("the copy of %s has %s, %v; its source has %s", name, got, err, want)
		}
	}
	return p.mirror(k.p, "status")
}

// mirror runs a command of `dfs mirror` on copyDir, and returns the fields that it prints, apart
// from the lag.
func (p *program) mirror(cluster testcluster.Nodes, args ...string) facts {
	p.t.Helper()
	line := append([]string{"mirror", args[0], "--json", "--masters", strings.Join(cluster.Masters(), ",")}, args[1:]...)
	status, out := p.run(append(line, copyDir)...)
	var fields map[string]any
	d := json.NewDecoder(strings.NewReader(out))
	d.UseNumber()
	if err := d.Decode(&fields); err != nil || status != 0 {
		p.t.Fatalf("dfs %q: exit status %d, output %q (%v); -v shows its messages", line, status, out, err)
	}
	delete(fields, "lag_seconds")
	all := facts{}
	for name, value := range fields {
		all[mirrorPrefix+name] = fmt.Sprint(value)
	}
	return all
}

// failOver checks that the copy has the release's status and refuses changes, and promotes it.
func (o *opened) failOver() {
	o.t.Helper()
	if len(o.release.mirror) == 0 {
		return
	}
	p := newProgram(o.t)
	if lost := o.release.mirror.lost(p.mirror(o.cl, "status")); len(lost) > 0 {
		o.t.Errorf("the status of the copy has changed:\n%s", strings.Join(lost, "\n"))
	}
	f, err := o.c.OpenFile(o.ctx, patchedFile, os.O_RDWR, 0)
	if err == nil {
		_, err = f.WriteAt([]byte("x"), 0)
		err = errors.Join(err, f.Close())
	}
	for change, err := range map[string]error{
		"write":  err,
		"mkdir":  o.c.Mkdir(o.ctx, copyDir+"/renamed/new", 0o755),
		"chmod":  o.c.Chmod(o.ctx, patchedFile, 0o600),
		"remove": o.c.Remove(o.ctx, copyDir+"/link"),
		"rename": o.c.Rename(o.ctx, copyDir+"/renamed", "/outside"),
	} {
		if !errors.Is(err, dfserr.ErrReadOnly) {
			o.t.Errorf("a %s in the copy gives %v", change, err)
		}
	}
	p.mirror(o.cl, "promote")
	o.mustHave("after the promotion", o.release.tree, runningDir)
}

// checkPromoted checks that the former copy has what a failback needs: its source, and the snapshot
// of the last round, which changeAll must not have changed.
func (o *opened) checkPromoted() {
	o.t.Helper()
	was := o.release.mirror
	if len(was) == 0 {
		return
	}
	const state, source, snapshot = mirrorPrefix + "state", mirrorPrefix + "source", mirrorPrefix + "snapshot"
	want := facts{state: "promoted", source: was[source], snapshot: was[snapshot]}
	if lost := want.lost(newProgram(o.t).mirror(o.cl, "status")); len(lost) > 0 {
		o.t.Errorf("the status of the promoted copy has changed:\n%s", strings.Join(lost, "\n"))
	}
	for _, name := range copiedFiles {
		sum, err := content(o.ctx, o.c, path.Join(copyDir, ".snapshot", was[snapshot], strings.TrimPrefix(name, copyDir)))
		o.must(err)
		if line := o.release.tree[strconv.Quote(name)]; !strings.HasSuffix(line, sum) {
			o.t.Errorf("in the last round's snapshot, %s has %s; it was %s", name, sum, line)
		}
	}
}
