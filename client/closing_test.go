package client_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/client/internal/fake"
	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/testcluster"
)

// If the leader is briefly busy when a client closes, other clients need not wait until its session
// expires.
func TestSessionEndIsRepeated(t *testing.T) {
	run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
		check(t, create(t, c, "/f").Close())
		back := time.Now().Add(time.Second)
		b.Before = func(method string, _ any) error {
			if method == "CloseSession" && time.Now().Before(back) {
				return dfserr.Errorf(dfserr.ErrNotLeader, "an election")
			}
			return nil
		}
		check(t, c.Close())
		if b.Sessions() != 0 {
			t.Error("the session has outlived its client")
		}
	})
}

// A lack of free space is reported once, and not again by the following close.
func TestFullDiskIsReportedOnce(t *testing.T) {
	run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
		b.Before = func(method string, _ any) error {
			if method == "AddChunk" {
				return dfserr.ErrNoSpace
			}
			return nil
		}
		data := make([]byte, 100_000)
		for name, err := range map[string]error{
			"WriteFile": c.WriteFile(t.Context(), "/f", data, 0o644), "WriteNewFile": c.WriteNewFile(t.Context(), "/new", data, 0o644),
		} {
			if !errors.Is(err, dfserr.ErrNoSpace) || strings.Count(err.Error(), dfserr.ErrNoSpace.Error()) != 1 {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// A write under a lock ends when its client has been closed. It once went on for ever, looking for
// a session that still had the lock.
func TestWriteUnderLockAfterClose(t *testing.T) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		ctx := context.Background()
		cl, err := testcluster.Start(ctx, testcluster.Config{Dir: dir})
		check(t, err)
		defer func() { check(t, cl.Close()) }()
		c, err := cl.Client(ctx, "host")
		check(t, err)
		f, err := c.OpenFile(ctx, "/f", os.O_RDWR|os.O_CREATE, 0o644)
		check(t, err)
		must[int](t)(f.Write(make([]byte, 5000)))
		_, err = f.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		check(t, c.Close())
		if _, err := f.Write([]byte("x")); !errors.Is(err, client.ErrClosed) {
			t.Errorf("the write: %v", err)
		}
	})
}
