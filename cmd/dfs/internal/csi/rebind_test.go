package csi

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// The mount table follows a rename, so it does not tell which path a static volume has named.
func TestStaticVolumeIsReboundAtItsPath(t *testing.T) {
	r := newNodeRig(t)
	for _, dir := range []string{"/set", "/next/new", "/plain"} {
		r.must(r.admin.MkdirAll(r.ctx, testRoot+dir, 0o755))
	}
	r.startMount()
	q, earlier := r.static("p", testRoot+"/set"), r.static("earlier", testRoot+"/plain")
	r.must(r.publish(q))
	r.must(r.n.publish(r.ctx, origin{static: testRoot + "/plain"}, earlier.GetTargetPath(), alwaysSet, false)) // as release 0.5.0 did
	r.must(os.Rename(r.n.mountDir+"/set", r.n.mountDir+"/old"))
	r.killMount()
	r.must(unix.Unmount(r.n.mountDir, unix.MNT_DETACH))
	r.startMount()
	if failed := r.n.rebind(r.ctx); len(failed) != 1 || !isNotFound(failed[q.GetTargetPath()]) {
		t.Errorf("rebinding has failed with %v, want only the renamed directory", failed)
	}
	r.must(os.Rename(r.n.mountDir+"/next", r.n.mountDir+"/set"))
	r.n.rebind(r.ctx)
	r.must(errors.Join(second(os.Stat(r.onHost(q)+"/new")), second(os.ReadDir(r.onHost(earlier)))))
}
