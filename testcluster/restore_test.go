package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/master/backup"
)

// takeBackup has the master write a backup of the metadata to a file.
func takeBackup(ctx context.Context, t *testing.T, cl *Cluster, file string) {
	t.Helper()
	from := backup.From(cl.Net.Host("operator"), cl.Masters(), rpc.PoolOptions{})
	defer from.Close()
	var taken bytes.Buffer
	check(t, from.Take(ctx, &taken))
	check(t, os.WriteFile(file, taken.Bytes(), 0o600))
}

// restored is a file in a backup, and what a restore should bring back of it.
type restored struct {
	path    string // in the backup
	inline  bool   // then as it was in the backup
	content []byte
	chunks  int64 // that the backup knows and the file still has; later ones are recovered elsewhere
	gone    bool  // removed or emptied since; its old content comes back
}

// write changes the bytes from an offset on.
func (r *restored) write(off int, data []byte) {
	if r.gone || r.inline {
		return
	}
	if need := off + len(data); need > len(r.content) {
		r.content = append(r.content, make([]byte, need-len(r.content))...)
	}
	copy(r.content[off:], data)
}

// expected returns the file's expected content after the restore.
func (r *restored) expected() []byte {
	if r.inline {
		return r.content
	}
	return r.content[:min(int64(len(r.content)), r.chunks*dfs.MinChunkSize)]
}

