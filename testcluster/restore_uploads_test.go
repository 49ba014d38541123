package testcluster

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/master"
	"dfs/master/restore"
)

// These tests restore backups that were taken during uploads: while a client was writing an unnamed
// file, as PutFile, O_TMPFILE and the gateway do.

// withBackupFile runs a scenario in virtual time and gives it a path for its backup.
func withBackupFile(t *testing.T, scenario func(ctx context.Context, t *testing.T, cl *Cluster, file string)) {
	cfg := Config{
		Chunkservers: 3,
		Master:       func(c *master.Config) { c.Ballast, c.MinFree = -1, 1<<20 },
		Chunkserver:  func(_ int, c *chunkserver.Config) { c.Reserve = -1 },
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		scenario(ctx, t, cl, filepath.Join(cl.cfg.Dir, "backup"))
	})
}

// restoreMaster replaces the master's directory with a backup, and lets enough virtual time pass
// for the new master to reclaim orphans.
func restoreMaster(ctx context.Context, t *testing.T, cl *Cluster, file string) {
	t.Helper()
	dir := cl.masterDir(0)
	check(t, errors.Join(cl.KillMaster(ctx), os.RemoveAll(dir)))
	_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
	check(t, errors.Join(err, cl.StartMaster(ctx)))
	time.Sleep(2 * time.Minute)
}

// beginUpload creates an unnamed file with chunks of 1 MiB and writes its first bytes.
func beginUpload(ctx context.Context, t *testing.T, c *client.Client, data []byte) *client.File {
	t.Helper()
	f, err := c.CreateUnnamedFile(ctx, "/", 0o644, client.CreateOptions{ChunkSize: dfs.MiB})
	check(t, err)
	_, err = f.Write(data)
	check(t, errors.Join(err, f.Sync(ctx)))
	return f
}

// finishUpload writes the last bytes of an unnamed file, publishes it and closes it.
func finishUpload(ctx context.Context, c *client.Client, f *client.File, data []byte, path string) error {
	_, err := f.Write(data)
	if err == nil {
		err = commit(ctx, c, func(b *client.Batch) { b.Publish(f, path) })
	}
	return errors.Join(err, f.Close())
}

// recovered is a file in a lost+found directory.
type recovered struct {
	path    string
	content []byte
}

// lostAndFound returns the uploads and the single chunks in lost+found, each in the order of names.
func lostAndFound(ctx context.Context, t *testing.T, c *client.Client) (uploads, chunks []recovered) {
	t.Helper()
	paths, err := fs.Glob(c.FS(ctx), "lost+found-*/*")
	check(t, err)
	for _, path := range paths {
		content, err := c.ReadFile(ctx, "/"+path)
		check(t, err)
		if strings.Contains(path, "/partial-upload-") {
			uploads = append(uploads, recovered{"/" + path, content})
		} else {
			chunks = append(chunks, recovered{"/" + path, content})
		}
	}
	return uploads, chunks
}

// wantRecovered fails the test unless the files have exactly the given contents, in that order.
func wantRecovered(t *testing.T, what string, got []recovered, want ...[]byte) {
	t.Helper()
	if slices.EqualFunc(got, want, func(r recovered, w []byte) bool { return bytes.Equal(r.content, w) }) {
		return
	}
	for _, r := range got {
		t.Logf("%s has %d bytes", r.path, len(r.content))
	}
	t.Fatalf("the %d %s in lost+found are not the %d that were written", len(got), what, len(want))
}

// A restore deleted the chunks of a file that had no name when the backup was taken, although the
// file was published afterwards.
func TestRestoreKeepsAFilePublishedSince(t *testing.T) {
	withBackupFile(t, func(ctx context.Context, t *testing.T, cl *Cluster, file string) {
		c, data := cl.dial(ctx, t), report(3*dfs.MiB+5000)
		f := beginUpload(ctx, t, c, data[:2*dfs.MiB])
		takeBackup(ctx, t, cl, file)
		check(t, finishUpload(ctx, c, f, data[2*dfs.MiB:], "/upload"))

		for range 2 { // An administrator may restore the same backup again.
			restoreMaster(ctx, t, cl, file)
			uploads, chunks := lostAndFound(ctx, t, cl.dial(ctx, t))
			wantRecovered(t, "uploads", uploads, data[:2*dfs.MiB])
			wantRecovered(t, "chunks", chunks, data[2*dfs.MiB:3*dfs.MiB], data[3*dfs.MiB:])
		}
	})
}

