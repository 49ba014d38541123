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

// sdk answers the shell's questions with package client: as that does, where nothing else stands
// here.
type sdk struct{ *client.Client }

var _ remote = (*sdk)(nil)

// patience is for how long one operation is tried again while servers are away: longer than it
// takes to go on without one of them or to start them again, shorter than a person waits without a
// word.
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
	return &sdk{c}, nil
}

func (s *sdk) URI() string { return scheme + s.Client.Masters()[0] }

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
	i, err := s.Client.Peek(ctx, path, false)
	if err != nil {
		return fileInfo{}, err
	}
	return infoOf(i), nil
}

func (s *sdk) Lstat(ctx context.Context, path string) (fileInfo, error) {
	i, err := s.Client.Peek(ctx, path, true)
	if err != nil {
		return fileInfo{}, err
	}
	return infoOf(i), nil
}

func (s *sdk) ReadDir(ctx context.Context, path string, each func(fileInfo) error) error {
	return s.Client.ReadDirFunc(ctx, path, "", func(i *client.FileInfo) error { return each(infoOf(i)) })
}

func (s *sdk) Mkdir(ctx context.Context, path string, perm fs.FileMode) (fileInfo, error) {
	i, err := s.Client.NewDir(ctx, path, perm)
	if err != nil {
		return fileInfo{}, err
	}
	return infoOf(i), nil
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

func (s *sdk) Chunks(ctx context.Context, path string) ([]chunkInfo, error) {
	found, err := s.Client.Chunks(ctx, path)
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
	r, err := s.Client.ClusterReport(ctx)
	if err != nil {
		return clusterReport{}, err
	}
	report := clusterReport{
		ClusterID: r.ClusterID.String(), Leader: r.Leader, SafeMode: r.SafeMode, Totals: r.Totals,
		UnderReplicated: r.UnderReplicated, Missing: r.Missing, Corrupt: r.Corrupt, PendingDeletion: r.PendingDeletion,
		RepairsRunning: r.RepairsRunning, Scanned: r.RepairsScanned,
		Counted: r.RepairsCounted, Waiting: r.Waiting, MinReplicas: r.MinReplicas, Refuses: r.Refuses, Backup: r.Backup, Rebalance: r.Rebalance,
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
		return s.Client.MayForgetServer(ctx, client.ServerID(n))
	}
	return s.Client.ForgetServer(ctx, client.ServerID(n))
}

func (s *sdk) CountsAs(who identity) identity {
	as := s.Client.CountsAs(client.Caller{UID: who.uid, GID: who.gid, Groups: who.groups})
	return identity{as.UID, as.GID, as.Groups}
}

func (s *sdk) DrainServer(ctx context.Context, id string, action client.MoveAction) (plan client.MovePlan, refusal string, err error) {
	n, err := strconv.ParseUint(id, 16, 64)
	if err != nil {
		return plan, "", err
	}
	return s.Client.DrainServer(ctx, client.ServerID(n), action)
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
