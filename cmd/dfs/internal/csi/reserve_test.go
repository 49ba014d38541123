package csi

import (
	"bytes"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"dfs/fusefs"
	"dfs/master"
	"dfs/testcluster"
)

// once is request for a ReadWriteOnce volume.
func (r *nodeRig) once(pod, volume string) *spec.NodePublishVolumeRequest {
	q := r.request(pod, r.id(volume))
	q.VolumeCapability = capability(spec.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER)
	return q
}

// A node that Kubernetes had given up came back, and overwrote what its successor had written.
func TestLostNodeIsFenced(t *testing.T) {
	r := newNodeRig(t, func(c *testcluster.Config) {
		c.Master = func(m *master.Config) { m.SessionTTL = 3 * time.Second }
	})
	other := addNode(r.rig, "n2")
	r.do(create(volumeRequest("a", "")), create(volumeRequest("b", "")))
	r.startMount()
	other.startMount()
	lost, kept, next := r.once("lost", "a"), r.once("kept", "b"), other.once("next", "a")
	r.must(errors.Join(r.publish(lost), r.publish(kept)))
	f, err := os.Create(r.onHost(lost) + "/f")
	r.must(err)
	r.must(errors.Join(second(f.Write(largeFile)), f.Sync(), second(f.WriteAt([]byte("write-back"), 0))))

	r.freezeMount()
	r.await("the other node to publish", func() bool { return other.publish(next) == nil })
	want := bytes.ToUpper(largeFile)
	g, err := os.OpenFile(other.onHost(next)+"/f", os.O_WRONLY, 0)
	r.must(err)
	r.must(errors.Join(second(g.Write(want)), g.Close()))
	signalAll(r.mounted, syscall.SIGCONT)
	if errors.Join(second(f.WriteAt([]byte("late"), 100)), f.Sync(), f.Close()) == nil {
		t.Error("the lost node has written through an open file")
	}
	if os.WriteFile(r.onHost(lost)+"/new", nil, 0o644) == nil {
		t.Fatal("the lost node has created a file")
	}
	r.await("the mount's end", func() bool { return fusefs.IsDead(second(fusefs.ClusterOf(r.onHost(lost)))) })
	if r.mounted.Wait() == nil {
		t.Error("the fenced mount has ended with status 0")
	}
	if got, err := r.admin.ReadFile(r.ctx, dataOf("a")+"/f"); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the file has %.120q (%v)", got, err)
	}

	r.must(other.unpublish(next))
	r.must(other.n.releaseUnused(r.ctx))
	r.startMount()
	r.await("the other volume to be bound again", func() bool { return r.n.rebind(r.ctx)[kept.GetTargetPath()] == nil })
	r.must(os.WriteFile(r.onHost(kept)+"/new", nil, 0o644))
	r.expect("binding the lost volume", r.n.rebind(r.ctx)[lost.GetTargetPath()], codes.FailedPrecondition, "delete the pod")
}

func TestOneNodeWrites(t *testing.T) {
	r := newNodeRig(t)
	other := addNode(r.rig, "n2")
	r.do(create(volumeRequest("a", "")))
	r.startMount()
	other.startMount()
	one, two, next, reader := r.once("one", "a"), r.once("two", "a"), other.once("next", "a"), other.once("reader", "a")
	reader.Readonly = true
	r.must(errors.Join(twiceAtOnce(func() error { return r.publish(one) }), r.publish(two), other.publish(reader)))
	other.refuses("a second node", next, codes.FailedPrecondition, "k8s-n1")

	r.must(r.start("mount", "--restart", r.n.mountDir).Wait())
	r.must(r.unpublish(one))
	r.must(r.n.releaseUnused(r.ctx))
	other.refuses("a second node after a restart and one pod's end", next, codes.FailedPrecondition, "k8s-n1")
	r.must(os.WriteFile(r.onHost(two)+"/f", largeFile, 0o644))

	r.must(r.unpublish(two))
	r.must(r.n.releaseUnused(r.ctx))
	r.must(other.publish(next))
	r.refuses("the first node", one, codes.FailedPrecondition, "k8s-n2")
	r.must(r.start("mount", "--restart", r.n.mountDir).Wait())
	r.must(os.Mkdir(r.n.mountDir+"/not fenced", 0o755))
}
