package testcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
	"dfs/internal/suite"
)

// keptOpen is a cluster with a backup that knows only the first chunk of /f. A client keeps that
// file open, and has since written and synced a second chunk.
type keptOpen struct {
	*Cluster
	t      *testing.T
	ctx    context.Context
	c      *client.Client
	f      *client.File
	first  []byte // the chunk that survives
	backup string
}

const keptOpenEnd = dfs.MinChunkSize + 200_000

// withKeptOpen runs a scenario for a client that caches, as a mount does, and for one that does
// not.
func withKeptOpen(t *testing.T, scenario func(k *keptOpen)) {
	for name, caches := range map[string]bool{"plain": false, "caching": true} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Chunkservers: 3, Client: func(c *client.Config) { c.CacheNames = caches }}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				k := &keptOpen{Cluster: cl, t: t, ctx: ctx, c: cl.dial(ctx, t), first: pattern(dfs.MinChunkSize, 1), backup: filepath.Join(t.TempDir(), "backup")}
				defer k.c.Close()
				k.f = chunked(ctx, t, k.c, "/f", k.first)
				check(t, k.f.Sync(ctx))
				takeBackup(ctx, t, cl, k.backup)
				check(t, errors.Join(second(k.f.WriteAt(pattern(200_000, 2), dfs.MinChunkSize)), k.f.Sync(ctx)))
				scenario(k)
			})
		})
	}
}

func (k *keptOpen) restore() { restoreFromFile(k.ctx, k.t, k.Cluster, k.backup) }

func (k *keptOpen) wantLost(call string, err error) {
	k.t.Helper()
	if !errors.Is(err, client.ErrUnsyncedLost) {
		k.t.Errorf("%s returns %v", call, err)
	}
}

// wantRestored checks that nothing has been added to the restored file.
func (k *keptOpen) wantRestored() {
	k.t.Helper()
	reader := k.dial(k.ctx, k.t)
	defer reader.Close()
	wantContent(k.ctx, k.t, reader, "/f", k.first)
}

// A writer used to go on after a restore, and left zeros in place of its synced bytes. Each of its
// calls must fail, even as the first one after the restore.
func TestWriterAcrossARestore(t *testing.T) {
	suite.Long(t)
	for name, call := range map[string]func(k *keptOpen) error{
		"write":       func(k *keptOpen) error { return second(k.f.WriteAt([]byte("more"), keptOpenEnd)) },
		"write-back":  func(k *keptOpen) error { return second(k.f.LowLevel().WriteBackAt([]byte("more"), keptOpenEnd)) },
		"a new chunk": func(k *keptOpen) error { return second(k.f.WriteAt([]byte("more"), 2*dfs.MinChunkSize)) },
		"append":      func(k *keptOpen) error { return second(k.f.Append(k.ctx, []byte("more"))) },
		"truncate":    func(k *keptOpen) error { return k.f.Truncate(k.ctx, keptOpenEnd) },
		"sync":        func(k *keptOpen) error { return k.f.Sync(k.ctx) },
		"record":      func(k *keptOpen) error { return k.f.LowLevel().Record(k.ctx, time.Now) },
		"close":       func(k *keptOpen) error { return k.f.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			withKeptOpen(t, func(k *keptOpen) {
				k.restore()
				k.wantLost(name, call(k))
				if name != "close" {
					k.wantLost("a later sync", k.f.Sync(k.ctx))
					k.wantLost("the close", k.f.Close())
				}
				k.wantRestored()
			})
		})
	}
}

// The client has no other reason to call the leader, and has not noticed the restore yet.
func TestCloseOfARecordedFileAfterARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		check(k.t, k.f.LowLevel().Record(k.ctx, time.Now))
		k.restore()
		k.wantLost("the close", k.f.LowLevel().Record(k.ctx, time.Now))
	})
}

// The write begins while no master runs.
func TestWriteThatWaitsForARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		check(k.t, k.KillMaster(k.ctx))
		done := make(chan error)
		go func() { done <- second(k.f.WriteAt([]byte("more"), 2*dfs.MinChunkSize)) }()
		time.Sleep(5 * time.Second)
		k.restore()
		k.wantLost("the write", <-done)
		k.wantRestored()
	})
}

// The client hears of the restore only from the chunkservers.
func TestWriterThatCannotReachTheRestoredMaster(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		k.Net.Cut(ClientHost(0), MasterHost)
		defer k.Net.Heal(ClientHost(0), MasterHost)
		k.restore()
		time.Sleep(2 * time.Second)
		ctx, cancel := context.WithTimeout(k.ctx, 10*time.Second)
		defer cancel()
		if _, err := k.f.WithContext(ctx).WriteAt([]byte("more"), keptOpenEnd); err == nil {
			k.t.Error("the write has succeeded")
		}
	})
}

