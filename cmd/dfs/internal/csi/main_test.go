package csi

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mount"
	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/testcluster"
)

const (
	actAsCommand = "CSI_TEST_COMMAND"   // makes the test binary run 'dfs csi' or 'dfs mount'
	inNamespace  = "CSI_TEST_NAMESPACE" // says that the tests have a mount namespace of their own
)

func TestMain(m *testing.M) {
	if os.Getenv(actAsCommand) != "" {
		os.Exit(runCommand())
	}
	suite.Isolate()
	if suite.CanUnshare() && os.Getenv(inNamespace) == "" {
		cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), inNamespace+"=1"), os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
		if err := cmd.Run(); cmd.ProcessState == nil {
			panic(err)
		}
		os.Exit(cmd.ProcessState.ExitCode())
	}
	m.Run()
}

func testEnv() *cli.Env {
	return &cli.Env{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Lookup: os.LookupEnv, Now: time.Now, Zone: time.UTC, Version: "test",
		ConfigDir: join.ConfigDir(), RunDir: join.RunDir(), DaemonDir: os.Getenv("DFS_CONFIG_DIR"),
	}
}

func runCommand() int {
	interruptible := func(ctx context.Context) (context.Context, func()) { return signal.NotifyContext(ctx, syscall.SIGTERM) }
	if code, ok := mount.AsMountHelper(testEnv(), os.Args, interruptible); ok {
		return code
	}
	ctx, stop := interruptible(context.Background())
	defer stop()
	root := &cobra.Command{Use: "dfs", SilenceUsage: true}
	root.AddCommand(Command(testEnv(), nil), mount.Command(testEnv()))
	if root.ExecuteContext(ctx) != nil {
		return 1
	}
	return 0
}

const testRoot = "/pool/k8s"

// rig is a cluster with TLS, and a controller that has logged in as a provisioner.
type rig struct {
	*testcluster.Cluster
	t          *testing.T
	ctx        context.Context
	admin      *client.Client
	clusterDir string
	loginDir   string // of the provisioner
	ctl        *controller
}

// newRig starts a cluster on loopback, or else in memory.
func newRig(t *testing.T, loopback bool, changes ...func(*testcluster.Config)) *rig {
	t.Helper()
	r := &rig{t: t, ctx: t.Context(), clusterDir: t.TempDir(), loginDir: t.TempDir()}
	cfg := testcluster.Config{Dir: r.clusterDir, Real: loopback, Chunkservers: 3, Certificates: true}
	for _, change := range changes {
		change(&cfg)
	}
	c, err := testcluster.Start(r.ctx, cfg)
	r.must(err)
	r.Cluster = c
	t.Cleanup(func() { c.Close() })
	dir, err := c.Login(auth.Admin, "admin", auth.Users{})
	r.must(err)
	r.admin, err = client.Dial(r.ctx, r.config(dir, nil))
	r.must(err)
	t.Cleanup(func() { r.admin.Close() })
	r.must(r.admin.MkdirAll(r.ctx, testRoot, 0o755))
	r.logIn(r.admin, client.TokenOptions{Name: "k8s", Provisioner: true}, "", r.loginDir)
	r.ctl = r.newController(nil)
	t.Cleanup(func() { r.ctl.close() })
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func second[T any](_ T, err error) error { return err }

func (r *rig) network() rpc.Network {
	if r.Net == nil {
		return nil
	}
	return r.Net.Host(testcluster.ClientHost(100))
}

func (r *rig) config(loginDir string, faults rpc.FaultFunc) client.Config {
	return client.Config{Masters: r.Masters(), Network: r.network(), LoginDir: loginDir, Caller: &client.Caller{}, Faults: faults, NoLocalReads: true}
}

// logIn stores in dir the login of a client that has root access to testRoot.
func (r *rig) logIn(by *client.Client, o client.TokenOptions, suffix, dir string) {
	r.t.Helper()
	o.Role, o.Life, o.Joins, o.Users = "client", time.Hour, 1, &client.Users{Path: testRoot}
	text, err := by.Admin().CreateJoinToken(r.ctx, o)
	r.must(err)
	token, err := auth.ParseToken(text)
	r.must(err)
	m, err := join.Join(r.ctx, r.network(), r.Masters(), token, suffix)
	r.must(err)
	r.must(m.Save(join.FileIn(dir, m)))
}

// newController returns a connected controller, which the caller closes.
func (r *rig) newController(faults rpc.FaultFunc) *controller {
	r.t.Helper()
	c := newController(hclog.NewNullLogger())
	var err error
	c.store, err = openStore(r.ctx, r.config(r.loginDir, faults), "")
	r.must(err)
	return c
}

func capability(mode spec.VolumeCapability_AccessMode_Mode, options ...string) *spec.VolumeCapability {
	return &spec.VolumeCapability{
		AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{MountFlags: options}},
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: mode},
	}
}

