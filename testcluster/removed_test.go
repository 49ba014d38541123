package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// TestRemovedWhileAsked removes a file while the master queries its length because its writer has
// vanished. A client that uses the name finds the current file there, or none.
func TestRemovedWhileAsked(t *testing.T) {
	suite.Long(t)
	var silent atomic.Bool // chunkservers do not answer length queries
	cfg := Config{Faults: func(_ context.Context, _, method string) rpc.Fault {
		return rpc.Fault{DropRequest: silent.Load() && method == "/dfs.v1.Chunk/Stat"}
	}}
	for what, use := range map[string]func(ctx context.Context, c *client.Client) (string, error){
		"stat": func(ctx context.Context, c *client.Client) (string, error) {
			info, err := c.Stat(ctx, "/dir/x")
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("%d bytes", info.Size()), nil
		},
		"read": func(ctx context.Context, c *client.Client) (string, error) {
			b, err := c.ReadFile(ctx, "/dir/x")
			return fmt.Sprintf("%d bytes", len(b)), err
		},
		"truncate": func(ctx context.Context, c *client.Client) (string, error) {
			return "3 bytes", c.Truncate(ctx, "/dir/x", 1000)
		},
		"create": func(ctx context.Context, c *client.Client) (string, error) {
			f, err := c.OpenFile(ctx, "/dir/x", os.O_RDWR|os.O_CREATE, 0o644)
			if err != nil {
				return "", err
			}
			return "3 bytes", f.Close()
		},
		"list": func(ctx context.Context, c *client.Client) (string, error) {
			_, err := c.ReadDir(ctx, "/dir")
			return "3 bytes", err
		},
		"chmod": func(ctx context.Context, c *client.Client) (string, error) {
			return "3 bytes", c.Chmod(ctx, "/dir/x", 0o600)
		},
	} {
		for _, replaced := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, replaced %v", what, replaced), func(t *testing.T) {
				inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
					silent.Store(false)
					a, b := two(ctx, t, cl)
					check(t, b.Mkdir(ctx, "/dir", 0o755))
					f, err := a.Create(ctx, "/dir/x", 0o644)
					check(t, err)
					_, err = f.WriteAt(make([]byte, 9000), 0)
					check(t, err)
					silent.Store(true)
					cl.Net.Pause(ClientHost(0))
					time.Sleep(5 * time.Minute)
					used := make(chan struct{})
					go func() {
						defer close(used)
						got, err := use(ctx, b)
						if err == nil && got != "3 bytes" || err != nil && !errors.Is(err, os.ErrNotExist) {
							t.Errorf("%s, %v", got, err)
						}
					}()
					time.Sleep(100 * time.Millisecond)
					check(t, b.Remove(ctx, "/dir/x"))
					if replaced {
						check(t, b.WriteFile(ctx, "/dir/x", []byte("new"), 0o644))
					}
					time.Sleep(time.Second)
					silent.Store(false)
					<-used
					cl.Net.Resume(ClientHost(0))
					_ = a.Close() // its session has ended
					check(t, b.Close())
				})
			})
		}
	}
}
