package concat

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// rig is a cluster on virtual time.
type rig struct {
	*testing.T
	ctx     context.Context
	cluster *testcluster.Cluster
	c       *client.Client
	faults  func(ctx context.Context, addr, method string) rpc.Fault // of the next client
}

func withRig(t *testing.T, test func(*rig)) {
	bubble.Test(t, func(t *testing.T) {
		g := &rig{T: t, ctx: t.Context()}
		var err error
		g.cluster, err = testcluster.Start(g.ctx, testcluster.Config{
			Chunkservers: 3, Dir: t.TempDir(), Client: func(c *client.Config) { c.LoginDir, c.Faults = t.TempDir(), g.faults },
		})
		g.must(err)
		t.Cleanup(func() { _ = g.cluster.Close() })
		g.c = g.dial()
		test(g)
	})
}

func (g *rig) must(err error) {
	g.Helper()
	if err != nil {
		g.Fatal(err)
	}
}

func (g *rig) dial() *client.Client {
	c, err := g.cluster.Client(g.ctx, "shell")
	g.must(err)
	g.Cleanup(func() { _ = c.Close() })
	return c.As(client.Caller{})
}

func (g *rig) append(path, text string) {
	f, err := g.c.OpenFile(g.ctx, path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	g.must(err)
	_, err = f.WriteString(text)
	g.must(errors.Join(err, f.Close()))
}

func (g *rig) want(path, want string) {
	g.Helper()
	if text, err := g.c.ReadFile(g.ctx, path); err != nil || string(text) != want {
		g.Errorf("%s has %d bytes, want %d: %.40q, %v", path, len(text), len(want), text, err)
	}
}

// interrupt runs Files in a client that stops after it has committed some batches.
func (g *rig) interrupt(batches int64, target string, sources ...string) {
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	var sent atomic.Int64
	g.faults = func(_ context.Context, _, method string) rpc.Fault {
		stops := strings.HasSuffix(method, "/Batch") && sent.Add(1) > batches || strings.HasSuffix(method, "/RemoveXattr")
		if stops {
			cancel()
		}
		return rpc.Fault{DropRequest: stops}
	}
	_ = Files(ctx, g.dial(), 0, target, sources)
}

func (g *rig) wantRefusal(target string, sources ...string) {
	g.Helper()
	if err := Files(g.ctx, g.c, 0, target, sources); !errors.As(err, new(BadOperand)) {
		g.Errorf("%s was not refused: %v", target, err)
	}
}

// The copy would overwrite what the other client appends meanwhile, and so would cutting back.
func TestTargetThatAnotherClientWrites(t *testing.T) {
	withRig(t, func(g *rig) {
		g.append("/source", "tail")
		log, err := g.dial().OpenFile(g.ctx, "/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		g.must(err)
		_, err = log.WriteString("head")
		g.must(err)
		g.wantRefusal("/log", "/source")
		g.must(log.Close())
		g.must(Files(g.ctx, g.c, 0, "/log", []string{"/source"}))
		g.want("/log", "headtail")
	})
}

// A repeated call appended the bytes that the first one had copied again.
func TestRepeatAfterAnInterruption(t *testing.T) {
	withRig(t, func(g *rig) {
		large := strings.Repeat("0123456789", 500)
		whole := "head" + large + "tail"
		for i, c := range []struct {
			length  int    // of the target after the interruption
			foreign string // what another program appends then
		}{{4, ""}, {100, ""}, {len(whole) - 1, ""}, {len(whole), ""}, {4, "x"}, {100, "\x00"}, {len(whole), "x"}} {
			target, a, b := fmt.Sprint("/t", i), fmt.Sprint("/a", i), fmt.Sprint("/b", i)
			g.append(target, "head")
			g.append(a, large)
			g.append(b, "tail")
			g.interrupt(0, target, a, b)
			g.must(g.c.Truncate(g.ctx, target, int64(c.length)))
			if c.foreign != "" {
				g.append(target, c.foreign)
				g.wantRefusal(target, a, b)
				g.want(target, whole[:c.length]+c.foreign)
				g.must(g.c.Truncate(g.ctx, target, 4))
			}
			g.must(Files(g.ctx, g.c, 0, target, []string{a, b}))
			g.want(target, whole)
			if names, err := g.c.Listxattr(g.ctx, target); err != nil || len(names) > 0 {
				g.Errorf("%s has the attributes %q: %v", target, names, err)
			}
		}
	})
}

// Truncating to the recorded offset would extend the target with zeros.
func TestTargetShortenedAfterAnInterruption(t *testing.T) {
	withRig(t, func(g *rig) {
		g.append("/t", "head")
		g.append("/a", "tail")
		g.interrupt(0, "/t", "/a")
		g.want("/t", "headtail")
		g.must(g.c.Truncate(g.ctx, "/t", 2))
		g.must(Files(g.ctx, g.c, 0, "/t", []string{"/a"}))
		g.want("/t", "hetail")
	})
}

// All sources have equal bytes, so only the record tells which of them exist elsewhere.
func TestBytesOfRemovedSourcesStay(t *testing.T) {
	withRig(t, func(g *rig) {
		var parts []string
		for i := range client.MaxBatch + 3 {
			parts = append(parts, fmt.Sprint("/", i))
			g.must(g.c.WriteFile(g.ctx, parts[i], []byte("x"), 0o644))
		}
		g.append("/t", "")
		g.interrupt(1, "/t", parts[0])
		g.append("/t", "x")
		g.interrupt(1, "/t", parts[2:]...)
		g.wantRefusal("/t", parts[1], parts[len(parts)-1])
		g.must(Files(g.ctx, g.c, 0, "/t", parts[len(parts)-2:]))
		g.want("/t", strings.Repeat("x", len(parts)))
	})
}

// The target kept the bytes of a source that could never be removed.
func TestSourcesThatCannotBeRemoved(t *testing.T) {
	withRig(t, func(g *rig) {
		g.must(g.c.Mkdir(g.ctx, "/d", 0o755))
		g.append("/t", "head")
		g.append("/d/a", "tail")
		_, err := g.c.CreateSnapshot(g.ctx, "/d", "s")
		g.must(errors.Join(err, g.c.SetFlags(g.ctx, "/d/a", client.Immutable)))
		g.wantRefusal("/t", "/d/.snapshot/s/a")
		if Files(g.ctx, g.c, 0, "/t", []string{"/d/a"}) == nil {
			g.Error("an immutable source was removed")
		}
		g.append("/t", "-") // A failure that was undone leaves no record.
		g.must(errors.Join(g.c.SetFlags(g.ctx, "/d/a", 0), Files(g.ctx, g.c, 0, "/t", []string{"/d/a"})))
		g.want("/t", "head-tail")
	})
}
