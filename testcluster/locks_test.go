package testcluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// reopened opens the file of another client once more.
func reopened(ctx context.Context, t *testing.T, c *client.Client, path string) *client.File {
	t.Helper()
	f, err := c.OpenFile(ctx, path, os.O_RDWR, 0)
	check(t, err)
	return f
}

// TestLocksOfTheSDK locks through Files of two clients.
func TestLocksOfTheSDK(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer b.Close()
		fa := chunked(ctx, t, a, "/f", []byte("old"))
		fb := reopened(ctx, t, b, "/f")
		first, err := fa.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		_, err = fb.TryLock(ctx, client.SharedLock)
		wantErr(t, "a lock that another has", err, dfserr.ErrWouldBlock)

		// Waiting, for a minute; then it reads what was written under the lock.
		type result struct {
			token dfs.Index
			text  string
			err   error
		}
		got := make(chan result, 1)
		go func() {
			token, err := fb.Lock(ctx, client.ExclusiveLock)
			text := make([]byte, 3)
			if err == nil {
				_, err = fb.ReadAt(text, 0)
			}
			got <- result{token, string(text), err}
		}()
		time.Sleep(time.Minute)
		_, err = fa.WriteAt([]byte("new"), 0)
		check(t, err)
		select {
		case r := <-got:
			t.Fatalf("locked twice: %+v", r)
		default:
		}
		check(t, fa.Unlock(ctx))
		if r := <-got; r.err != nil || r.text != "new" || r.token <= first {
			t.Fatalf("%+v; the token before was %d", r, first)
		}

		// A wait that is given up leaves nothing behind.
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_, err = fa.Lock(short, client.SharedLock)
		wantErr(t, "a wait that is given up", err, context.DeadlineExceeded)
		check(t, fb.Unlock(ctx))
		_, err = fb.TryLock(ctx, client.ExclusiveLock)
		check(t, err)
		check(t, fb.Close())
		_, err = fa.TryLock(ctx, client.ExclusiveLock)
		check(t, err)

		// Ranges, of several Files of one client as well.
		fb, other := reopened(ctx, t, b, "/f"), reopened(ctx, t, b, "/f")
		_, err = fb.TryLockRange(ctx, client.ExclusiveLock, 10, 19)
		check(t, err)
		_, err = other.TryLockRange(ctx, client.SharedLock, 19, client.LastByte)
		wantErr(t, "a range of another File", err, dfserr.ErrWouldBlock)
		c, err := fa.TestLock(ctx, client.LockSpec{Kind: client.ByteRange, Mode: client.SharedLock, First: 0, Last: 100})
		if err != nil || c == nil || c.First != 10 || c.Last != 19 || c.Mode != client.ExclusiveLock || c.Own {
			t.Fatalf("%+v, %v", c, err)
		}
		_, err = fa.TryLockRange(ctx, client.SharedLock, 0, 9)
		check(t, err)
		waits := make(chan error, 1)
		go func() {
			_, err := fa.LockRange(ctx, client.SharedLock, 10, 10)
			waits <- err
		}()
		time.Sleep(time.Second)
		_, err = fb.LockRange(ctx, client.ExclusiveLock, 5, 5)
		wantErr(t, "a deadlock", err, dfserr.ErrDeadlock)
		check(t, fb.UnlockRange(ctx, 0, 15))
		check(t, <-waits)
		ro, err := b.Open(ctx, "/f")
		check(t, err)
		_, err = ro.TryLockRange(ctx, client.ExclusiveLock, 50, 50)
		wantErr(t, "an exclusive range of a file open for reading", err, dfserr.ErrBadHandle)
		check(t, errors.Join(ro.Close(), other.Close()))

		// The end of a client ends its locks.
		check(t, a.Close())
		_, err = fb.TryLockRange(ctx, client.ExclusiveLock, 0, client.LastByte)
		check(t, err)
		_, err = fb.TryLock(ctx, client.ExclusiveLock)
		check(t, err)
		check(t, fb.Close())
	})
}

// TestLostLocksAreNoticed partitions a client until its session expires. Another client gets its
// locks. The first can no longer write through any handle, even before it learns that its session
// has ended.
func TestLostLocksAreNoticed(t *testing.T) {
	for _, size := range []int{3, 100_000} { // in the inode, and in a chunk
		t.Run(fmt.Sprintf("%d bytes", size), func(t *testing.T) { lostLocks(t, size) })
	}
}