// A restore keeps each upload that has data, with the length that its chunks have now. It still
// deletes files that were unlinked while they were open.
func TestRestoreKeepsSeveralUploads(t *testing.T) {
	withBackupFile(t, func(ctx context.Context, t *testing.T, cl *Cluster, file string) {
		c := cl.dial(ctx, t)
		small, growing, cut := report(100), report(dfs.MiB+50_000), report(dfs.MiB+60_000)
		smallFile, growingFile := beginUpload(ctx, t, c, small), beginUpload(ctx, t, c, growing[:dfs.MiB+10])
		cutFile, emptyFile := beginUpload(ctx, t, c, cut), beginUpload(ctx, t, c, nil)
		unlinked := beginUpload(ctx, t, c, report(70_000))
		check(t, commit(ctx, c, func(b *client.Batch) { b.Publish(unlinked, "/unlinked") }))
		check(t, c.Remove(ctx, "/unlinked"))
		takeBackup(ctx, t, cl, file)
		check(t, finishUpload(ctx, c, smallFile, nil, "/small"))
		check(t, finishUpload(ctx, c, growingFile, growing[dfs.MiB+10:], "/growing"))
		check(t, finishUpload(ctx, c, cutFile, nil, "/cut"))
		check(t, errors.Join(c.Truncate(ctx, "/cut", 9000), emptyFile.Close(), unlinked.Close()))

		restoreMaster(ctx, t, cl, file)
		c = cl.dial(ctx, t)
		uploads, chunks := lostAndFound(ctx, t, c)
		wantRecovered(t, "uploads", uploads, small, growing, cut[:9000])
		wantRecovered(t, "chunks", chunks)
		stats, err := c.StatFS(ctx)
		check(t, err)
		if stats.Inodes != 5 {
			t.Errorf("the cluster has %d inodes, want the root, lost+found and three uploads", stats.Inodes)
		}

		// A recovered upload is an ordinary file, also in the next backup.
		check(t, c.Rename(ctx, uploads[1].path, "/growing"))
		takeBackup(ctx, t, cl, file)
		restoreMaster(ctx, t, cl, file)
		c = cl.dial(ctx, t)
		wantContent(ctx, t, c, "/growing", growing)
		uploads, _ = lostAndFound(ctx, t, c)
		wantRecovered(t, "uploads", uploads, small, cut[:9000])
	})
}

// A client that outlives the restore must not publish its upload, which lacks the chunks that the
// client added after the backup.
func TestUploadFailsAcrossARestore(t *testing.T) {
	withBackupFile(t, func(ctx context.Context, t *testing.T, cl *Cluster, file string) {
		c, data := cl.dial(ctx, t), report(3*dfs.MiB)
		f := beginUpload(ctx, t, c, data[:dfs.MiB])
		takeBackup(ctx, t, cl, file)
		_, err := f.Write(data[dfs.MiB : 2*dfs.MiB])
		check(t, errors.Join(err, f.Sync(ctx)))

		restoreMaster(ctx, t, cl, file)
		if err := finishUpload(ctx, c, f, data[2*dfs.MiB:], "/upload"); err == nil {
			t.Error("the client published a file that lacks its second chunk")
		}
		_, err = c.Stat(ctx, "/upload")
		wantErr(t, "the name of the upload", err, fs.ErrNotExist)
		uploads, chunks := lostAndFound(ctx, t, c)
		wantRecovered(t, "uploads", uploads, data[:dfs.MiB])
		wantRecovered(t, "chunks", chunks, data[dfs.MiB:2*dfs.MiB])
	})
}

// A salvaged backup knows all chunks of an upload that was in progress when the master stopped.
func TestSalvageKeepsAnUpload(t *testing.T) {
	withBackupFile(t, func(ctx context.Context, t *testing.T, cl *Cluster, file string) {
		data := report(dfs.MiB + 5000)
		beginUpload(ctx, t, cl.dial(ctx, t), data)
		check(t, cl.KillMaster(ctx))
		var salvaged bytes.Buffer
		lacks, err := restore.Salvage(ctx, cl.masterDir(0), t.TempDir(), "test", restore.Recipients{}, &salvaged)
		check(t, errors.Join(lacks, err, os.WriteFile(file, salvaged.Bytes(), 0o600), cl.StartMaster(ctx)))

		restoreMaster(ctx, t, cl, file)
		uploads, _ := lostAndFound(ctx, t, cl.dial(ctx, t))
		wantRecovered(t, "uploads", uploads, data)
	})
}
