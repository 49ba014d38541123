package csi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// nodeRig adds a node's login, its mount in another process, and a plug-in.
type nodeRig struct {
	*rig
	n       *node
	dir     string // a tmpfs with all directories of the node
	host    string // a peer of the kubelet's directory, which stands for the host's view of it
	mounted *exec.Cmd
}

func newNodeRig(t *testing.T, changes ...func(*testcluster.Config)) *nodeRig {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	return addNode(newRig(t, true, changes...), "n1")
}

func addNode(cluster *rig, id string) *nodeRig {
	r, t := &nodeRig{rig: cluster}, cluster.t
	var err error
	r.dir, err = os.MkdirTemp("", "csi") // the path of a socket must be short
	r.must(err)
	r.must(unix.Mount("tmpfs", r.dir, "tmpfs", 0, "mode=755"))
	t.Cleanup(func() { r.must(errors.Join(unix.Unmount(r.dir, unix.MNT_DETACH), os.Remove(r.dir))) })
	r.must(unix.Mount("", r.dir, "", unix.MS_SHARED, ""))
	r.host = r.dir + "/host"
	r.n = &node{id: id, driver: "csi.dfs", mountDir: r.dir + "/mnt", kubeletDir: r.dir + "/kubelet", timeout: mountTimeout, log: hclog.NewNullLogger()}
	for _, dir := range []string{r.host, r.n.mountDir, r.n.kubeletDir} {
		r.must(os.Mkdir(dir, 0o755))
	}
	r.must(unix.Mount(r.n.kubeletDir, r.host, "", unix.MS_BIND, ""))
	r.logIn(r.ctl.store.c, client.TokenOptions{NamePrefix: "k8s"}, id, r.dir+"/config/dfs/login")
	return r
}

// start runs a command of dfs until the test ends.
func (r *nodeRig) start(args ...string) *exec.Cmd {
	self, err := os.Executable()
	r.must(err)
	cmd, log := exec.Command(self, args...), &bytes.Buffer{}
	cmd.Env = append(os.Environ(), actAsCommand+"=1", "XDG_CONFIG_HOME="+r.dir+"/config", "DFS_RUN_DIR="+r.dir+"/run")
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	r.must(cmd.Start())
	r.t.Cleanup(func() {
		if kill(cmd); r.t.Failed() {
			r.t.Logf("%s:\n%s", args, log)
		}
	})
	return cmd
}

// family returns a process and its descendants.
func family(pid int) []int {
	all := []int{pid}
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list)
		for word := range strings.FieldsSeq(string(text)) {
			child, _ := strconv.Atoi(word)
			all = append(all, family(child)...)
		}
	}
	return all
}

func signalAll(cmd *exec.Cmd, signals ...syscall.Signal) {
	pids := family(cmd.Process.Pid)
	for _, signal := range signals {
		for _, pid := range pids {
			_ = syscall.Kill(pid, signal)
		}
	}
}

// kill ends a command as the loss of its pod does.
func kill(cmd *exec.Cmd) {
	if cmd.ProcessState == nil {
		signalAll(cmd, syscall.SIGSTOP, syscall.SIGKILL)
		_ = cmd.Wait()
	}
}

func (r *nodeRig) await(what string, done func() bool) {
	r.t.Helper()
	deadline := time.After(2 * time.Minute)
	for tick := time.Tick(20 * time.Millisecond); !done(); {
		select {
		case <-tick:
		case <-deadline:
			r.t.Fatalf("still waiting for %s", what)
		}
	}
}

func (r *nodeRig) startMount() {
	r.t.Helper()
	r.mounted = r.start("mount", r.Masters()[0]+":"+testRoot, r.n.mountDir)
	r.await("the mount", func() bool { return second(fusefs.ClusterOf(r.n.mountDir)) == nil })
}

func (r *nodeRig) killMount() {
	r.t.Helper()
	kill(r.mounted)
	r.await("the mount's end", func() bool { return fusefs.IsDead(second(fusefs.ClusterOf(r.n.mountDir))) })
}