func lostLocks(t *testing.T, size int) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		old := make([]byte, size)
		defer a.Close()
		defer b.Close()
		fa := chunked(ctx, t, a, "/f", old)
		second, unlocked := reopened(ctx, t, a, "/f"), chunked(ctx, t, a, "/g", old)
		fb := reopened(ctx, t, b, "/f")
		_, err := fa.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		cl.Net.Cut(MasterHost, ClientHost(0)) // chunkservers can still be reached
		_, err = fb.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		if size > dfs.InlineMax {
			_, err = unlocked.WriteAt([]byte("any"), 0)
			check(t, err)
		}
		waits := make(chan error, 1)
		go func() {
			_, err := fa.WriteAt([]byte("bad"), 0)
			waits <- err
		}()
		time.Sleep(5 * time.Second)
		_, err = fb.WriteAt([]byte("new"), 0)
		check(t, err)
		select {
		case err := <-waits:
			t.Fatalf("a write whose locks are in doubt has ended: %v", err)
		default:
		}
		cl.Net.Heal(MasterHost, ClientHost(0))
		wantErr(t, "the write that waited", <-waits, dfserr.ErrLocksLost)
		for _, f := range []*client.File{fa, second} {
			_, err = f.WriteAt([]byte("bad"), 0)
			wantErr(t, "a write", err, dfserr.ErrLocksLost)
			_, err = f.TryLock(ctx, client.SharedLock)
			wantErr(t, "a lock", err, dfserr.ErrLocksLost)
			wantErr(t, "an unlock", f.Unlock(ctx), dfserr.ErrLocksLost)
			wantErr(t, "a truncation", f.Truncate(ctx, 0), dfserr.ErrLocksLost)
			_, err = f.Append(ctx, []byte("bad"))
			wantErr(t, "an append", err, dfserr.ErrLocksLost)
			text := make([]byte, 3)
			if _, err := f.ReadAt(text, 0); err != nil || string(text) != "new" {
				t.Fatalf("%q, %v", text, err)
			}
			wantErr(t, "the close", f.Close(), dfserr.ErrLocksLost) // the write error it has had
		}
		fa = reopened(ctx, t, a, "/f")
		_, err = fa.TryLock(ctx, client.SharedLock)
		wantErr(t, "a new handle's try", err, dfserr.ErrWouldBlock)
		check(t, fb.Close())
		_, err = fa.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		_, err = fa.WriteAt([]byte("own"), 0)
		check(t, err)
		check(t, errors.Join(fa.Close(), unlocked.Close()))
	})
}

// TestOrderMakesNoDeadlock: the holder of a shared lock does not queue for long behind a waiter
// that waits for it, although the master cannot know that both requests are from one program.
func TestOrderMakesNoDeadlock(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		first := chunked(ctx, t, a, "/f", []byte("old"))
		second, writer := reopened(ctx, t, a, "/f"), reopened(ctx, t, b, "/f")
		_, err := first.Lock(ctx, client.SharedLock)
		check(t, err)
		got := make(chan error, 1)
		go func() {
			_, err := writer.Lock(ctx, client.ExclusiveLock)
			got <- err
		}()
		time.Sleep(time.Second)
		began := time.Now()
		_, err = second.Lock(ctx, client.SharedLock)
		check(t, err)
		if waited := time.Since(began); waited > 5*time.Second {
			t.Errorf("it waited for %v", waited)
		}
		check(t, errors.Join(first.Unlock(ctx), second.Unlock(ctx), <-got))
		check(t, errors.Join(first.Close(), second.Close(), writer.Close()))
	})
}

