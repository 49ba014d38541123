package testcluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// lockedChange is one way to change a locked file of size bytes. want returns the content
// afterwards.
type lockedChange struct {
	size int
	do   func(ctx context.Context, c *client.Client, f *client.File) error
	want func(before []byte) []byte
}

func lockedChanges() map[string]lockedChange {
	const inInode, inChunk = 100, 100_000
	text := []byte("under the lock")
	write := func(ctx context.Context, _ *client.Client, f *client.File) error {
		_, err := f.WithContext(ctx).WriteAt(text, 0)
		return err
	}
	appendText := func(ctx context.Context, _ *client.Client, f *client.File) error {
		_, err := f.Append(ctx, text)
		return err
	}
	stream := func(ctx context.Context, _ *client.Client, f *client.File) error {
		_, err := f.Seek(0, io.SeekStart)
		if err == nil {
			_, err = f.WithContext(ctx).ReadFrom(bytes.NewReader(text))
		}
		return err
	}
	punch := func(ctx context.Context, _ *client.Client, f *client.File) error { return f.Zero(ctx, 0, 10) }
	truncate := func(ctx context.Context, _ *client.Client, f *client.File) error { return f.Truncate(ctx, 10) }
	truncateAsMount := func(ctx context.Context, c *client.Client, f *client.File) error {
		return f.LowLevel().UnderLocks(ctx, func(ctx context.Context) error {
			_, err := c.Inodes().Truncate(ctx, client.Caller{}, f.Inode(), 10, true)
			return err
		})
	}
	written := func(b []byte) []byte { return slices.Concat(text, b[len(text):]) }
	appended := func(b []byte) []byte { return slices.Concat(b, text) }
	punched := func(b []byte) []byte { return slices.Concat(make([]byte, 10), b[10:]) }
	truncated := func(b []byte) []byte { return b[:10] }
	return map[string]lockedChange{
		"write":               {inChunk, write, written},
		"write in the inode":  {inInode, write, written},
		"append":              {inChunk, appendText, appended},
		"append in the inode": {inInode, appendText, appended},
		"append a chunk":      {dfs.MinChunkSize, appendText, appended},
		"stream":              {inChunk, stream, written},
		"punch":               {inChunk, punch, punched},
		"truncate":            {inChunk, truncate, truncated},
		"truncate as a mount": {inChunk, truncateAsMount, truncated},
	}
}

// lockedFile is /f of a cluster, which client a has locked.
type lockedFile struct {
	cl     *Cluster
	a, b   *client.Client
	f      *client.File
	before []byte
}

// forLockedChanges runs a scenario for each change, in a cluster of its own.
func forLockedChanges(t *testing.T, scenario func(ctx context.Context, t *testing.T, l lockedFile, change lockedChange)) {
	t.Helper()
	for name, change := range lockedChanges() {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Chunkservers: 3, Client: func(c *client.Config) { c.OpTimeout = 2 * time.Minute }}
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				l := lockedFile{cl: cl, before: pattern(change.size, 1)}
				l.a, l.b = two(ctx, t, cl)
				defer l.a.Close()
				defer l.b.Close()
				l.f = chunked(ctx, t, l.a, "/f", nil)
				_, err := l.f.Lock(ctx, client.ExclusiveLock)
				check(t, err)
				_, err = l.f.Append(ctx, l.before) // so that the client knows where to append
				check(t, err)
				scenario(ctx, t, l, change)
			})
		})
	}
}

// eachServer calls fn with the host of each server.
func (l lockedFile) eachServer(fn func(host string)) {
	fn(MasterHost)
	for i := range l.cl.Chunkservers() {
		fn(ChunkserverHost(i))
	}
}

// A change of a locked file used to fail with ErrLocksLost when the masters were down for longer
// than the session is certain to live, although the lock was never lost.
func TestLockedChangeOutlivesAnOutage(t *testing.T) {
	suite.Long(t)
	for name, begin := range map[string]func(ctx context.Context, t *testing.T, l lockedFile){
		"started in the outage": func(ctx context.Context, t *testing.T, l lockedFile) {
			check(t, l.cl.KillMaster(ctx))
			time.Sleep(10 * time.Second) // the chunkservers' leases have ended
		},
		// The first attempt takes effect, so a second one must not.
		"reply lost": func(ctx context.Context, t *testing.T, l lockedFile) {
			l.eachServer(func(host string) { l.cl.Net.CutOneWay(host, ClientHost(0)) })
			time.AfterFunc(time.Second, func() {
				if err := l.cl.KillMaster(ctx); err != nil {
					t.Error(err)
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			forLockedChanges(t, func(ctx context.Context, t *testing.T, l lockedFile, change lockedChange) {
				begin(ctx, t, l)
				back := make(chan error, 1)
				time.AfterFunc(time.Minute, func() {
					l.eachServer(func(host string) { l.cl.Net.Heal(host, ClientHost(0)) })
					back <- l.cl.StartMaster(ctx)
				})
				check(t, errors.Join(change.do(ctx, l.a, l.f), <-back))
				_, err := reopened(ctx, t, l.b, "/f").TryLock(ctx, client.SharedLock)
				wantErr(t, "another client's lock", err, client.ErrWouldBlock)
				check(t, l.f.Close())
				wantContent(ctx, t, l.b, "/f", change.want(l.before))
			})
		})
	}
}

// A change that waits while its session ends is not made, neither late nor in the next session.
func TestLockedChangeEndsWithItsSession(t *testing.T) {
	suite.Long(t)
	forLockedChanges(t, func(ctx context.Context, t *testing.T, l lockedFile, change lockedChange) {
		l.eachServer(func(host string) { l.cl.Net.Cut(host, ClientHost(0)) })
		ended := make(chan error, 1)
		go func() { ended <- change.do(ctx, l.a, l.f) }()
		next := reopened(ctx, t, l.b, "/f")
		_, err := next.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		l.eachServer(func(host string) { l.cl.Net.Heal(host, ClientHost(0)) })
		wantErr(t, "the change", <-ended, client.ErrLocksLost)
		time.Sleep(30 * time.Second)
		check(t, next.Close())
		wantContent(ctx, t, l.b, "/f", l.before)
	})
}

// Without masters a change of a locked file ends as any other does: after OpTimeout, or with its
// context.
func TestLockedChangeTimesOut(t *testing.T) {
	cfg := Config{Chunkservers: 3, Client: func(c *client.Config) { c.OpTimeout = 40 * time.Second }}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f := chunked(ctx, t, c, "/f", make([]byte, 100_000))
		_, err := f.Lock(ctx, client.ExclusiveLock)
		check(t, errors.Join(err, cl.KillMaster(ctx)))
		time.Sleep(10 * time.Second)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = f.WithContext(short).WriteAt([]byte("x"), 0)
		wantErr(t, "a write with a deadline", err, context.DeadlineExceeded)
		began := time.Now()
		if _, err = f.WriteAt([]byte("x"), 0); err == nil || errors.Is(err, client.ErrLocksLost) || time.Since(began) > 2*time.Minute {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		check(t, cl.StartMaster(ctx))
	})
}