func (r *nodeRig) freezeMount() {
	r.t.Helper()
	signalAll(r.mounted, syscall.SIGSTOP)
	for _, pid := range family(r.mounted.Process.Pid) {
		r.await("the mount to stop", func() bool {
			threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
			return !slices.ContainsFunc(threads, func(name string) bool {
				text, _ := os.ReadFile(name)
				return !bytes.Contains(text, []byte(") T ")) && !bytes.Contains(text, []byte(") Z "))
			})
		})
	}
}

// target prepares a pod's directory as the kubelet does.
func (r *nodeRig) target(pod, driver, id string) string {
	dir := filepath.Join(r.n.kubeletDir, "pods", pod, "volumes", "kubernetes.io~csi", "pv")
	r.must(os.MkdirAll(dir, 0o755))
	r.must(os.WriteFile(dir+"/vol_data.json", fmt.Appendf(nil, `{"driverName":%q,"specVolID":"pv","volumeHandle":%q}`, driver, id), 0o644))
	return dir + "/mount"
}

func (r *nodeRig) request(pod, id string, options ...string) *spec.NodePublishVolumeRequest {
	return &spec.NodePublishVolumeRequest{VolumeId: id, TargetPath: r.target(pod, r.n.driver, id), VolumeCapability: capability(manyWriters, options...)}
}

func (r *nodeRig) static(pod, dir string) *spec.NodePublishVolumeRequest {
	q := r.request(pod, "static")
	q.VolumeContext = map[string]string{"path": dir}
	return q
}

func (r *nodeRig) publish(q *spec.NodePublishVolumeRequest) error {
	return second(r.n.NodePublishVolume(r.ctx, q))
}

func (r *nodeRig) unpublish(q *spec.NodePublishVolumeRequest) error {
	return second(r.n.NodeUnpublishVolume(r.ctx, &spec.NodeUnpublishVolumeRequest{VolumeId: q.GetVolumeId(), TargetPath: q.GetTargetPath()}))
}

func (r *nodeRig) stats(q *spec.NodePublishVolumeRequest) (*spec.VolumeUsage, error) {
	reply, err := r.n.NodeGetVolumeStats(r.ctx, &spec.NodeGetVolumeStatsRequest{VolumeId: q.GetVolumeId(), VolumePath: q.GetTargetPath()})
	return append(reply.GetUsage(), nil)[0], err
}

// onHost returns where a container would find a target.
func (r *nodeRig) onHost(q *spec.NodePublishVolumeRequest) string {
	return r.host + strings.TrimPrefix(q.GetTargetPath(), r.n.kubeletDir)
}

// mountsBelow counts the mounts of dfs at and below a directory.
func (r *nodeRig) mountsBelow(dir string) int {
	table, err := cli.MountTable()
	r.must(err)
	return len(slices.DeleteFunc(table, func(m cli.Mount) bool { return !m.IsCluster() || !strings.HasPrefix(m.Dir+"/", dir+"/") }))
}

func (r *nodeRig) expectGone(what string, q *spec.NodePublishVolumeRequest) {
	r.t.Helper()
	if _, err := os.Lstat(r.onHost(q)); !errors.Is(err, fs.ErrNotExist) {
		r.t.Errorf("%s has left its target: %v", what, err)
	}
}

func (r *nodeRig) refuses(what string, q *spec.NodePublishVolumeRequest, code codes.Code, advice string) {
	r.t.Helper()
	r.expect(what, r.publish(q), code, advice)
	r.expectGone(what, q)
}

func twiceAtOnce(fn func() error) error {
	var wg sync.WaitGroup
	errs := make([]error, 2)
	for i := range errs {
		wg.Go(func() { errs[i] = fn() })
	}
	wg.Wait()
	return errors.Join(append(errs, fn())...)
}