// TestCancelledLockRequests cancels a lock request, waiting or not, at every moment. Once it
// has returned, another client can take the lock without waiting.
func TestCancelledLockRequests(t *testing.T) {
	suite.Long(t)
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		fa := chunked(ctx, t, a, "/f", []byte("old"))
		fb, fc := reopened(ctx, t, b, "/f"), reopened(ctx, t, a, "/f")
		given, free := 0, 0
		for i := range 300 {
			waits := i%3 == 0 // queued behind fc, which unlocks once the waiter has gone
			if waits {
				_, err := fc.Lock(ctx, client.ExclusiveLock)
				check(t, err)
			}
			hurry, cancel := context.WithCancel(ctx)
			done := make(chan error)
			go func() {
				_, err := fa.Lock(hurry, client.ExclusiveLock)
				done <- err
			}()
			for range i {
				runtime.Gosched()
			}
			if waits {
				time.Sleep(time.Duration(i) * time.Microsecond)
			}
			cancel()
			if err := <-done; err == nil {
				given++
				check(t, fa.Unlock(ctx))
			} else {
				free++
			}
			if waits {
				check(t, fc.Unlock(ctx))
			}
			if _, err := fb.TryLock(ctx, client.ExclusiveLock); err != nil {
				t.Fatalf("time %d: %v", i, err)
			}
			check(t, fb.Unlock(ctx))
		}
		t.Logf("locked %d times, given up %d times", given, free)
		check(t, errors.Join(fa.Close(), fb.Close(), fc.Close()))
	})
}

// TestLocksOutliveTheMaster restarts the master and keeps it down for longer than sessions live,
// while one client holds a lock and another waits for it.
func TestLocksOutliveTheMaster(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		fa := chunked(ctx, t, a, "/f", []byte("old"))
		fb := reopened(ctx, t, b, "/f")
		_, err := fa.Lock(ctx, client.ExclusiveLock)
		check(t, err)
		got := make(chan error, 1)
		go func() {
			_, err := fb.Lock(ctx, client.ExclusiveLock)
			got <- err
		}()
		time.Sleep(time.Second)
		check(t, cl.KillMaster(ctx))
		time.Sleep(40 * time.Second)
		wrote := make(chan error, 1)
		go func() {
			_, err := fa.WriteAt([]byte("new"), 0)
			wrote <- err
		}()
		time.Sleep(5 * time.Second)
		select {
		case err := <-wrote:
			t.Fatalf("a write whose locks are in doubt has ended: %v", err)
		case err := <-got:
			t.Fatalf("the waiter has got %v", err)
		default:
		}
		check(t, cl.StartMaster(ctx))
		check(t, <-wrote)
		check(t, fa.Unlock(ctx))
		check(t, <-got)
		check(t, errors.Join(fa.Close(), fb.Close()))
	})
}

// TestLockEndsWithItsFile: Close releases a lock, however short its deadline is and however long
// the master is away.
func TestLockEndsWithItsFile(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3, Client: func(c *client.Config) { c.OpTimeout = 5 * time.Second }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a, b := two(ctx, t, cl)
		defer a.Close()
		defer b.Close()
		check(t, a.WriteFile(ctx, "/f", nil, 0o644))
		fb := reopened(ctx, t, b, "/f")
		ended, end := context.WithCancel(ctx)
		end()
		for i := range 20 {
			fa := reopened(ctx, t, a, "/f")
			_, err := fa.Lock(ctx, client.ExclusiveLock)
			check(t, err)
			if i > 0 {
				_ = fa.WithContext(ended).Close() // it does not wait for the outcome
			} else {
				check(t, cl.KillMaster(ctx))
				wantErr(t, "Close without a master", fa.Close(), dfserr.ErrUnavailable)
				time.Sleep(10 * time.Second)
				check(t, cl.StartMaster(ctx))
			}
			time.Sleep(5 * time.Second)
			if _, err := fb.TryLock(ctx, client.ExclusiveLock); err != nil {
				t.Fatalf("time %d: %v", i, err)
			}
			check(t, fb.Unlock(ctx))
		}
		check(t, fb.Close())
	})
}

