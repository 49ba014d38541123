package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
)

// sdk answers the shell's questions with package client.
type sdk struct {
	c *client.Client
}

var _ remote = (*sdk)(nil)

// patience is for how long one operation is tried again while servers are away: longer than it takes to go on without
// one of them or to start them again, shorter than a person waits without a word.
const patience = 30 * time.Second

// dialSDK connects to a cluster; a failure names the addresses and who gave them.
func dialSDK(ctx context.Context, where target) (remote, error) {
	cfg := client.Config{Masters: where.masters, MachineDir: where.runDir, OpTimeout: patience}
	if where.logLevel != "" && where.logLevel != "off" {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: "client", Level: hclog.LevelFromString(where.logLevel), Output: os.Stderr})
	}
	c, err := client.Dial(ctx, cfg)
	if err != nil {
		return nil, where.failed(err)
	}
	return &sdk{c: c}, nil
}

func (s *sdk) URI() string { return scheme + s.c.Masters()[0] }

func (s *sdk) Member() string { return s.c.Member() }

func (s *sdk) Close() error { return s.c.Close() }

// infoOf converts what the SDK says about an inode.
func infoOf(i *client.FileInfo) fileInfo {
	a := i.Attr
	return fileInfo{
		Name: i.Name(), Inode: uint64(a.Inode), Mode: a.Mode, UID: a.UID, GID: a.GID, Nlink: a.Nlink, Size: a.Size,
		ATime: a.Atime, MTime: a.Mtime, Target: a.Target, ChunkSize: a.ChunkSize, Replication: a.Replication, Inline: a.Inline,
		Holes: a.Holes, SizeIsBound: a.SizeIsBound, dir: i.Dir(),
	}
}

func (s *sdk) Below(ctx context.Context, path string, dir *fileInfo) context.Context {
	return client.Below(ctx, path, dir.dir)
}

func (s *sdk) Stat(ctx context.Context, path string) (fileInfo, error) {
	i, err := s.c.Peek(ctx, path, false)
	if err != nil {
		return fileInfo{}, err
	}
	return infoOf(i), nil
}

func (s *sdk) Lstat(ctx context.Context, path string) (fileInfo, error) {
	i, err := s.c.Peek(ctx, path, true)
	if err != nil {
		return fileInfo{}, err
	}
	return infoOf(i), nil
}

func (s *sdk) ReadDir(ctx context.Context, path string, each func(fileInfo) error) error {
	return s.c.ReadDirFunc(ctx, path, "", func(i *client.FileInfo) error { return each(infoOf(i)) })
}

func (s *sdk) Mkdir(ctx context.Context, path string, perm fs.FileMode) (fileInfo, error) {
	i, err := s.c.NewDir(ctx, path, perm)
	if err != nil {
		return fileInfo{}, err
	}
	return infoOf(i), nil
}

func (s *sdk) MkdirAll(ctx context.Context, path string, perm fs.FileMode) error {
	return s.c.MkdirAll(ctx, path, perm)
}

func (s *sdk) Remove(ctx context.Context, path string) error { return s.c.Remove(ctx, path) }

func (s *sdk) RemoveAll(ctx context.Context, path string) error { return s.c.RemoveAll(ctx, path) }

func (s *sdk) Rename(ctx context.Context, old, new string, replace bool) error {
	if replace {
		return s.c.Rename(ctx, old, new)
	}
	return s.c.RenameNoReplace(ctx, old, new)
}

func (s *sdk) Link(ctx context.Context, old, new string) error { return s.c.Link(ctx, old, new) }

func (s *sdk) Symlink(ctx context.Context, target, path string) error {
	return s.c.Symlink(ctx, target, path)
}

func (s *sdk) Chmod(ctx context.Context, path string, mode fs.FileMode) error {
	return s.c.Chmod(ctx, path, mode)
}

func (s *sdk) Chown(ctx context.Context, path string, uid, gid int) error {
	return s.c.Lchown(ctx, path, uid, gid)
}

func (s *sdk) Chtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return s.c.Chtimes(ctx, path, atime, mtime)
}

func (s *sdk) Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	return s.c.Lchtimes(ctx, path, atime, mtime)
}

func (s *sdk) Truncate(ctx context.Context, path string, length int64) error {
	return s.c.Truncate(ctx, path, length)
}

func (s *sdk) SetReplication(ctx context.Context, path string, n int) error {
	return s.c.SetReplication(ctx, path, n)
}