func TestPublish(t *testing.T) {
	r := newNodeRig(t)
	r.do(create(volumeRequest("a", "")), create(volumeRequest("b", "")))
	r.fill("a")
	a := r.id("a")
	writer, reader := r.request("writer", a), r.request("reader", a, "noexec")
	reader.Readonly = true
	r.must(os.MkdirAll(r.n.mountDir+"/volumes/a/data", 0o755))
	r.refuses("a local directory in place of the mount", writer, codes.Unavailable, "mount pod")
	r.must(os.RemoveAll(r.n.mountDir + "/volumes"))
	r.startMount()

	r.must(twiceAtOnce(func() error { return errors.Join(r.publish(writer), r.publish(reader)) }))
	if n := r.mountsBelow(r.host); n != 2 {
		t.Errorf("the host has %d mounts, want 2", n)
	}
	r.must(os.WriteFile(r.onHost(writer)+"/new", []byte("x"), 0o644))
	if err := os.WriteFile(r.onHost(reader)+"/new", nil, 0o644); !errors.Is(err, syscall.EROFS) {
		t.Errorf("a write to a read-only target: %v", err)
	}
	var st unix.Statfs_t
	const flags = unix.ST_NOSUID | unix.ST_NODEV | unix.ST_NOEXEC
	if r.must(unix.Statfs(r.onHost(reader), &st)); st.Flags&flags != flags {
		t.Errorf("the target has the flags %#x", st.Flags)
	}
	for _, size := range []int64{testSize, 2 * testSize} {
		r.do(expand(a, size, 0))
		if usage, err := r.stats(writer); err != nil || usage.GetTotal() != size || usage.GetUsed() < int64(len(largeFile)) {
			t.Errorf("the statistics are %v, %v; want a size of %d", usage, err, size)
		}
	}
	r.do(snapshot(a, "s"))
	user := exec.Command("sh", "-c", "cat .snapshot/s/new && stat -f -c ' %b' .")
	user.Dir, user.SysProcAttr = r.onHost(writer), &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1000, Gid: 1000}}
	if out, err := user.CombinedOutput(); err != nil || string(out) != fmt.Sprintf("x %d\n", 2*testSize/4096) {
		t.Errorf("a user's view of the snapshot and the size: %q, %v", out, err)
	}

	r.expect("another volume at a target", r.publish(r.request("writer", r.id("b"))), codes.AlreadyExists, "another volume")
	r.expect("other options at a target", r.publish(r.request("reader", a)), codes.AlreadyExists, "other options")
	r.expect("the statistics of another volume", second(r.stats(r.request("writer", r.id("b")))), codes.NotFound, "not published")
	alone := r.request("alone", a)
	alone.VolumeCapability = capability(spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER)
	r.refuses("a second pod for ReadWriteOncePod", alone, codes.FailedPrecondition, "stop the pod")
	r.refuses("another cluster", r.request("p", foreignID()), codes.NotFound, "addresses of the masters")
	r.refuses("another directory", r.request("p", r.elsewhereID()), codes.FailedPrecondition, "another directory")
	r.expect("the statistics in another directory", second(r.stats(r.request("writer", r.elsewhereID()))), codes.NotFound, "not published")
	r.do(create(volumeRequest("old", "")))
	r.must(r.admin.Rename(r.ctx, filepath.Dir(dataOf("old")), filepath.Dir(dataOf("moved"))))
	r.refuses("another volume's directory", r.request("p", r.id("moved")), codes.FailedPrecondition, `volume "old"`)
	r.must(second(r.admin.CreateSnapshot(r.ctx, testRoot, "top")))
	for _, dir := range []string{"/.snapshot", "/.snapshot/top", "/./.snapshot/top/volumes"} {
		r.refuses("the static path "+dir, r.static("p", testRoot+dir), codes.InvalidArgument, "must be")
	}
	r.refuses("a missing volume", r.request("p", r.id("c")), codes.NotFound, "older backup")
	r.refuses("no id", r.request("p", ""), codes.InvalidArgument, "no volume id")
	for _, id := range []string{r.id(".."), r.id("b/../a"), "../a"} {
		r.refuses(id, r.request("p", id), codes.NotFound, "volumeAttributes")
	}
	r.must(errors.Join(r.admin.RemoveAll(r.ctx, dataOf("b")), r.admin.Symlink(r.ctx, "../a/data", dataOf("b"))))
	r.refuses("a link in place of a volume", r.request("p", r.id("b")), codes.FailedPrecondition, "symbolic link")

	r.must(errors.Join(r.admin.MkdirAll(r.ctx, testRoot+"/sets/one", 0o755), r.admin.Symlink(r.ctx, "../volumes/a", testRoot+"/sets/link")))
	for _, dir := range []string{"sets/one", testRoot, "/pool", testRoot + "2/x", testRoot + "/sets/../volumes", testRoot + "/volumes/a", testRoot + "/volumes/.snapshot/data", testRoot + "/snapshots"} {
		r.refuses("the static path "+dir, r.static("p", dir), codes.InvalidArgument, "must be")
	}
	r.refuses("a link in a static path", r.static("p", testRoot+"/sets/link/data"), codes.FailedPrecondition, "symbolic link")
	r.refuses("a missing static path", r.static("p", testRoot+"/sets/two"), codes.NotFound, "does not exist")
	for attribute, code := range map[string]codes.Code{"cluster": codes.NotFound, kubernetesPrefix + "ephemeral": codes.InvalidArgument} {
		q := r.static("p", testRoot+"/sets/one")
		q.VolumeContext[attribute] = "true"
		r.refuses("a static volume with "+attribute, q, code, "")
	}
	static := r.static("static", testRoot+"/sets/one/")
	r.must(errors.Join(r.publish(static), os.WriteFile(r.onHost(static)+"/f", nil, 0o644)))

	for _, q := range []*spec.NodePublishVolumeRequest{static, reader} {
		r.must(twiceAtOnce(func() error { return r.unpublish(q) }))
		r.expectGone("unpublishing", q)
	}
	r.expectFilled("after unpublishing", "a")
	r.must(second(r.admin.Stat(r.ctx, testRoot+"/sets/one/f")))
	r.must(errors.Join(os.Mkdir(reader.GetTargetPath(), 0o755), os.WriteFile(reader.GetTargetPath()+"/local", nil, 0o644)))
	r.expect("local files in a target", r.unpublish(reader), codes.FailedPrecondition, "move them away")
	r.expect("the node's mount as a target", r.unpublish(&spec.NodePublishVolumeRequest{VolumeId: a, TargetPath: r.n.mountDir}), codes.FailedPrecondition, "by hand")

	r.do(remove(a))
	if err := os.WriteFile(r.onHost(writer)+"/late", nil, 0o644); err == nil {
		t.Error("a pod has written to a deleted volume")
	}
	r.expect("the statistics of a deleted volume", second(r.stats(writer)), codes.NotFound, "was deleted")
	r.must(r.unpublish(writer))
	if n := r.mountsBelow(r.host) + r.mountsBelow(r.n.kubeletDir); n != 0 {
		t.Errorf("%d mounts are left", n)
	}

	r.do(create(volumeRequest("c", "")))
	r.must(r.admin.Admin().RevokeMember(r.ctx, "client", "k8s-n1"))
	r.refuses("an expelled node", r.request("p", r.id("c")), codes.PermissionDenied, "expelled")
}