// TestUnlockNeedsNoPermission: an unlock may follow the close, whatever the owner has changed
// meanwhile.
func TestUnlockNeedsNoPermission(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		dir, err := cl.Login(auth.Admin, "root", auth.Users{})
		check(t, err)
		root, err := client.Dial(ctx, client.Config{Masters: cl.Masters(), Network: cl.Net.Host(ClientHost(9)), LoginDir: dir, Caller: &client.Caller{}})
		check(t, err)
		defer root.Close()
		check(t, root.WriteFile(ctx, "/f", nil, 0o644))
		f, err := cl.dial(ctx, t).OpenFile(ctx, "/f", os.O_RDONLY, 0)
		check(t, err)
		_, err = f.SetLock(ctx, client.LockSpec{Kind: client.WholeFile, Owner: 1, Mode: client.SharedLock}, false)
		check(t, errors.Join(err, root.Chmod(ctx, "/f", 0o600), f.Close()))
		time.Sleep(time.Second) // the master knows of the close
		check(t, f.ReleaseLocks(ctx, client.WholeFile, 1))

		// Also an unlock that requests a fence, because a write was cancelled.
		check(t, errors.Join(root.WriteFile(ctx, "/g", make([]byte, 100_000), 0o666), root.Chmod(ctx, "/g", 0o666)))
		f = reopened(ctx, t, cl.dial(ctx, t), "/g")
		_, err = f.SetLock(ctx, client.LockSpec{Kind: client.WholeFile, Owner: 1, Mode: client.ExclusiveLock}, false)
		check(t, errors.Join(err, cl.PauseChunkserver(ctx, 0)))
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		if _, err = f.WithContext(short).WriteAt([]byte("given up"), 0); err == nil {
			t.Error("the script is wrong: the write has arrived")
		}
		check(t, errors.Join(cl.ResumeChunkserver(ctx, 0), root.Chmod(ctx, "/g", 0o600)))
		_ = f.Close() // it may repeat the error
		time.Sleep(time.Second)
		check(t, f.ReleaseLocks(ctx, client.WholeFile, 1))
	})
}

// TestUnlockWaitsForUncommittedChanges: an unlock waits for uncommitted write-back changes, even
// after its caller has given up.
func TestUnlockWaitsForUncommittedChanges(t *testing.T) {
	withHome(t, 5*time.Second, func(w *homeCluster) {
		f := w.file(w.home, "pid")
		_, err := f.Lock(w.ctx, client.ExclusiveLock)
		w.must(err)
		w.fault.Store(&fault{"ChangeNames", rpc.Fault{DropRequest: true}})
		w.write(f, "17")
		wantErr(t, "an unlock behind that", f.Unlock(w.ctx), dfserr.ErrUnavailable)
		time.Sleep(5 * time.Second)
		w.fault.Store(nil)
		time.Sleep(time.Minute)
		other := reopened(w.ctx, w.t, w.clientB, "/home/pid")
		_, err = other.TryLock(w.ctx, client.ExclusiveLock)
		w.must(errors.Join(err, other.Close(), f.Close()))
	})
}

// TestWritesUnderALockOutliveTheMaster: the writes must first ask for a chunk, so none of them is
// in flight when the session's validity becomes uncertain.
func TestWritesUnderALockOutliveTheMaster(t *testing.T) {
	more := pattern(2*dfs.InlineMax, 2)
	appends := func(ctx context.Context, f *client.File) error {
		_, err := f.Append(ctx, more)
		return err
	}
	for name, c := range map[string]struct {
		size  int
		write func(context.Context, *client.File) error
	}{
		"append":                  {2 * dfs.InlineMax, appends},
		"append beyond the inode": {3, appends},
		"stream": {dfs.MinChunkSize, func(_ context.Context, f *client.File) error {
			_, err := f.Seek(dfs.MinChunkSize, io.SeekStart)
			if err == nil {
				_, err = f.ReadFrom(bytes.NewReader(more))
			}
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3, Client: likeMounts}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				a, b := two(ctx, t, cl)
				defer a.Close()
				defer b.Close()
				before := pattern(c.size, 1)
				f := chunked(ctx, t, a, "/f", before)
				_, err := f.Lock(ctx, client.ExclusiveLock)
				check(t, err)
				check(t, cl.KillMaster(ctx))
				time.Sleep(2 * time.Second)
				back := make(chan error)
				time.AfterFunc(time.Minute, func() { back <- cl.StartMaster(ctx) })
				check(t, errors.Join(c.write(ctx, f), <-back, f.Close()))
				if got, err := b.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, slices.Concat(before, more)) {
					t.Errorf("%d bytes after %d, %v", len(got), len(before), err)
				}
			})
		})
	}
}

