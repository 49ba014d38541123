package testcluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// While a file has a guarded lock, other clients cannot change its data in any way, even through a
// handle that they have already written to.
func TestGuardBindsAll(t *testing.T) {
	for _, size := range []int{100, dfs.MiB} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c, other := two(ctx, t, cl)
				defer c.Close()
				defer other.Close()
				check(t, other.WriteFile(ctx, "/f", report(size), 0o666))
				x := []byte("x")
				for i, change := range []func(f *client.File) error{
					func(f *client.File) error { _, err := f.WriteAt(x, 1); return err },
					func(f *client.File) error { _, err := f.WriteAt(x, dfs.GiB); return err },
					func(f *client.File) error { _, err := f.Append(ctx, x); return err },
					func(f *client.File) error { _, err := f.AppendRecord(ctx, x); return err },
					func(f *client.File) error { return f.Zero(ctx, 0, 10) },
					func(f *client.File) error { return f.Truncate(ctx, 1) },
					func(*client.File) error { return other.Truncate(ctx, "/f", 0) },
					func(*client.File) error { return other.WriteFile(ctx, "/f", x, 0) },
					func(*client.File) error { return commit(ctx, other, func(b *client.Batch) { b.WriteFile("/f", x, 0) }) },
					func(*client.File) error { _, _, err := other.TryLock(ctx, "/f"); return err },
				} {
					f := reopened(ctx, t, other, "/f")
					_, err := f.WriteAt(report(size), 0)
					check(t, err)
					l, held, err := c.Lock(ctx, "/f")
					check(t, err)
					wantErr(t, fmt.Sprint("change ", i), change(f), client.ErrWouldBlock)
					if got, err := other.ReadFile(ctx, "/f"); err != nil || string(got) != string(report(size)) {
						t.Fatalf("change %d: %s, %v", i, difference(got, report(size)), err)
					}
					_, err = l.File().WriteAt(x, 0)
					check(t, errors.Join(err, held.Err(), l.Unlock()))
					wantErr(t, "the context of a lock that was given up", context.Cause(held), context.Canceled)
					_ = f.Close() // it may repeat the error
				}
			})
		})
	}
}

// A write that was in flight when another client took the guarded lock never takes effect.
func TestLateWriteMeetsAGuard(t *testing.T) {
	lateWrites(t, Config{}, 3*dfs.MiB, 20*time.Second, func(l *late) {
		_, _, err := l.b.Lock(l.ctx, "/f")
		check(t, err)
	}, func(context.Context, *client.File) {})
}

func TestGuardIsLost(t *testing.T) {
	inMemory(t, Config{}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, next := two(ctx, t, cl)
		defer c.Close()
		defer next.Close()
		_, _, err := c.As(client.Caller{UID: 7}).Lock(ctx, "/f")
		wantErr(t, "in another's directory", err, client.ErrPermission)
		l, held, err := c.Lock(ctx, "/f")
		check(t, err)
		check(t, errors.Join(cl.KillMaster(ctx), cl.StartMaster(ctx)))
		wantErr(t, "after a restart", next.WriteFile(ctx, "/f", []byte("x"), 0), client.ErrWouldBlock)
		check(t, commit(ctx, c, func(b *client.Batch) { b.If(l.Held()) }))
		wantErr(t, "the condition of another client", commit(ctx, next, func(b *client.Batch) { b.If(l.Held()) }), client.ErrLocksLost)

		cl.Net.Pause(ClientHost(0))
		taken, _, err := next.Lock(ctx, "/f")
		check(t, err)
		wantErr(t, "the context, by the time that another has the lock", context.Cause(held), client.ErrLocksLost)
		cl.Net.Resume(ClientHost(0))
		if err := commit(ctx, c, func(b *client.Batch) { b.If(l.Held()); b.Mkdir("/d", 0o755) }); !errors.Is(err, client.ErrUnknownSession) {
			wantErr(t, "a batch", err, client.ErrLocksLost)
		}
		wantErr(t, "the next", commit(ctx, c, func(b *client.Batch) { b.If(l.Held()); b.Mkdir("/d", 0o755) }), client.ErrLocksLost)
		wantErr(t, "an update that changes nothing", c.Update(ctx, func(tx *client.Tx) error { tx.If(l.Held()); return nil }), client.ErrLocksLost)
		wantErr(t, "what they would have made", second(next.Stat(ctx, "/d")), client.ErrNotExist)
		_, err = l.File().Write([]byte("x"))
		wantErr(t, "a write", err, client.ErrLocksLost)
		wantErr(t, "unlocking", l.Unlock(), client.ErrLocksLost)
		if taken.Token() <= l.Token() {
			t.Errorf("tokens %d, then %d", l.Token(), taken.Token())
		}

		// A waiter locks the file that has the path at the time of the grant.
		got := make(chan *client.Lock)
		go func() {
			third, _, _ := c.Lock(ctx, "/f")
			got <- third
		}()
		time.Sleep(time.Second)
		check(t, errors.Join(next.Remove(ctx, "/f"), taken.Unlock()))
		third := <-got
		_, _, err = next.TryLock(ctx, "/f")
		wantErr(t, "the new file", err, client.ErrWouldBlock)
		check(t, third.Unlock())
	})
}

// What was written before another took the guard can be synced, whichever server is lost.
func TestSyncUnderAnothersGuard(t *testing.T) {
	for lost := range 3 {
		inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
			c, writer := two(ctx, t, cl)
			defer c.Close()
			defer writer.Close()
			f, err := writer.Create(ctx, "/f", 0o666)
			check(t, err)
			check(t, second(f.Write(report(dfs.MiB))))
			l, _, err := c.Lock(ctx, "/f")
			check(t, errors.Join(err, cl.KillChunkserver(ctx, lost)))
			check(t, errors.Join(f.Sync(ctx), f.Close(), l.Unlock()))
		})
	}
}
