package main

import (
	"context"
	"io/fs"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
)

// sdk implements remote with package client. The embedded Client provides the methods that this
// file does not override.
type sdk struct{ *client.Client }

var _ remote = (*sdk)(nil)

// opTimeout is how long the client retries an operation while servers are unavailable. It exceeds
// the time of a failover or a restart, and is still short enough for a user to wait.
const opTimeout = 30 * time.Second

// dialSDK connects to a cluster. Its errors name the addresses and their source.
func dialSDK(ctx context.Context, where target) (remote, error) {
	cfg := client.Config{Masters: where.masters, LoginDir: where.loginDir, MachineDir: where.runDir, OpTimeout: opTimeout, Umask: uint32(where.umask)}
	if where.logLevel != "" && where.logLevel != "off" {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: "client", Level: hclog.LevelFromString(where.logLevel), Output: os.Stderr})
	}
	c, err := client.Dial(ctx, cfg)
	if err != nil {
		return nil, where.dialError(err)
	}
	return &sdk{c}, nil
}

func (s *sdk) URI() string { return scheme + s.Client.Masters()[0] }

func infoOf(i *client.FileInfo, err error) (fileInfo, error) {
	if err != nil {
		return fileInfo{}, err
	}
	return fileInfo{i.Attr, i.Name(), i.Dir()}, nil
}

func (s *sdk) Below(ctx context.Context, path string, dir *fileInfo) context.Context {
	return client.Below(ctx, path, dir.dir)
}

func (s *sdk) Stat(ctx context.Context, path string) (fileInfo, error) {
	return infoOf(s.Peek(ctx, path, false))
}

func (s *sdk) Lstat(ctx context.Context, path string) (fileInfo, error) {
	return infoOf(s.Peek(ctx, path, true))
}

func (s *sdk) ReadDir(ctx context.Context, path string, each func(fileInfo) error) error {
	return s.Client.ReadDirFunc(ctx, path, "", func(i *client.FileInfo) error { return each(fileInfo{i.Attr, i.Name(), i.Dir()}) })
}

func (s *sdk) Mkdir(ctx context.Context, path string, perm fs.FileMode) (fileInfo, error) {
	return infoOf(s.NewDir(ctx, path, perm))
}

func (s *sdk) Rename(ctx context.Context, old, new string, replace bool) error {
	if replace {
		return s.Client.Rename(ctx, old, new)
	}
	return s.Client.RenameNoReplace(ctx, old, new)
}

func (s *sdk) Chown(ctx context.Context, path string, uid, gid int) error {
	return s.Client.Lchown(ctx, path, uid, gid)
}

func (s *sdk) CountsAs(who identity) identity {
	as := s.Client.CountsAs(client.Caller{UID: who.uid, GID: who.gid, Groups: who.groups})
	return identity{as.UID, as.GID, as.Groups}
}

func (s *sdk) Revert(ctx context.Context, path string, plan bool) ([]reverted, error) {
	found, err := s.Client.Revert(ctx, path, plan)
	var all []reverted
	for _, k := range found {
		c := reverted{Index: k.Index, Chunk: k.Chunk.String(), Refusal: k.Refusal}
		if c.Refusal == "" {
			taken := remnantOf(k.Taken)
			c.Taken = &taken
		}
		all = append(all, c)
	}
	return all, err
}

func (s *sdk) Fsck(ctx context.Context, path string, each func(finding) error) (client.FsckTotals, error) {
	t, err := s.Client.Fsck(ctx, path, func(f client.Finding) error {
		found := finding{Path: f.Path, Chunk: f.Chunk.String(), Index: f.Index, Problem: f.Problem, Live: f.Live, Want: f.Want, Length: f.Length}
		if f.Left != nil {
			found.Revertible = f.Left.Revertible
			for _, m := range f.Left.Replicas {
				found.Left = append(found.Left, remnantOf(m))
			}
		}
		return each(found)
	})
	if err != nil {
		return client.FsckTotals{}, err
	}
	return *t, nil
}

// sdkReader reads through the context of Open.
type sdkReader struct{ *client.File }

func (r sdkReader) Size(ctx context.Context) (int64, error) {
	i, err := r.Info(ctx)
	if err != nil {
		return 0, err
	}
	return i.Size(), nil
}

func (s *sdk) Open(ctx context.Context, path string) (reader, error) {
	f, err := s.Client.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	return sdkReader{f.WithContext(ctx)}, nil
}

// sdkWriter streams through the context of Create or OpenAppend.
type sdkWriter struct {
	ctx  context.Context
	f    *client.File
	w    *client.BufferedWriter
	at   int64 // offset of the next byte, in a new file
	hole bool  // a hole precedes that offset
}

func (w *sdkWriter) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	w.at += int64(n)
	w.hole = w.hole && n == 0
	return n, err
}

func (w *sdkWriter) Skip(n int64) error {
	w.at += n
	w.hole = true
	return w.w.Skip(n)
}

// end extends the file over a trailing hole.
func (w *sdkWriter) end() error {
	if !w.hole {
		return nil
	}
	return w.f.Truncate(w.ctx, w.at)
}

func (w *sdkWriter) Sync() error {
	if err := w.end(); err != nil {
		return err
	}
	w.hole = false
	return w.f.Sync(w.ctx)
}

func (w *sdkWriter) Close() error {
	if err := w.end(); err != nil {
		w.Abandon()
		return err
	}
	return w.f.Close()
}

func (w *sdkWriter) CloseAs(path string, replace bool) error {
	if err := w.end(); err != nil {
		w.Abandon()
		return err
	}
	return w.f.CloseRename(path, !replace)
}

// Abandon closes without waiting for anything.
func (w *sdkWriter) Abandon() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = w.f.WithContext(ctx).Close() // the caller discards the data
}

// writing wraps an open file in a buffered writer that uses ctx.
func writing(ctx context.Context, f *client.File, err error) (writer, error) {
	if err != nil {
		return nil, err
	}
	f = f.WithContext(ctx)
	return &sdkWriter{ctx: ctx, f: f, w: f.Buffered()}, nil
}

func (s *sdk) Create(ctx context.Context, path string, perm fs.FileMode, large bool) (writer, error) {
	f, err := s.Client.CreateFile(ctx, path, os.O_WRONLY|os.O_EXCL, perm, client.CreateOptions{Large: large})
	return writing(ctx, f, err)
}

func (s *sdk) OpenAppend(ctx context.Context, path string) (writer, error) {
	f, err := s.Client.OpenFile(ctx, path, os.O_WRONLY|os.O_APPEND, 0)
	return writing(ctx, f, err)
}

func (s *sdk) WriteSmall(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	return s.Client.WriteNewFile(ctx, path, data, perm)
}
