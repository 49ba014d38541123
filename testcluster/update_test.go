package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// Listing a regular file in a transaction gives ErrNotDir once; it is no conflict.
func TestUpdateListsAFile(t *testing.T) {
	inMemory(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", []byte("x"))
		short, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		runs := 0
		err := c.Update(short, func(tx *client.Tx) error {
			runs++
			if _, err := tx.ReadDirNames("/"); err != nil {
				return err
			}
			_, err := tx.ReadDirNames("/f")
			return err
		})
		if !errors.Is(err, client.ErrNotDir) || runs != 1 {
			t.Errorf("nobody else changes anything, and the function ran %d times: %v", runs, err)
		}
	})
}

// The names that a transaction gets are those of the directory whose version it checks, also when a
// symbolic link in the path is switched and switched back meanwhile.
func TestUpdateListsWhatItChecks(t *testing.T) {
	var hook atomic.Pointer[func(method string)]
	faults := func(_ context.Context, _, method string) rpc.Fault {
		if h := hook.Load(); h != nil {
			(*h)(method)
		}
		return rpc.Fault{}
	}
	inMemory(t, Config{Chunkservers: 1, Faults: faults}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, other := two(ctx, t, cl)
		defer c.Close()
		defer other.Close()
		check(t, errors.Join(c.Mkdir(ctx, "/blue", 0o755), c.Mkdir(ctx, "/green", 0o755), c.Symlink(ctx, "blue", "/live"), c.Symlink(ctx, "green", "/spare")))
		mustWriteFile(ctx, t, c, "/blue/in-use", nil)
		var switches atomic.Int32
		hook.Store(new(func(method string) {
			if strings.HasSuffix(method, "/ReadDir") && switches.CompareAndSwap(0, 1) || strings.HasSuffix(method, "/Batch") && switches.CompareAndSwap(1, 2) {
				if err := other.Exchange(ctx, "/live", "/spare"); err != nil {
					t.Error(err)
				}
			}
		}))
		var names []string
		check(t, c.Update(ctx, func(tx *client.Tx) (err error) {
			if names, err = tx.ReadDirNames("/live"); err == nil && len(names) == 0 {
				tx.WriteFile("/live/was-empty", nil, 0o644)
			}
			return err
		}))
		if _, err := c.Stat(ctx, "/blue/was-empty"); err == nil || !slices.Equal(names, []string{"in-use"}) {
			t.Errorf("the transaction saw %q in a directory that was never empty, and committed there", names)
		}
	})
}

// A read that is refused is part of what a transaction has read.
func TestUpdateChecksARefusedRead(t *testing.T) {
	inMemory(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		root := cl.dial(ctx, t)
		check(t, errors.Join(root.Mkdir(ctx, "/d", 0o777), root.Chmod(ctx, "/d", 0o777), root.WriteFile(ctx, "/d/f", []byte("x"), 0o600)))
		runs := 0
		check(t, root.As(client.Caller{UID: 7, GID: 7}).Update(ctx, func(tx *client.Tx) error {
			_, err := tx.ReadFile("/d/f")
			if runs++; runs == 1 { // another transaction: make f readable unless it is marked unreadable
				check(t, commit(ctx, root, func(b *client.Batch) { b.If(client.Absent("/d/unreadable")); b.Chmod("/d/f", 0o644) }))
			}
			if errors.Is(err, fs.ErrPermission) {
				tx.WriteFile("/d/unreadable", nil, 0o644)
				return nil
			}
			return err
		}))
		if _, err := root.Stat(ctx, "/d/unreadable"); err == nil {
			t.Error("write skew: both transactions have committed, which no serial order allows")
		}
	})
}

// A condition of Tx.If that was chosen on an outdated read does not end the Update.
func TestUpdateRepeatsAnOutdatedCondition(t *testing.T) {
	inMemory(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/next", []byte("/1"))
		runs := 0
		check(t, c.Update(ctx, func(tx *client.Tx) error {
			next, err := tx.ReadFile("/next")
			if runs++; runs == 1 {
				check(t, commit(ctx, c, func(b *client.Batch) { b.WriteFile("/1", nil, 0o644); b.WriteFile("/next", []byte("/2"), 0o644) }))
			}
			tx.If(client.Absent(string(next)))
			tx.WriteFile(string(next), []byte("own"), 0o644)
			return err
		}))
		wantContent(ctx, t, c, "/2", []byte("own"))
	})
}

// A read without an answer cannot become a condition, so a function that ignores its error commits
// nothing.
func TestUpdateEndsWithAnUnansweredRead(t *testing.T) {
	cfg := Config{Chunkservers: 1, Faults: func(_ context.Context, _, method string) rpc.Fault {
		return rpc.Fault{DropRequest: strings.HasSuffix(method, "/Open")}
	}}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		wantErr(t, "the update", c.Update(ctx, func(tx *client.Tx) error {
			old, _ := tx.ReadFile("/f")
			tx.WriteFile("/f", append(old, '+'), 0o644)
			return nil
		}), client.ErrUnavailable)
		wantErr(t, "the file", second(c.Stat(ctx, "/f")), client.ErrNotExist)
	})
}

// txRead is one read of a transaction.
type txRead struct{ op, path string }

// txReader is what a Tx and a Client can both read.
type txReader interface {
	ReadFile(name string) ([]byte, error)
	Stat(name string) (*client.FileInfo, error)
	ReadDirNames(dir string) ([]string, error)
}

// plainReader reads outside of any transaction.
type plainReader struct {
	ctx context.Context
	c   *client.Client
}

func (p plainReader) ReadFile(name string) ([]byte, error)       { return p.c.ReadFile(p.ctx, name) }
func (p plainReader) Stat(name string) (*client.FileInfo, error) { return p.c.Stat(p.ctx, name) }