// TestTruncationUnderALockOutlivesTheMaster truncates as a mount does for a database that has
// locked the file.
func TestTruncationUnderALockOutlivesTheMaster(t *testing.T) {
	patient := func(c *client.Config) { c.OpTimeout = 10 * time.Minute }
	inMemory(t, Config{Chunkservers: 3, Client: patient}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f := chunked(ctx, t, c, "/f", []byte("long"))
		_, err := f.Lock(ctx, client.ExclusiveLock)
		check(t, errors.Join(err, cl.KillMaster(ctx)))
		back := make(chan error)
		time.AfterFunc(time.Minute, func() { back <- cl.StartMaster(ctx) })
		err = f.LowLevel().UnderLocks(ctx, func(ctx context.Context) error {
			_, err := c.Inodes().Truncate(ctx, client.Caller{}, f.Inode(), 1, true)
			return err
		})
		check(t, errors.Join(err, <-back, f.Close()))
		if got, err := c.ReadFile(ctx, "/f"); err != nil || string(got) != "l" {
			t.Errorf("%q, %v", got, err)
		}
	})
}

// TestLockTimeoutLosesNothing: a further lock request that times out leaves the File's buffers
// intact.
func TestLockTimeoutLosesNothing(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f, data := chunked(ctx, t, c, "/f", make([]byte, 100_000)), pattern(100_000, 1)
		_, err := f.LockRange(ctx, client.ExclusiveLock, 0, 99_999)
		check(t, err)
		_, err = f.Buffered().Write(data)
		check(t, errors.Join(err, cl.PauseChunkserver(ctx, 0)))
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err = f.LockRange(short, client.ExclusiveLock, 100_000, 100_001)
		check(t, err)
		_, err = f.LockRange(short, client.SharedLock, 0, 99_999)
		wantErr(t, "a lock that lets others read", err, context.DeadlineExceeded)
		check(t, errors.Join(cl.ResumeChunkserver(ctx, 0), f.Close()))
		if got, err := c.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s, %v", difference(got, data), err)
		}
	})
}

// section is what one client did while it had the lock.
type section struct {
	token     dfs.Index
	read      uint64
	wrote     bool // the write of read+1 was acknowledged
	attempted bool
	appended  bool // the append of the token was acknowledged
}

// TestLockSimulation has clients increment counters in files under locks, while masters restart or
// stay down, chunkservers die and freeze, frames arrive late, and clients are partitioned. A client
// that loses its locks reopens the file. Each step appends its fencing token and writes the
// counter, by a write or a stream that it may cancel. The test checks mutual exclusion: in token
// order, the counters only grow, by the acknowledged increments, and the tokens appear in the file
// in that order, each at most once.
func TestLockSimulation(t *testing.T) {
	suite.Long(t)
	for _, seed := range suite.Seeds(t, 1, 2) {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			cfg := Config{Chunkservers: 4, MasterCount: 1 + 2*int(seed%2), Client: func(c *client.Config) {
				c.OpTimeout, c.CacheNames = 10*time.Minute, c.Name == "client-0" || c.Name == "client-1" // two are like mounts
			}}
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) { simulateLocks(ctx, t, cl, seed) })
		})
	}
}

const (
	lockSimClients = 4
	lockSimSteps   = 15
	lockSimTokens  = 100_000 // where the tokens begin in a file
)

// counted is a file in which clients count.
type counted struct {
	path  string
	bytes bool // locked by a range, else as a whole

	mu       sync.Mutex
	sections []section // guarded by mu
}

func simulateLocks(ctx context.Context, t *testing.T, cl *Cluster, seed uint64) {
	files := []*counted{{path: "/whole"}, {path: "/range", bytes: true}}
	setup, err := cl.Client(ctx, "setup")
	check(t, err)
	defer setup.Close()
	for _, f := range files {
		check(t, chunked(ctx, t, setup, f.path, make([]byte, lockSimTokens)).Close())
	}
	stop := make(chan struct{})
	var faults, workers sync.WaitGroup
	fired := map[string]int{}
	faults.Go(func() { lockFaults(ctx, t, cl, rand.New(rand.NewPCG(seed, 100)), stop, fired) })
	lost := make([]int, lockSimClients)
	for i := range lockSimClients {
		c, err := cl.Client(ctx, fmt.Sprintf("client-%d", i))
		check(t, err)
		workers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(i)))
			delay := func(d time.Duration) {
				for j := range cl.Chunkservers() {
					cl.Net.SetDelay(ClientHost(1+i), ChunkserverHost(j), d)
				}
			}
			for range lockSimSteps {
				lost[i] += countOnce(ctx, t, c, rng, files[rng.IntN(len(files))], delay)
				time.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
			}
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	workers.Wait()
	close(stop)
	faults.Wait()
	for _, f := range files {
		b, err := setup.ReadFile(ctx, f.path)
		check(t, err)
		f.check(t, seed, binary.BigEndian.Uint64(b))
		f.checkTokens(t, seed, b[lockSimTokens:])
	}
	t.Logf("seed %d: faults %v, lost locks %v", seed, fired, lost)
}