func (s *sdk) StatFS(ctx context.Context) (fsTotals, error) {
	t, err := s.c.StatFS(ctx)
	return totalsOf(t), err
}

func totalsOf(t client.FSStats) fsTotals {
	return fsTotals{Capacity: t.Capacity, Used: t.Used, Free: t.Free, Inodes: t.Inodes, Chunks: t.Chunks, Data: t.DataBytes}
}

func (s *sdk) Chunks(ctx context.Context, path string) ([]chunkInfo, error) {
	found, err := s.c.Chunks(ctx, path)
	if err != nil {
		return nil, err
	}
	chunks := make([]chunkInfo, len(found))
	for i, k := range found {
		chunks[i] = chunkInfo{Index: k.Index, ID: k.Chunk.String(), Version: uint64(k.Version), Length: k.Length, Want: k.Replication}
		for _, r := range k.Replicas {
			chunks[i].Replicas = append(chunks[i].Replicas, replicaInfo{
				Server: r.Server.String(), Addr: r.Addr, Version: uint64(r.Version), Length: r.Length, State: r.State,
			})
		}
	}
	return chunks, nil
}

func (s *sdk) Report(ctx context.Context) (clusterReport, error) {
	r, err := s.c.ClusterReport(ctx)
	if err != nil {
		return clusterReport{}, err
	}
	report := clusterReport{
		ClusterID: r.ClusterID.String(), Leader: r.Leader, SafeMode: r.SafeMode, Totals: totalsOf(r.Totals),
		UnderReplicated: r.UnderReplicated, Missing: r.Missing, Corrupt: r.Corrupt, PendingDeletion: r.PendingDeletion,
		RepairsRunning: r.RepairsRunning, Scanned: r.RepairsScanned,
		Counted: r.RepairsCounted, Waiting: r.Waiting, MinReplicas: r.MinReplicas, Refuses: r.Refuses,
	}
	if b := r.Backup; b != nil {
		report.Backup = &backupReport{Made: b.Made, Dir: b.Dir, Failure: b.Failure, Beside: b.Beside}
	}
	if b := r.Rebalance; b != nil {
		report.Rebalance = &rebalanceReport{Running: b.Running, Moved: b.Moved, Left: b.Left}
	}
	for _, p := range r.Apart {
		report.Apart = append(report.Apart, [2]string{p[0].String(), p[1].String()})
	}
	for _, m := range r.AnyGroup {
		report.AnyGroup = append(report.AnyGroup, openClient{m.Name, fmt.Sprintf("%d-%d", m.Users.First, m.Users.Last)})
	}
	for _, c := range r.Servers {
		var slow []slowDisk
		for _, d := range r.SlowDisks {
			if d.Server == c.Server {
				slow = append(slow, slowDisk{d.Dir, d.Takes.Milliseconds()})
			}
		}
		report.Servers = append(report.Servers, serverReport{
			ID: c.Server.String(), Addr: c.Addr, Rack: c.Rack, State: c.State, Capacity: c.Capacity, Used: c.Used, Free: c.Free,
			Chunks: c.Chunks, HeartbeatAgo: c.LastHeartbeat, HeartbeatAgoMS: c.LastHeartbeat.Milliseconds(), Software: c.Software, ReadOnly: c.ReadOnly,
			FailedDisks: c.FailedDisks, Draining: c.Draining, ChunksLeft: c.ChunksLeft,
			SlowDisks: slow,
		})
	}
	return report, nil
}

func (s *sdk) ForgetServer(ctx context.Context, id string, plan bool) (refusal string, err error) {
	n, err := strconv.ParseUint(id, 16, 64)
	if err != nil {
		return "", err
	}
	if plan {
		return s.c.MayForgetServer(ctx, client.ServerID(n))
	}
	return s.c.ForgetServer(ctx, client.ServerID(n))
}

func (s *sdk) CountsAs(who identity) identity {
	as := s.c.CountsAs(client.Caller{UID: who.uid, GID: who.gid, Groups: who.groups})
	return identity{as.UID, as.GID, as.Groups}
}

func (s *sdk) MakeToken(ctx context.Context, role, name string, life time.Duration, joins int) (string, error) {
	return s.c.MakeToken(ctx, role, name, life, joins)
}