func TestFrozenMount(t *testing.T) {
	r := newNodeRig(t)
	r.do(create(volumeRequest("a", "")))
	r.startMount()
	old, next := r.request("old", r.id("a")), r.request("next", r.id("a"))
	r.must(r.publish(old))
	r.freezeMount()
	r.n.timeout = 50 * time.Millisecond
	for range 2 {
		r.refuses("publishing", next, codes.Unavailable, "does not answer")
		r.expect("statistics", second(r.stats(old)), codes.Unavailable, "does not answer")
	}
	r.must(errors.Join(r.unpublish(old), r.unpublish(next)))
	r.expectGone("unpublishing", old)

	r.n.timeout = mountTimeout
	signalAll(r.mounted, syscall.SIGCONT)
	unlock, err := r.n.asking.Lock(r.ctx, next.GetTargetPath())
	r.must(err)
	unlock()
	r.expectGone("a call that has ended late", next)
	r.must(r.publish(next))
}

func TestLostMount(t *testing.T) {
	r := newNodeRig(t)
	r.do(create(volumeRequest("a", "")), create(volumeRequest("gone", "")))
	r.fill("a")
	r.must(r.admin.Mkdir(r.ctx, testRoot+"/set", 0o755))
	r.startMount()
	a := r.id("a")
	writer, reader, again, ended := r.request("writer", a), r.request("reader", a, "ro"), r.request("again", a), r.request("ended", a)
	static, gone, foreign := r.static("static", testRoot+"/set"), r.request("gone", r.id("gone")), r.request("foreign", a)
	r.target("foreign", "another.driver", a)
	all := []*spec.NodePublishVolumeRequest{writer, reader, again, ended, static, gone, foreign}
	for _, q := range all {
		r.must(r.publish(q))
	}
	subPath := filepath.Join(r.n.kubeletDir, "pods/writer", subPathsDir, "pv/app/0")
	r.must(errors.Join(os.MkdirAll(subPath, 0o755), unix.Mount(writer.GetTargetPath()+"/d", subPath, "", unix.MS_BIND, "")))

	r.killMount()
	r.do(remove(r.id("gone")))
	r.refuses("publishing from a dead mount", r.request("p", a), codes.Unavailable, "mount pod")
	r.expect("statistics of a dead mount", second(r.stats(writer)), codes.Unavailable, "has ended")
	r.must(r.unpublish(ended))
	r.expectGone("unpublishing from a dead mount", ended)
	_, _ = os.Lstat(r.n.mountDir + "/volumes/a/data") // makes the kernel drop the names
	for range 2 {
		r.must(unix.Unmount(r.n.mountDir, unix.MNT_DETACH))
		r.n.rebind(r.ctx)
		r.startMount()
		r.must(r.publish(again))
		if failed := r.n.rebind(r.ctx); len(failed) != 1 || !isNotFound(failed[gone.GetTargetPath()]) {
			t.Errorf("rebinding has failed with %v, want only the deleted volume", failed)
		}
		for q, want := range map[*spec.NodePublishVolumeRequest]error{
			writer: nil, again: nil, static: nil, reader: syscall.EROFS, gone: syscall.ENOTCONN, foreign: syscall.ENOTCONN,
		} {
			if err := os.WriteFile(r.onHost(q)+"/new", nil, 0o644); !errors.Is(err, want) {
				t.Errorf("a write to %s: %v, want %v", q.GetTargetPath(), err, want)
			}
		}
		r.must(second(os.ReadFile(r.onHost(reader) + "/link")))
		if r.mountsBelow(subPath) != 0 {
			t.Error("the dead subPath is still mounted")
		}
		r.killMount()
	}
	for _, q := range all {
		r.must(r.unpublish(q))
		r.expectGone("unpublishing", q)
	}
}

