package concat

import (
	"errors"
	"os"
	"testing"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// The copy would overwrite what the other client appends meanwhile, and so would cutting back.
func TestTargetThatAnotherClientWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		cluster, err := testcluster.Start(ctx, testcluster.Config{
			Chunkservers: 3, Dir: t.TempDir(), Client: func(c *client.Config) { c.LoginDir = t.TempDir() },
		})
		must(err)
		t.Cleanup(func() { _ = cluster.Close() })
		dial := func(name string) *client.Client {
			c, err := cluster.Client(ctx, name)
			must(err)
			t.Cleanup(func() { _ = c.Close() })
			return c.As(client.Caller{})
		}
		c := dial("shell")
		must(c.WriteFile(ctx, "/source", []byte("tail"), 0o644))
		log, err := dial("writer").OpenFile(ctx, "/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		must(err)
		_, err = log.WriteString("head")
		must(err)
		if err := Files(ctx, c, "/log", []string{"/source"}); !errors.As(err, new(BadOperand)) {
			t.Fatalf("while the target is open for writing: %v", err)
		}
		must(log.Close())
		must(Files(ctx, c, "/log", []string{"/source"}))
		if text, err := c.ReadFile(ctx, "/log"); err != nil || string(text) != "headtail" {
			t.Errorf("the target has %q: %v", text, err)
		}
	})
}