func (s *sdk) MakeClientToken(ctx context.Context, name string, users client.Users, life time.Duration) (string, error) {
	return s.c.MakeClientToken(ctx, name, users, life)
}

func (s *sdk) Expel(ctx context.Context, role, name string) error { return s.c.Expel(ctx, role, name) }

func (s *sdk) Tokens(ctx context.Context) ([]client.Token, error) { return s.c.Tokens(ctx) }

func (s *sdk) RevokeToken(ctx context.Context, id string) (client.Token, error) {
	return s.c.RevokeToken(ctx, id)
}

func (s *sdk) Members(ctx context.Context) ([]client.Member, error) { return s.c.Members(ctx) }

func (s *sdk) ListMasters(ctx context.Context) ([]client.MasterInfo, error) {
	return s.c.ListMasters(ctx)
}

func (s *sdk) RemoveMaster(ctx context.Context, name string) (refusal string, err error) {
	return s.c.RemoveMaster(ctx, name)
}

func (s *sdk) ReplaceMaster(ctx context.Context, name string) (refusal string, err error) {
	return s.c.ReplaceMaster(ctx, name)
}

func (s *sdk) HandOver(ctx context.Context, name string) (refusal string, err error) {
	return s.c.HandOver(ctx, name)
}

func (s *sdk) Settings(ctx context.Context) ([]client.Setting, error) { return s.c.Settings(ctx) }

func (s *sdk) SetSettings(ctx context.Context, values map[string]string) (refusal string, err error) {
	return s.c.SetSettings(ctx, values)
}

func (s *sdk) DrainServer(ctx context.Context, id string, action client.MoveAction) (plan client.MovePlan, refusal string, err error) {
	n, err := strconv.ParseUint(id, 16, 64)
	if err != nil {
		return plan, "", err
	}
	return s.c.DrainServer(ctx, client.ServerID(n), action)
}

func (s *sdk) Rebalance(ctx context.Context, action client.MoveAction) (plan client.MovePlan, fullest, emptiest int, err error) {
	return s.c.Rebalance(ctx, action)
}

func (s *sdk) Revert(ctx context.Context, path string, plan bool) ([]reverted, error) {
	found, err := s.c.Revert(ctx, path, plan)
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

func (s *sdk) Fsck(ctx context.Context, path string, each func(finding) error) (fsckTotals, error) {
	t, err := s.c.Fsck(ctx, path, func(f client.Finding) error {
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
		return fsckTotals{}, err
	}
	return fsckTotals{
		Bytes: t.Bytes, Directories: t.Directories, Files: t.Files, Symlinks: t.Symlinks, Chunks: t.Chunks,
		MissingChunks: t.MissingChunks, MissingFiles: t.MissingFiles, MissingBytes: t.MissingBytes,
		UnderReplicated: t.UnderReplicated, OverReplicated: t.OverReplicated, CorruptChunks: t.CorruptChunks,
		MissingReplicas: t.MissingReplicas, Replicas: t.Replicas, DefaultReplication: t.DefaultReplication,
		LiveServers: t.LiveServers, Racks: t.Racks, MinimallyReplicated: t.MinimallyReplicated,
	}, nil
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
	f, err := s.c.Open(ctx, path)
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
	at   int64 // where the next byte goes, of a new file
	hole bool  // there is a hole before that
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

// end gives the file its length where it ends with a hole.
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
	_ = w.f.WithContext(ctx).Close() // what was written is not wanted
}

// writing streams into an open file under ctx.
func writing(ctx context.Context, f *client.File, err error) (writer, error) {
	if err != nil {
		return nil, err
	}
	f = f.WithContext(ctx)
	return &sdkWriter{ctx: ctx, f: f, w: f.Buffered()}, nil
}

func (s *sdk) Create(ctx context.Context, path string, perm fs.FileMode, large bool) (writer, error) {
	f, err := s.c.CreateFile(ctx, path, os.O_WRONLY|os.O_EXCL, perm, client.CreateOptions{Large: large})
	return writing(ctx, f, err)
}

func (s *sdk) OpenAppend(ctx context.Context, path string) (writer, error) {
	f, err := s.c.OpenFile(ctx, path, os.O_WRONLY|os.O_APPEND, 0)
	return writing(ctx, f, err)
}

func (s *sdk) WriteSmall(ctx context.Context, path string, data []byte, perm fs.FileMode) error {
	return s.c.WriteNewFile(ctx, path, data, perm)
}