// A new handle shares its state with the failed one, which knew a chunk that the file has lost.
func TestNewHandleAfterARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		for range 2 {
			k.restore()
			again, err := k.c.OpenFile(k.ctx, "/f", os.O_RDWR, 0)
			check(k.t, err)
			more := pattern(1000, 3)
			check(k.t, errors.Join(second(again.WriteAt(more, dfs.MinChunkSize)), again.Sync(k.ctx)))
			k.wantLost("the old handle's close", k.f.Close())
			check(k.t, again.LowLevel().Record(k.ctx, time.Now))
			wantContent(k.ctx, k.t, k.dial(k.ctx, k.t), "/f", slices.Concat(k.first, more))
			k.f = again
		}
	})
}

// The acknowledgement is about the chunk that the file has lost, and arrives after the client has
// forgotten that.
func TestLateAcknowledgementAfterARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		for i := range 3 {
			k.Net.CutOneWay(ChunkserverHost(i), ClientHost(0))
		}
		done := make(chan error)
		go func() { done <- second(k.f.WriteAt([]byte("more"), keptOpenEnd)) }()
		time.Sleep(10 * time.Millisecond)
		k.restore()
		again, err := k.c.OpenFile(k.ctx, "/f", os.O_RDWR, 0)
		check(k.t, err)
		for i := range 3 {
			k.Net.Heal(ChunkserverHost(i), ClientHost(0))
		}
		k.wantLost("the write", <-done)
		if again.LowLevel().Unrecorded() {
			k.t.Error("the new handle has inherited the write")
		}
		check(k.t, errors.Join(again.Sync(k.ctx), again.Close()))
		k.wantRestored()
	})
}

// The lock of a new program used to count as one of the failed writer, which then kept it out.
func TestNewProgramLocksAfterARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		k.f.LowLevel().SetProgram(theWriter)
		k.restore()
		k.wantLost("the writer's sync", k.f.Sync(k.ctx))
		for range 2 {
			f, err := k.c.OpenFile(k.ctx, "/f", os.O_RDONLY, 0)
			check(k.t, err)
			check(k.t, errors.Join(readsFrom(f), second(f.Lock(k.ctx, client.SharedLock)), readsFrom(f)))
		}
	})
}

// A small file returns to its bytes in the backup.
func TestInlineWriterAcrossARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		log, err := k.c.OpenFile(k.ctx, "/log", os.O_RDWR|os.O_CREATE, 0o644)
		check(k.t, err)
		check(k.t, errors.Join(second(log.WriteString("1")), log.Sync(k.ctx)))
		takeBackup(k.ctx, k.t, k.Cluster, k.backup)
		check(k.t, errors.Join(second(log.WriteString("2")), log.Sync(k.ctx)))
		k.restore()
		k.wantLost("the write", second(log.WriteString("3")))
		wantContent(k.ctx, k.t, k.c, "/log", []byte("1"))
	})
}

// A shell ignores the error of a close, so a flush must report the loss too, even of a file that
// the restore has removed.
func TestFlushAfterARestore(t *testing.T) {
	for name, prepare := range map[string]func(ctx context.Context, t *testing.T, c *client.Client) (afterwards func()){
		"open": func(ctx context.Context, t *testing.T, c *client.Client) func() {
			check(t, chunked(ctx, t, c, "/new", pattern(100_000, 1)).Sync(ctx))
			return func() {}
		},
		"closed afterwards": func(ctx context.Context, t *testing.T, c *client.Client) func() {
			f := chunked(ctx, t, c, "/new", pattern(100_000, 1))
			check(t, f.Sync(ctx))
			return func() { _ = f.Close() }
		},
		"closed unsynced": func(ctx context.Context, t *testing.T, c *client.Client) func() {
			check(t, chunked(ctx, t, c, "/new", pattern(100_000, 1)).Close())
			return func() {}
		},
		"extended unsynced": func(ctx context.Context, t *testing.T, c *client.Client) func() {
			f, err := c.OpenFile(ctx, "/old", os.O_WRONLY, 0)
			check(t, err)
			check(t, errors.Join(second(f.WriteAt([]byte("more"), dfs.MinChunkSize)), f.Close()))
			return func() {}
		},
		"nothing": nil,
	} {
		t.Run(name, func(t *testing.T) {
			forWeeks(t, Config{Chunkservers: 3, Client: func(c *client.Config) { c.CacheNames = true }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c, file := cl.dial(ctx, t), filepath.Join(t.TempDir(), "backup")
				defer c.Close()
				check(t, chunked(ctx, t, c, "/old", pattern(100_000, 1)).Close()) // its unsynced writes survive
				takeBackup(ctx, t, cl, file)
				afterwards, want := func() {}, error(nil)
				if prepare != nil {
					afterwards, want = prepare(ctx, t, c), client.ErrUnsyncedLost
				}
				restoreFromFile(ctx, t, cl, file)
				afterwards()
				if err := c.Inodes().SyncFS(ctx); !errors.Is(err, want) {
					t.Errorf("the flush returns %v, want %v", err, want)
				}
				check(t, c.Inodes().SyncFS(ctx))
			})
		})
	}
}