// countOnce takes one step in a file, and returns how often the client lost its lock on the way.
// delay sets how long its frames take to reach the chunkservers.
func countOnce(ctx context.Context, t *testing.T, c *client.Client, rng *rand.Rand, f *counted, delay func(time.Duration)) (lost int) {
	for {
		file, err := c.OpenFile(ctx, f.path, os.O_RDWR, 0)
		if err != nil {
			t.Error(err)
			return lost
		}
		done, err := f.step(ctx, file, rng, delay)
		if errors.Is(err, dfserr.ErrLocksLost) && file.LowLevel().UnderLocks(ctx, func(context.Context) error { return nil }) == nil {
			t.Errorf("%s: the lock is still held after: %v", f.path, err)
		}
		if cerr := file.Close(); err == nil && !done {
			err = cerr
		}
		if done {
			return lost
		}
		// If the session was lost meanwhile, the outcome of any failed call may be unknown.
		if !errors.Is(err, dfserr.ErrLocksLost) && !errors.Is(err, dfserr.ErrUnknownSession) {
			t.Errorf("%s: %v", f.path, err)
			return lost
		}
		lost++
	}
}

func (f *counted) step(ctx context.Context, file *client.File, rng *rand.Rand, delay func(time.Duration)) (bool, error) {
	var s section
	var err error
	if f.bytes {
		s.token, err = file.LockRange(ctx, client.ExclusiveLock, 0, 7)
	} else {
		s.token, err = file.Lock(ctx, client.ExclusiveLock)
	}
	if err != nil {
		return false, err
	}
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.sections = append(f.sections, s)
	}()
	b := make([]byte, 8)
	if _, err := file.ReadAt(b, 0); err != nil {
		return false, err
	}
	s.read = binary.BigEndian.Uint64(b)
	time.Sleep(time.Duration(rng.IntN(4000)) * time.Millisecond)
	if _, err := file.ReadAt(b, 0); err != nil {
		return false, err
	}
	reread := binary.BigEndian.Uint64(b)
	// Either change may be given up, as a killed program's is, while its frame is on a slow path.
	attempt := func(change func(context.Context) error) (acked bool, _ error) {
		if rng.IntN(5) > 0 {
			err := change(ctx)
			return err == nil, err
		}
		delay(time.Duration(rng.IntN(6000)) * time.Millisecond)
		defer delay(0)
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		if err := change(short); err == nil || short.Err() == nil {
			return err == nil, err
		}
		return false, nil
	}
	s.appended, err = attempt(func(ctx context.Context) error {
		return second(file.Append(ctx, binary.BigEndian.AppendUint64(nil, uint64(s.token))))
	})
	if s.appended && reread != s.read { // the lock was still held after the second read
		return false, fmt.Errorf("the number has changed from %d to %d under the lock with token %d", s.read, reread, s.token)
	}
	if s.attempted = s.appended; s.attempted {
		s.wrote, err = attempt(func(ctx context.Context) error { return writeNumber(file.WithContext(ctx), s.read+1, rng) })
	}
	if err != nil {
		return false, err
	}
	// A lock that is lost after the write was acknowledged makes no difference to the step.
	if f.bytes {
		err = file.UnlockRange(ctx, 0, client.LastByte)
	} else {
		err = file.Unlock(ctx)
	}
	return true, err
}

// writeNumber writes the number at the start of a file that has just been opened.
func writeNumber(file *client.File, n uint64, rng *rand.Rand) (err error) {
	b := binary.BigEndian.AppendUint64(nil, n)
	if rng.IntN(2) == 0 {
		_, err = file.WriteAt(b, 0)
	} else {
		_, err = file.ReadFrom(bytes.NewReader(b))
	}
	return err
}

