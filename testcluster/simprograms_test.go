package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// programs is the part of the simulation in which mounts come and go. On each mount, some programs
// write one file each and are killed at random, even during a call, while others store larger
// files. Then the mount stops abruptly. Data that a completed call accepted must survive, unless
// the mount got an error for the loss.
type programs struct {
	killed, stored, lost atomic.Int64 // programs that were killed, and that finished; mounts that saw a loss
}

const (
	simPrograms  = 6 // on a mount at a time, that write and are killed
	simUploads   = 3 // beside them
	programBytes = 300_000
	uploadBytes  = 3 * dfs.MiB / 2
)

// written is the data that had been acknowledged to a program when it ended.
type written struct {
	name []byte
	seed uint64 // of the bytes
	n    int
}

// live runs one mount after another until stop. reader checks what each has left.
func (p *programs) live(ctx context.Context, s *sim, stop <-chan struct{}) {
	defer s.recoverFailed()
	rng := s.rng(8000)
	reader := s.client(ctx, "program-reader")
	defer reader.Close()
	for round := 0; ; round++ {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(4000)) * time.Millisecond):
		}
		p.round(ctx, s, rng, round, reader)
	}
}

func (p *programs) round(ctx context.Context, s *sim, rng *rand.Rand, round int, reader *client.Client) {
	c, host, err := s.cl.clientAndHost(ctx, fmt.Sprintf("cacher-programs-%d", round))
	s.must(err)
	for _, h := range append(s.servers(), MasterHost) {
		s.cl.Net.SetDelay(h, host, time.Duration(rng.IntN(3000))*time.Microsecond) // so that calls take time, in which their callers can die
	}
	mount := fusefs.SDK(c)
	time.Sleep(time.Second) // its cache is trusted, mostly
	path := fmt.Sprintf("programs%d", round)
	dir, err := mount.Make(ctx, client.Caller{}, dfs.RootInode, []byte(path), client.NewNode{Mode: 0o040755})
	s.must(err)
	time.Sleep(time.Second) // the delegation on the new directory has usually arrived by then
	files := make([]written, simPrograms+simUploads)
	errs := make([]error, len(files))
	var wg sync.WaitGroup
	for i := range files {
		files[i] = written{name: fmt.Appendf(nil, "%d", i), seed: rng.Uint64()}
		own := rand.New(rand.NewPCG(files[i].seed, 1))
		wg.Go(func() {
			if i < simPrograms {
				errs[i] = p.killedWriter(ctx, mount, dir.Inode, own, &files[i])
			} else {
				errs[i] = p.upload(ctx, mount, dir.Inode, &files[i])
			}
		})
	}
	wg.Wait()
	err = errors.Join(append(errs, c.Close())...)
	s.trace.note("mount %d has ended: %v", round, err != nil)
	if err != nil {
		if !errors.Is(err, dfserr.ErrBehindLost) && !errors.Is(err, dfserr.ErrUnknownSession) {
			s.must(err)
		}
		p.lost.Add(1)
		return
	}
	for _, w := range files {
		got, err := reader.ReadFile(ctx, fmt.Sprintf("/%s/%s", path, w.name))
		s.must(err)
		if want := pattern(w.n, w.seed); !bytes.HasPrefix(got, want) {
			s.t.Errorf("seed %d: /%s/%s: %s: bytes that a returned write had accepted are not there", s.seed, path, w.name, difference(got, want))
		}
	}
}

// killedWriter makes a file and writes it in pieces until it is killed. As the kernel does for a
// process that has gone, its file is flushed and closed all the same.
func (p *programs) killedWriter(ctx context.Context, mount fusefs.Backend, dir dfs.InodeID, rng *rand.Rand, w *written) error {
	f, _, err := mount.Create(ctx, client.Caller{}, dir, w.name, client.NewNode{Mode: 0o644}, true, false)
	if err != nil {
		return err
	}
	living, kill := context.WithCancel(ctx)
	defer time.AfterFunc(time.Duration(rng.IntN(10_000))*time.Microsecond, kill).Stop()
	data := pattern(programBytes, w.seed)
	for w.n < len(data) {
		n := min([]int{1, 1000, 4096, 4096, 20_000, 100_000}[rng.IntN(6)], len(data)-w.n)
		if err = f.WriteAt(living, data[w.n:w.n+n], int64(w.n), true); err != nil {
			break
		}
		w.n += n
	}
	if living.Err() != nil {
		p.killed.Add(1)
		err = nil
	}
	kill()
	return errors.Join(err, f.Flush(ctx), f.Close(ctx))
}

// upload stores a larger file, as cp does.
func (p *programs) upload(ctx context.Context, mount fusefs.Backend, dir dfs.InodeID, w *written) error {
	f, _, err := mount.Create(ctx, client.Caller{}, dir, w.name, client.NewNode{Mode: 0o644}, true, false)
	if err != nil {
		return err
	}
	for data := pattern(uploadBytes, w.seed); w.n < len(data) && err == nil; {
		n := min(128*dfs.KiB, len(data)-w.n)
		if err = f.WriteAt(ctx, data[w.n:w.n+n], int64(w.n), true); err == nil {
			w.n += n
		}
	}
	p.stored.Add(1)
	return errors.Join(err, f.Flush(ctx), f.Close(ctx))
}

func (p *programs) check(s *sim) {
	s.t.Logf("seed %d: %d programs were killed while they wrote, %d files were stored; %d mounts were told of a loss", s.seed, p.killed.Load(), p.stored.Load(), p.lost.Load())
}