// TestRestore takes a backup, applies many changes of every kind, loses the master, and checks the
// restored cluster file by file. A client that was connected throughout keeps working.
func TestRestore(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		dir := t.TempDir()
		cl, err := Start(ctx, Config{
			Dir: dir, Chunkservers: 5,
			Master:      func(c *master.Config) { c.Ballast, c.MinFree, c.DeadAfter = -1, 1<<20, 5*time.Second },
			Chunkserver: func(_ int, c *chunkserver.Config) { c.Reserve = -1 },
		})
		check(t, err)
		defer cl.Close()
		c, err := cl.Client(ctx, "user")
		check(t, err)
		defer c.Close()
		rng := rand.New(rand.NewPCG(3, 4))
		text := func(n int) []byte {
			b := make([]byte, n)
			for i := range b {
				b[i] = byte(rng.Uint32())
			}
			return b
		}
		var files []*restored
		paths := map[*restored]string{} // where they are now
		for i := range 60 {
			size := []int{100, 4000, 5000, 200_000, dfs.MinChunkSize + 70_000, 2*dfs.MinChunkSize + 9000}[i%6]
			r := &restored{path: fmt.Sprintf("/f%d", i), content: text(size), inline: size <= dfs.InlineMax}
			r.chunks = int64(size+dfs.MinChunkSize-1) / dfs.MinChunkSize
			if r.inline {
				check(t, c.WriteFile(ctx, r.path, r.content, 0o644))
			} else {
				check(t, chunked(ctx, t, c, r.path, r.content).Close())
			}
			files, paths[r] = append(files, r), r.path
		}
		var taken bytes.Buffer
		from := backup.From(cl.Net.Host("operator"), cl.Masters(), rpc.PoolOptions{})
		check(t, from.Take(ctx, &taken))
		from.Close()

		// The cluster goes on.
		for step := range 1500 {
			r := files[rng.IntN(len(files))]
			at, there := paths[r]
			if step%300 == 299 { // chunks move to other servers
				n := rng.IntN(5)
				check(t, cl.KillChunkserver(ctx, n))
				time.Sleep(10 * time.Second)
				check(t, cl.StartChunkserver(ctx, n))
				continue
			}
			if !there {
				if rng.IntN(2) == 0 { // a new file under the old name
					check(t, c.WriteFile(ctx, r.path, text(9000), 0o644))
				}
				continue
			}
			switch rng.IntN(12) {
			case 0:
				check(t, c.Remove(ctx, at))
				delete(paths, r)
				r.gone = true
			case 1:
				to := fmt.Sprintf("/renamed%d", step)
				check(t, c.Rename(ctx, at, to))
				paths[r] = to
			case 2:
				if r.inline || r.gone || len(r.content) < 4000 {
					continue
				}
				n := 1 + rng.IntN(len(r.content)-1)
				if n%dfs.MinChunkSize == 0 {
					continue
				}
				check(t, c.Truncate(ctx, at, int64(n)))
				r.content = r.content[:n:n]
				r.chunks = min(r.chunks, int64(n)/dfs.MinChunkSize+1)
			case 3:
				check(t, c.Truncate(ctx, at, 0))
				r.gone = r.gone || !r.inline
			default:
				f, err := c.OpenFile(ctx, at, os.O_RDWR, 0)
				check(t, err)
				info, err := f.Info(ctx)
				check(t, err)
				off, data := rng.IntN(int(info.Size())+1), text(1+rng.IntN(3000))
				if rng.IntN(3) == 0 {
					off = int(info.Size())
				}
				_, err = f.WriteAt(data, int64(off))
				check(t, errors.Join(err, f.Close()))
				r.write(off, data)
			}
		}
		check(t, c.WriteFile(ctx, "/after", text(100_000), 0o644))

		// One server has stale replicas when the master's disk is lost, and returns before the
		// others are queried.
		check(t, cl.PauseChunkserver(ctx, 2))
		for _, r := range files {
			if at, ok := paths[r]; ok && !r.gone && !r.inline {
				f, err := c.OpenFile(ctx, at, os.O_RDWR, 0)
				check(t, err)
				data := text(500)
				_, err = f.WriteAt(data, 10)
				check(t, errors.Join(err, f.Close()))
				r.write(10, data)
			}
		}
		check(t, cl.KillMaster(ctx))
		check(t, os.RemoveAll(filepath.Join(dir, "master")))
		file := filepath.Join(dir, "backup")
		check(t, os.WriteFile(file, taken.Bytes(), 0o600))
		_, err = master.Restore(ctx, master.RestoreConfig{Dir: filepath.Join(dir, "master"), File: file})
		check(t, err)
		check(t, cl.ResumeChunkserver(ctx, 2))
		check(t, cl.StartMaster(ctx))

		fresh, err := cl.Client(ctx, "another")
		check(t, err)
		defer fresh.Close()
		for who, c := range map[string]*client.Client{"a client that was there before": c, "another": fresh} {
			for _, r := range files {
				got, err := c.ReadFile(ctx, r.path)
				if err != nil {
					t.Errorf("%s: %s: %v", who, r.path, err)
				} else if want := r.expected(); !bytes.Equal(got, want) {
					t.Errorf("%s: %s (gone %v, inline %v) has %d bytes, want %d; they differ from %d on", who, r.path, r.gone, r.inline, len(got), len(want), differ(got, want))
				}
			}
		}
		var names []string
		check(t, fresh.ReadDirFunc(ctx, "/", "", func(i *client.FileInfo) error {
			if !strings.HasPrefix(i.Name(), "f") {
				names = append(names, i.Name())
			}
			return nil
		}))
		if len(names) != 1 || !strings.HasPrefix(names[0], "lost+found-") {
			t.Errorf("besides the files of the backup there are %v", names)
		}
		if _, err := fresh.Stat(ctx, "/after"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a file made after the backup: %v", err)
		}
		check(t, c.WriteFile(ctx, "/f1", []byte("it goes on"), 0o644))
		if got, err := fresh.ReadFile(ctx, "/f1"); err != nil || string(got) != "it goes on" {
			t.Errorf("%q, %v", got, err)
		}
	})
}

// differ returns the first offset at which two texts differ.
func differ(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}

// TestRestoreWithAnOldDisk: a master is restored while two chunkservers are away and the third has
// been reverted to an image. Its stale bytes are not served, and the other two are accepted if they
// return.
func TestRestoreWithAnOldDisk(t *testing.T) {
	suite.Long(t)
	disks, on := disksOf(3, vfstest.NewMem)
	forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		victim, image := imageOfBefore(ctx, t, cl, disks)
		k, err := cl.dial(ctx, t).Admin().Chunks(ctx, "/f")
		check(t, err)
		cfg := master.RestoreConfig{
			Dir: filepath.Join(cl.cfg.Dir, "master"), File: filepath.Join(cl.cfg.Dir, "backup"),
			Without: []dfs.ServerID{k[0].Replicas[1].Server, k[0].Replicas[2].Server},
		}
		takeBackup(ctx, t, cl, cfg.File)
		check(t, errors.Join(cl.KillMaster(ctx), os.RemoveAll(cfg.Dir)))
		cl.kills(ctx, t, 0, 1, 2)
		disks[victim] = image
		_, err = master.Restore(ctx, cfg)
		check(t, err)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = cl.StartChunkserver(short, victim) // it runs, and has no master yet
		check(t, cl.StartMaster(ctx))
		time.Sleep(2 * time.Minute)
		keeps(ctx, t, cl, victim, "/f", now)
	})
}