func (p plainReader) ReadDirNames(dir string) (names []string, err error) {
	err = p.c.ReadDirFunc(p.ctx, dir, "", func(i *client.FileInfo) error {
		names = append(names, i.Name())
		return nil
	})
	return names, err
}

// results describes what reads give, errors included. It stops at an error that is no result.
func results(from txReader, reads []txRead) (all []string, _ error) {
	known := []error{client.ErrNotExist, client.ErrNotDir, client.ErrIsDir, fs.ErrPermission, client.ErrLoop}
	for _, r := range reads {
		var result any
		var err error
		switch r.op {
		case "read":
			result, err = from.ReadFile(r.path)
		case "list":
			result, err = from.ReadDirNames(r.path)
		default:
			var info *client.FileInfo
			if info, err = from.Stat(r.path); err == nil {
				result = fmt.Sprint(info.Attr.Inode, info.Mode(), info.Size())
			}
		}
		if i := slices.IndexFunc(known, func(k error) bool { return errors.Is(err, k) }); i >= 0 {
			result = known[i]
		} else if err != nil {
			return all, err
		}
		all = append(all, fmt.Sprintf("%s %s: %s", r.op, r.path, result))
	}
	return all, nil
}

func oneOf[T any](rng *rand.Rand, all ...T) T { return all[rng.IntN(len(all))] }

// shuffleTree changes one of /t/a, /t/b and /t/c at random, or exchanges two of them.
func shuffleTree(ctx context.Context, root *client.Client, rng *rand.Rand) error {
	name := oneOf(rng, "/t/a", "/t/b", "/t/c")
	mode, text := oneOf[fs.FileMode](rng, 0o755, 0o755, 0o744, 0o711, 0o700), fmt.Append(nil, rng.IntN(100))
	kind := rng.IntN(9)
	switch kind { // these may find nothing to change
	case 0, 1:
		_ = root.Exchange(ctx, name, oneOf(rng, "/t/a", "/t/b", "/t/c"))
		return nil
	case 2:
		_ = root.Chmod(ctx, name+oneOf(rng, "", "/x"), mode)
		return nil
	case 3:
		_ = root.WriteFile(ctx, name+oneOf(rng, "", "/x", "/y"), text, mode)
		return nil
	}
	if err := root.RemoveAll(ctx, name); err != nil && !errors.Is(err, client.ErrNotExist) || kind == 4 {
		return err
	}
	return commit(ctx, root, func(b *client.Batch) {
		switch kind {
		case 5:
			b.WriteFile(name, text, mode)
		case 6:
			b.Symlink(oneOf(rng, "a", "b", "c", "a/x", "b/x"), name)
		default:
			b.Mkdir(name, mode)
			b.WriteFile(name+"/x", text, oneOf[fs.FileMode](rng, 0o644, 0o600))
		}
	})
}

// TestUpdateIsSerializable has another client commit changes before random requests of a
// transaction, which reads files, directories and links that it may or may not be allowed to. Each
// run must see one state of the tree, the commit must find the state that was read, and only a
// change may cause another run.
func TestUpdateIsSerializable(t *testing.T) {
	var beforeRequest atomic.Pointer[func()]
	cfg := Config{Chunkservers: 1, Faults: func(_ context.Context, _, method string) rpc.Fault {
		if slices.Contains([]string{"GetAttr", "Open", "ReadDir", "Batch"}, path.Base(method)) {
			if hook := beforeRequest.Swap(nil); hook != nil { // the hook's own requests pass
				(*hook)()
				beforeRequest.Store(hook)
			}
		}
		return rpc.Fault{}
	}}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		root := cl.dial(ctx, t)
		user := cl.dial(ctx, t).As(client.Caller{UID: 7, GID: 7})
		check(t, errors.Join(root.Mkdir(ctx, "/t", 0o755), root.WriteFile(ctx, "/out", nil, 0o666), root.Chmod(ctx, "/out", 0o666)))
		for seed := range suite.SeedRange(t, suite.Scale(t, 50, 400)) {
			rng := rand.New(rand.NewPCG(seed, 0))
			reads := make([]txRead, 1+rng.IntN(3))
			for i := range reads {
				reads[i] = txRead{oneOf(rng, "read", "list", "stat"), oneOf(rng, "/t/a", "/t/b", "/t/c") + oneOf(rng, "", "", "/x")}
			}
			var states [][]string // what the reads give before the first change, and after each
			record := func() {
				state, err := results(plainReader{ctx, user}, reads)
				check(t, err)
				states = append(states, state)
			}
			record()
			beforeRequest.Store(new(func() {
				if len(states) < 6 && rng.IntN(2) == 0 {
					check(t, shuffleTree(ctx, root, rng))
					record()
				}
			}))
			var seen []string
			runs := 0
			err := user.Update(ctx, func(tx *client.Tx) (err error) {
				if runs++; runs > len(states) {
					t.Fatalf("seed %d: run %d after %d changes: %q", seed, runs, len(states)-1, states)
				}
				first := len(states) - 1
				seen, err = results(tx, reads)
				if !slices.ContainsFunc(states[first:], func(s []string) bool { return slices.Equal(s[:len(seen)], seen) }) {
					t.Fatalf("seed %d: a run saw %q, and the tree was %q", seed, seen, states[first:])
				}
				tx.WriteFile("/out", nil, 0o666)
				return err
			})
			beforeRequest.Store(nil)
			if now := states[len(states)-1]; err != nil || !slices.Equal(seen, now) {
				t.Fatalf("seed %d: read %q, committed on %q: %v", seed, seen, now, err)
			}
		}
	})
}