func TestReplacedDirectories(t *testing.T) {
	r := newNodeRig(t)
	r.do(create(volumeRequest("a", "")))
	r.fill("a")
	r.must(errors.Join(r.admin.Mkdir(r.ctx, testRoot+"/set", 0o755), r.admin.MkdirAll(r.ctx, testRoot+"/next/new", 0o755)))
	r.must(r.admin.Mkdir(r.ctx, dataOf("a")+"/kept", 0o755))
	r.startMount()
	shared, static := r.static("shared", dataOf("a")), r.static("static", testRoot+"/set")
	r.must(errors.Join(r.publish(shared), r.publish(static)))

	subPaths := filepath.Join(r.n.kubeletDir, "pods/shared", subPathsDir, "pv/app")
	for _, name := range []string{"/d", "/kept"} {
		r.must(errors.Join(os.MkdirAll(subPaths+name, 0o755), unix.Mount(shared.GetTargetPath()+name, subPaths+name, "", unix.MS_BIND, "")))
	}
	r.must(errors.Join(r.admin.RemoveAll(r.ctx, dataOf("a")+"/d"), r.admin.Mkdir(r.ctx, dataOf("a")+"/d", 0o755)))
	r.await("the subPath to be stale", func() bool { return second(os.Lstat(subPaths+"/d")) != nil })
	if failed := r.n.rebind(r.ctx); len(failed) > 0 || r.mountsBelow(subPaths+"/d") != 0 || r.mountsBelow(subPaths+"/kept") != 1 {
		t.Errorf("rebinding must drop only the stale subPath: %v", failed)
	}

	r.must(errors.Join(os.Rename(r.n.mountDir+"/set", r.n.mountDir+"/old"), os.Rename(r.n.mountDir+"/next", r.n.mountDir+"/set")))
	static.Readonly = true
	r.expect("other options", r.publish(static), codes.AlreadyExists, "delete the pod")
	static.Readonly = false
	r.must(twiceAtOnce(func() error { return r.publish(static) }))
	r.must(second(os.Stat(r.onHost(static) + "/new")))
	r.must(r.unpublish(static))
	r.expectGone("unpublishing", static)
}