const (
	manyWriters = spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	testSize    = 100 << 20
)

// volumeRequest asks for a volume of testSize. source is "", or the id of a volume or a snapshot.
func volumeRequest(name, source string) *spec.CreateVolumeRequest {
	r := &spec.CreateVolumeRequest{
		Name: name, CapacityRange: &spec.CapacityRange{RequiredBytes: testSize}, VolumeCapabilities: []*spec.VolumeCapability{capability(manyWriters)},
	}
	switch {
	case strings.Count(source, ":") == 2:
		snapshot := &spec.VolumeContentSource_SnapshotSource{SnapshotId: source}
		r.VolumeContentSource = &spec.VolumeContentSource{Type: &spec.VolumeContentSource_Snapshot{Snapshot: snapshot}}
	case source != "":
		volume := &spec.VolumeContentSource_VolumeSource{VolumeId: source}
		r.VolumeContentSource = &spec.VolumeContentSource{Type: &spec.VolumeContentSource_Volume{Volume: volume}}
	}
	return r
}

func (r *rig) id(names ...string) string {
	return strings.Join(append([]string{r.admin.ClusterID().String() + "-" + rootHash(testRoot)}, names...), ":")
}

// foreignID and elsewhereID are ids of a volume "a" in another cluster, and in another directory.
func foreignID() string { return handle{"00000000000000aa", rootHash(testRoot), "a", ""}.String() }

func (r *rig) elsewhereID() string {
	return handle{r.admin.ClusterID().String(), rootHash("/pool/other"), "a", ""}.String()
}

func dataOf(volume string) string { return path.Join(testRoot, volumesDir, volume, dataDir) }

// call is one call to a controller.
type call func(context.Context, *controller) error

func create(request *spec.CreateVolumeRequest) call {
	return func(ctx context.Context, c *controller) error { return second(c.CreateVolume(ctx, request)) }
}

func remove(id string) call {
	return func(ctx context.Context, c *controller) error {
		return second(c.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: id}))
	}
}

func expand(id string, least, most int64) call {
	return func(ctx context.Context, c *controller) error {
		size := &spec.CapacityRange{RequiredBytes: least, LimitBytes: most}
		return second(c.ControllerExpandVolume(ctx, &spec.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: size}))
	}
}

func snapshot(id, name string) call {
	return func(ctx context.Context, c *controller) error {
		return second(c.CreateSnapshot(ctx, &spec.CreateSnapshotRequest{SourceVolumeId: id, Name: name}))
	}
}

func removeSnapshot(id string) call {
	return func(ctx context.Context, c *controller) error {
		return second(c.DeleteSnapshot(ctx, &spec.DeleteSnapshotRequest{SnapshotId: id}))
	}
}

func (r *rig) do(calls ...call) {
	r.t.Helper()
	for _, c := range calls {
		r.must(c(r.ctx, r.ctl))
	}
}

// expect checks an error's code, and that its text has the advice.
func (r *rig) expect(what string, err error, code codes.Code, advice string) {
	r.t.Helper()
	if status.Code(err) != code || !strings.Contains(status.Convert(err).Message(), advice) {
		r.t.Errorf("%s: %v; want %v with %q", what, err, code, advice)
	}
}

// layout lists the driver's own directories, records and snapshots, but not the files of volumes.
func (r *rig) layout() string {
	r.t.Helper()
	var all []string
	names := func(dir string) (list []string) {
		entries, err := r.admin.ReadDir(r.ctx, path.Join(testRoot, dir))
		r.must(ignoreMissing(err))
		for _, e := range entries {
			if path.Join(dir, e.Name()) != reservationsDir {
				list = append(list, e.Name())
			}
		}
		return list
	}
	for _, volume := range names(volumesDir) {
		parts := names(path.Join(volumesDir, volume))
		snapshots, _, err := r.admin.Snapshots(r.ctx, path.Dir(dataOf(volume)))
		r.must(err)
		for _, s := range slices.DeleteFunc(snapshots, func(s client.Snapshot) bool { return s.Inherited }) {
			parts = append(parts, "@"+s.Name)
		}
		all = append(all, fmt.Sprint(volume, parts))
	}
	for _, record := range names(snapshotsDir) {
		all = append(all, "@"+record)
	}
	return strings.Join(all, " ")
}

func (r *rig) expectLayout(when, want string) {
	r.t.Helper()
	if got := r.layout(); got != want {
		r.t.Fatalf("%s, the cluster has %q, want %q", when, got, want)
	}
}

func (r *rig) expectSize(volume string, want int64) {
	r.t.Helper()
	if q, err := r.admin.QuotaAt(r.ctx, dataOf(volume)); err != nil || q.SpaceLimit != 3*want {
		r.t.Errorf("%s has the quota %d (%v), want three times %d", volume, q.SpaceLimit, err, want)
	}
}