// A closed file that has lost unsynced writes must be readable on the client that wrote it. Only
// the next sync reports the loss, because no handle could.
func TestClosedFileAfterARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		check(k.t, k.f.Close())
		unsynced, err := k.c.OpenFile(k.ctx, "/f", os.O_WRONLY, 0)
		check(k.t, err)
		check(k.t, errors.Join(second(unsynced.WriteAt([]byte("more"), keptOpenEnd)), unsynced.Close()))
		k.restore()
		wantContent(k.ctx, k.t, k.c, "/f", k.first)
		check(k.t, k.c.WriteFile(k.ctx, "/good", []byte("good"), 0o644))
		k.wantLost("the rename over another file", k.c.Rename(k.ctx, "/f", "/good"))
		sync := func() error {
			f, err := k.c.OpenFile(k.ctx, "/f", os.O_RDONLY, 0)
			check(k.t, err)
			defer f.Close()
			return f.Sync(k.ctx)
		}
		k.wantLost("the first sync", sync())
		check(k.t, sync())
	})
}

// A command such as 'dfs put' does not sync its files.
func TestJobAcrossARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		check(k.t, errors.Join(k.f.Close(), k.c.WriteFile(k.ctx, "/new", pattern(100_000, 1), 0o644)))
		k.restore()
		check(k.t, k.c.WriteFile(k.ctx, "/newer", pattern(100_000, 1), 0o644))
		k.wantLost("the end of the job", k.c.ConfirmWrites(k.ctx))
		check(k.t, k.c.ConfirmWrites(k.ctx))
	})
}

// A gateway writes each upload to a file without a name.
func TestUploadAcrossARestore(t *testing.T) {
	withKeptOpen(t, func(k *keptOpen) {
		upload, err := k.c.CreateUnnamedFile(k.ctx, "/", 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
		check(k.t, err)
		check(k.t, second(upload.Write(k.first)))
		takeBackup(k.ctx, k.t, k.Cluster, k.backup)
		check(k.t, second(upload.Write(k.first[:1000])))
		k.restore()
		k.wantLost("the write", second(upload.Write(k.first)))
	})
}

// A mount's worker may restart before it has heard of the restore, or afterwards.
func TestSuccessorAfterARestore(t *testing.T) {
	for name, noticed := range map[string]bool{"noticed": true, "unnoticed": false} {
		t.Run(name, func(t *testing.T) {
			forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				workers := 0
				start := func(state *client.StateFile) (*mortal, map[uint64]client.InheritedFile) {
					workers++
					m, err := cl.spawn(ctx, workers, state, nil)
					check(t, err)
					t.Cleanup(m.bury)
					files, err := m.Inodes().Inherit(ctx, client.Inheritance{State: state})
					check(t, err)
					return m, files
				}
				const old, young = 1, 2 // keys of handles
				state, err := statefile.Create()
				check(t, err)
				m, _ := start(state)
				f, backup := chunked(ctx, t, m.Client, "/f", pattern(dfs.MinChunkSize, 1)), filepath.Join(t.TempDir(), "backup")
				f.LowLevel().Save(old, client.Caller{})
				takeBackup(ctx, t, cl, backup)
				check(t, errors.Join(second(f.WriteAt([]byte("lost"), dfs.MinChunkSize)), f.Sync(ctx)))
				if noticed {
					restoreFromFile(ctx, t, cl, backup)
					time.Sleep(5 * time.Second)
				}
				if state = m.kill(); !noticed {
					restoreFromFile(ctx, t, cl, backup)
				}
				m, files := start(state)
				if err := files[old].File.Sync(ctx); !errors.Is(err, client.ErrUnsyncedLost) || !errors.Is(files[old].Err, client.ErrUnsyncedLost) {
					t.Errorf("the old handle has the error %v, and its sync returns %v", files[old].Err, err)
				}
				if err := m.Inodes().SyncFS(ctx); !errors.Is(err, client.ErrUnsyncedLost) {
					t.Errorf("the flush returns %v", err)
				}
				f, err = m.OpenFile(ctx, "/f", os.O_RDWR, 0)
				check(t, err)
				f.LowLevel().Save(young, client.Caller{})
				m, files = start(m.kill())
				check(t, errors.Join(second(files[young].File.WriteAt([]byte("new"), 0)), files[young].File.Sync(ctx), m.Inodes().SyncFS(ctx)))
			})
		})
	}
}