// A mount that was only detached still serves its containers.
func TestDetachedMountStays(t *testing.T) {
	r := newNodeRig(t)
	r.do(create(volumeRequest("a", "")))
	r.startMount()
	q := r.request("p", r.id("a"))
	r.must(errors.Join(r.publish(q), unix.Unmount(r.n.mountDir, unix.MNT_DETACH)))
	var before, after unix.Stat_t
	r.must(unix.Stat(q.GetTargetPath(), &before))
	r.startMount()
	failed := r.n.rebind(r.ctx)
	if r.must(errors.Join(r.publish(q), unix.Stat(q.GetTargetPath(), &after))); len(failed) > 0 || after.Dev != before.Dev {
		t.Errorf("the target has moved from device %d to %d: %v", before.Dev, after.Dev, failed)
	}
}

func (r *nodeRig) dial(socket string) *grpc.ClientConn {
	r.t.Helper()
	r.await(socket, func() bool {
		conn, err := (&net.Dialer{}).DialContext(r.ctx, "unix", socket)
		return err == nil && conn.Close() == nil
	})
	cc, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	r.must(err)
	r.t.Cleanup(func() { cc.Close() })
	return cc
}

// startDriver runs both commands, and returns their sockets.
func (r *nodeRig) startDriver() (controller, plugin string, pluginProcess *exec.Cmd) {
	controller, plugin = r.dir+"/controller.sock", r.n.kubeletDir+"/plugins/csi.dfs/csi.sock"
	r.start("csi", "controller", "--masters", r.Masters()[0], "--socket", controller, "--login-dir", r.loginDir)
	pluginProcess = r.startPlugin()
	c := spec.NewControllerClient(r.dial(controller))
	r.await("the controller", func() bool {
		return second(c.DeleteVolume(r.ctx, &spec.DeleteVolumeRequest{VolumeId: r.id("none")})) == nil
	})
	r.dial(plugin)
	return controller, plugin, pluginProcess
}

func (r *nodeRig) startPlugin() *exec.Cmd {
	return r.start("csi", "node", "--node-id", "n1", "--mount-dir", r.n.mountDir, "--kubelet-dir", r.n.kubeletDir)
}