// TestRestoreTwice restores the same backup again after further writes, both times with a clock
// that is behind (a bubble starts in 2000). The data written in between is found, and new files do
// not overwrite it.
func TestRestoreTwice(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		dir := t.TempDir()
		cl, err := Start(ctx, Config{
			Dir: dir, Chunkservers: 3,
			Master:      func(c *master.Config) { c.Ballast, c.MinFree, c.DeadAfter = -1, 1<<20, 5*time.Second },
			Chunkserver: func(_ int, c *chunkserver.Config) { c.Reserve = -1 },
		})
		check(t, err)
		defer cl.Close()
		file := filepath.Join(dir, "backup")
		takeBackup(ctx, t, cl, file)
		found := map[string]bool{}
		for round := range 3 {
			if round > 0 {
				check(t, cl.KillMaster(ctx))
				check(t, os.RemoveAll(filepath.Join(dir, "master")))
				_, err = master.Restore(ctx, master.RestoreConfig{Dir: filepath.Join(dir, "master"), File: file})
				check(t, err)
				check(t, cl.StartMaster(ctx))
			}
			c, err := cl.Client(ctx, fmt.Sprint("user ", round))
			check(t, err)
			check(t, c.WriteFile(ctx, "/f", bytes.Repeat([]byte{byte('a' + round)}, 50_000), 0o644))
			clear(found)
			check(t, fs.WalkDir(c.FS(ctx), ".", func(path string, d fs.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				b, err := c.ReadFile(ctx, "/"+path)
				if len(b) == 50_000 && bytes.Count(b, b[:1]) == len(b) {
					found[string(b[:1])] = true
				}
				return err
			}))
			if len(found) != round+1 {
				t.Errorf("after %d restores the contents of %d files are there: %v", round, len(found), found)
			}
			if all, err := c.Admin().Masters(ctx); err != nil || len(all) != 1 {
				t.Errorf("after %d restores the masters are %+v, %v", round, all, err)
			}
			check(t, c.Close())
			time.Sleep(10 * time.Second)
		}
	})
}

// TestRestoredThenFull: removed files that a restore brings back count as used space. All reported
// free space can be written, and those files survive.
func TestRestoredThenFull(t *testing.T) {
	suite.Long(t)
	const size = 2 * dfs.MiB
	cfg := Config{
		Chunkservers: 3,
		Master:       func(c *master.Config) { c.GarbageGrace = time.Hour },
		Chunkserver:  func(_ int, c *chunkserver.Config) { c.Disks[0].FS.(*vfstest.Mem).SetCapacity(64 * dfs.MiB) },
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, want := cl.dial(ctx, t), pattern(size, 1)
		for i := range 16 {
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), want)
		}
		time.Sleep(2 * time.Minute)
		file := filepath.Join(cl.cfg.Dir, "backup")
		takeBackup(ctx, t, cl, file)
		for i := range 16 {
			check(t, c.Remove(ctx, fmt.Sprint("/f", i)))
		}
		time.Sleep(2 * time.Minute)
		dir := filepath.Join(cl.cfg.Dir, "master")
		check(t, errors.Join(cl.KillMaster(ctx), os.RemoveAll(dir)))
		_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
		check(t, errors.Join(err, cl.StartMaster(ctx)))
		time.Sleep(5 * time.Minute)
		c = cl.dial(ctx, t)
		free, wrote := awaitIdle(t, c, time.Minute).Servers[0].Free, int64(0)
		for i := range 32 {
			short, cancel := context.WithTimeout(ctx, time.Minute)
			err := c.WriteFile(short, fmt.Sprint("/n", i), want, 0o644)
			if cancel(); err != nil {
				break
			}
			wrote += size
		}
		if wrote < free*8/10 {
			t.Errorf("%d MiB were said to be free, and %d could be written", free/dfs.MiB, wrote/dfs.MiB)
		}
		for i := range 16 {
			wantContent(ctx, t, c, fmt.Sprint("/f", i), want)
		}
	})
}