// checkTokens wants each acknowledged append in the file, and no append twice or late.
func (f *counted) checkTokens(t *testing.T, seed uint64, data []byte) {
	t.Helper()
	var tokens []dfs.Index
	for b := range slices.Chunk(data, 8) {
		token := dfs.Index(binary.BigEndian.Uint64(b))
		if n := len(tokens); n > 0 && token <= tokens[n-1] {
			t.Errorf("seed %d: %s: token %d was appended after token %d", seed, f.path, token, tokens[n-1])
		}
		tokens = append(tokens, token)
	}
	for _, s := range f.sections {
		if s.appended && !slices.Contains(tokens, s.token) {
			t.Errorf("seed %d: %s: the append of token %d is lost", seed, f.path, s.token)
		}
	}
}

// check verifies that no increment was lost or made by two clients.
func (f *counted) check(t *testing.T, seed, final uint64) {
	t.Helper()
	slices.SortFunc(f.sections, func(a, b section) int { return cmp.Compare(a.token, b.token) })
	low, high := uint64(0), uint64(0) // what the number can be
	for i, s := range f.sections {
		if i > 0 && f.sections[i-1].token == s.token {
			t.Errorf("seed %d: %s: token %d was given twice", seed, f.path, s.token)
		}
		if !s.attempted {
			continue
		}
		if s.read < low || s.read > high {
			t.Errorf("seed %d: %s: with token %d the number was %d, which must be from %d to %d", seed, f.path, s.token, s.read, low, high)
		}
		if s.wrote {
			low, high = s.read+1, s.read+1
		} else {
			low, high = s.read, s.read+1
		}
	}
	if final < low || final > high {
		t.Errorf("seed %d: %s: the number is %d in the end, which must be from %d to %d", seed, f.path, final, low, high)
	}
}

// lockFaults injects and heals faults until stop.
func lockFaults(ctx context.Context, t *testing.T, cl *Cluster, rng *rand.Rand, stop <-chan struct{}, fired map[string]int) {
	wait := func(from, to int) bool {
		select {
		case <-stop:
			return false
		case <-time.After(time.Duration(from+rng.IntN(to-from)) * time.Millisecond):
			return true
		}
	}
	must := func(err error) {
		if err != nil {
			t.Error(err)
		}
	}
	for wait(500, 8000) {
		server, host := rng.IntN(cl.Chunkservers()), ClientHost(1+rng.IntN(lockSimClients))
		leads := max(0, cl.leader())
		switch kind := rng.IntN(9); {
		case kind < 2:
			fired["kill chunkserver"]++
			must(cl.KillChunkserver(ctx, server))
			wait(100, 5000)
			must(cl.StartChunkserver(ctx, server))
		case kind < 3:
			fired["pause chunkserver"]++
			must(cl.PauseChunkserver(ctx, server))
			wait(100, 8000)
			must(cl.ResumeChunkserver(ctx, server))
		case kind < 5:
			fired["restart master"]++
			cl.killMaster(leads)
			wait(10, 3000)
			must(cl.startMaster(ctx, leads))
		case kind < 7: // from the master only: the data path stays
			fired["cut client from master"]++
			cl.Net.Cut(masterHost(leads), host)
			wait(1000, 70_000)
			cl.Net.Heal(masterHost(leads), host)
		case kind < 8:
			fired["no quorum"]++
			down := []int{leads}
			if len(cl.Masters()) > 1 {
				down = append(down, (leads+1)%3)
			}
			for _, i := range down {
				cl.killMaster(i)
			}
			wait(20_000, 70_000)
			var started sync.WaitGroup
			for _, i := range down {
				started.Go(func() { must(cl.startMaster(ctx, i)) })
			}
			started.Wait()
		default:
			fired["cut client from all"]++
			hosts := []string{masterHost(0), masterHost(1), masterHost(2)}
			for i := range cl.Chunkservers() {
				hosts = append(hosts, ChunkserverHost(i))
			}
			for _, h := range hosts {
				cl.Net.Cut(h, host)
			}
			wait(1000, 70_000)
			for _, h := range hosts {
				cl.Net.Heal(h, host)
			}
		}
	}
}