func TestCommands(t *testing.T) {
	r := newNodeRig(t)
	r.startMount()
	controller, plugin, process := r.startDriver()
	kubelet, info, accepted := r.dial(r.n.kubeletDir+"/plugins_registry/csi.dfs-reg.sock"), &emptypb.Empty{}, &emptypb.Empty{}
	r.must(kubelet.Invoke(r.ctx, "/pluginregistration.Registration/GetInfo", &emptypb.Empty{}, info))
	if got, want := string(info.ProtoReflect().GetUnknown()), fmt.Sprintf("\x0a\x09CSIPlugin\x12\x07csi.dfs\x1a%c%s\x22\x051.0.0", len(plugin), plugin); got != want {
		t.Errorf("the kubelet gets %q, want %q", got, want)
	}
	accepted.ProtoReflect().SetUnknown([]byte{0x08, 1})
	r.must(kubelet.Invoke(r.ctx, "/pluginregistration.Registration/NotifyRegistrationStatus", accepted, &emptypb.Empty{}))

	// The node has the same processes for any number of volumes.
	c, n := spec.NewControllerClient(r.dial(controller)), spec.NewNodeClient(r.dial(plugin))
	var q *spec.NodePublishVolumeRequest
	var processes [2]int
	for i := range 100 {
		made, err := c.CreateVolume(r.ctx, volumeRequest(fmt.Sprint("v", i), ""))
		r.must(err)
		q = r.request(fmt.Sprint("p", i), made.GetVolume().GetVolumeId())
		r.must(second(n.NodePublishVolume(r.ctx, q)))
		if i == 0 || i == 99 {
			r.must(os.WriteFile(r.onHost(q)+"/f", nil, 0o644))
			processes[min(i, 1)] = len(family(process.Process.Pid)) + len(family(r.mounted.Process.Pid))
		}
	}
	if processes[0] != processes[1] {
		t.Errorf("the node has %v processes with 1 and 100 volumes", processes)
	}

	kill(process)
	r.must(os.WriteFile(r.onHost(q)+"/f", nil, 0o644))
	r.killMount()
	r.must(unix.Unmount(r.n.mountDir, unix.MNT_DETACH))
	r.startMount()
	process = r.startPlugin() // finds the sockets of the killed one
	r.await("the plug-in to bind the new mount", func() bool { return second(os.Stat(r.onHost(q)+"/f")) == nil })
	r.dial(plugin)
	r.must(errors.Join(process.Process.Signal(syscall.SIGTERM), process.Wait()))
}

func TestRefusedRegistration(t *testing.T) {
	r := &registration{log: hclog.NewNullLogger()}
	if r.notify([]byte("\x18\x07\x12\x03why")); r.check() == nil || !strings.HasSuffix(r.check().Error(), ": why") {
		t.Errorf("after a refusal: %v", r.check())
	}
	if r.notify([]byte("\x08\x01")); r.check() != nil {
		t.Errorf("after a registration: %v", r.check())
	}
}

func TestUsage(t *testing.T) {
	for _, line := range []string{
		"controller --socket /s", "controller --masters m", "controller --masters m --socket /s --path k8s", "controller --masters m --socket /s --path /",
		"node --mount-dir /m", "node --node-id n --mount-dir m", "node --node-id n --mount-dir /m --driver-name ../x", "node --node-id n --mount-dir /m --log-level loud",
	} {
		c := Command(testEnv(), nil)
		c.SetArgs(strings.Fields(line))
		c.SilenceErrors, c.SilenceUsage = true, true
		if _, ok := errors.AsType[*cli.UsageError](c.ExecuteContext(t.Context())); !ok {
			t.Errorf("%s is no usage error", line)
		}
	}
}

// TestSanity runs the CSI project's conformance tests.
func TestSanity(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, suite.FUSE, suite.Downloads)
	sanity := suite.Make(t, "bin/tools/csi-sanity")
	r := newNodeRig(t)
	r.startMount()
	controller, plugin, _ := r.startDriver()
	ctx, cancel := context.WithTimeout(r.ctx, 10*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, sanity, "-csi.endpoint", plugin, "-csi.controllerendpoint", controller,
		"-csi.mountdir", r.dir+"/target", "-csi.stagingdir", r.dir+"/staging", "-ginkgo.no-color", "-ginkgo.v").CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Fatal(err)
	}
	r.expectLayout("after csi-sanity", "")
	if n := r.mountsBelow(r.dir); n != 1 {
		t.Errorf("%d mounts are left beside the node's", n-1)
	}
}
