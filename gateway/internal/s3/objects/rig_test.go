package objects

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

const (
	ann = 1000
	bob = 1001
	dir = "/s3/bucket"
)

// rig is a cluster on virtual time, with one bucket that belongs to ann.
type rig struct {
	*testing.T
	ctx     context.Context
	cluster *testcluster.Cluster
	root    *client.Client // stands for a mount
	b       Bucket

	calls     atomic.Int64 // of the gateways, to the master
	loseReply atomic.Bool  // of the gateways' next batch
	written   atomic.Int64 // bytes, to the chunkserver's disk
	copied    atomic.Int64

	beforeCall atomic.Pointer[func(number int64)]
}

func withRig(t *testing.T, test func(*rig)) {
	bubble.Test(t, func(t *testing.T) {
		g := &rig{T: t, ctx: t.Context()}
		disk := vfstest.NewInject(vfstest.NewMem())
		disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpWrite {
				g.written.Add(int64(op.Len))
			}
			return nil
		})
		var err error
		g.cluster, err = testcluster.Start(g.ctx, testcluster.Config{
			Chunkservers: 3, Dir: t.TempDir(),
			Chunkserver: func(i int, c *chunkserver.Config) {
				if i == 0 {
					c.Disks[0].FS = disk
				}
			},
			Client: func(c *client.Config) {
				if c.LoginDir = t.TempDir(); c.Name != "mount" {
					c.Faults = g.observe
				}
			},
		})
		g.must(err)
		t.Cleanup(func() { _ = g.cluster.Close() })
		g.root = g.dial("mount").As(client.Caller{})
		g.must(g.root.Mkdir(g.ctx, "/s3", 0o777))
		g.b = g.gateway(ann)
		g.must(g.b.Create(g.ctx, Metadata{}))
		test(g)
	})
}

func (g *rig) observe(_ context.Context, _, method string) rpc.Fault {
	if strings.Contains(method, ".Master/") {
		if n, before := g.calls.Add(1), g.beforeCall.Load(); before != nil {
			(*before)(n)
		}
	}
	return rpc.Fault{DropReply: strings.HasSuffix(method, "/Batch") && g.loseReply.Swap(false)}
}

func (g *rig) dial(name string) *client.Client {
	c, err := g.cluster.Client(g.ctx, name)
	g.must(err)
	g.Cleanup(func() { _ = c.Close() })
	return c
}

// gateway returns the bucket as a user sees it through a new session.
func (g *rig) gateway(uid uint32) Bucket {
	who := client.Caller{UID: uid, GID: uid}
	return g.bucketOf(&frontend.Principal{FS: g.dial("gateway").As(who), User: who, Path: "/"})
}

func (g *rig) bucketOf(v *frontend.Principal) Bucket {
	s := &Store{
		Principal: v, Unlimited: g.root.As(v.User), Root: "/s3", Copied: func(n int64) { g.copied.Add(n) },
		Receive: func(f *client.File, r io.Reader, _ int64) (int64, error) { return f.ReadFrom(r) },
	}
	b, err := s.Bucket("bucket")
	g.must(err)
	return b
}

func (g *rig) must(err error) {
	g.Helper()
	if err != nil {
		g.Fatal(err)
	}
}

func (g *rig) wantCode(what string, err error, code s3err.Code) {
	g.Helper()
	if !hasCode(err, code) {
		g.Errorf("%s: %v, want %s", what, err, code)
	}
}

func bodyOf(data []byte) Body { return NewBody(bytes.NewReader(data), int64(len(data)), "") }

func (g *rig) tryPut(key, text string) error {
	_, err := g.b.Put(g.ctx, key, bodyOf([]byte(text)), Metadata{}, Conditions{})
	return err
}

func (g *rig) put(keys ...string) {
	g.Helper()
	for _, key := range keys {
		if isDirKey(key) {
			g.must(g.tryPut(key, ""))
		} else {
			g.must(g.tryPut(key, key))
		}
	}
}

// get returns an object and its bytes.
func (g *rig) get(b Bucket, key string) (Object, []byte, error) {
	c, err := b.Open(g.ctx, key)
	if err != nil {
		return Object{}, nil, err
	}
	defer c.Close(g.ctx)
	data, err := io.ReadAll(c.Body(g.ctx, 0, c.Size, ""))
	return c.Object, data, err
}

func (g *rig) wantContent(key string, want []byte) Object {
	g.Helper()
	o, data, err := g.get(g.b, key)
	if err != nil || !bytes.Equal(data, want) {
		g.Fatalf("%.40q has %d bytes, which differ from the expected %d: %v", key, len(data), len(want), err)
	}
	return o
}

// wantNames checks the entries of a directory, as a mount sees them.
func (g *rig) wantNames(path, want string) {
	g.Helper()
	entries, err := g.root.ReadDir(g.ctx, path)
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if got := strings.Join(names, " "); got != want || err != nil {
		g.Errorf("%s has %q, want %q: %v", path, got, want, err)
	}
}

func randomBytes(seed byte, n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}
