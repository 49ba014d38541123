package client

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"dfs/client/files"
	"dfs/client/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// FSStats is the cluster's space and content. Byte counts are sums over live chunkservers' disks.
type FSStats struct {
	Capacity, Free, Used int64 // bytes
	Inodes, Chunks       int64
	DataBytes            int64 // sum of file lengths
	ACLs                 bool  // some file or directory has had one
}

// Usable returns the capacity and the free space in bytes of files with the default number of
// replicas, as df shows them on a mount. Space that other programs use on the disks is in neither.
func (s FSStats) Usable() (capacity, free int64) {
	return (s.Used + s.Free) / dfs.DefaultReplication, s.Free / dfs.DefaultReplication
}

func statsOf(r *dfsv1.StatFsReply) FSStats {
	return FSStats{
		Capacity: r.GetCapacityBytes(), Free: r.GetFreeBytes(), Used: r.GetUsedBytes(),
		Inodes: r.GetInodes(), Chunks: r.GetChunks(), DataBytes: r.GetDataBytes(), ACLs: r.GetAcls(),
	}
}

// StatFS returns the cluster's totals.
func (c *Client) StatFS(ctx context.Context) (FSStats, error) {
	reply, err := ask(ctx, c, dfsv1.MasterClient.StatFs, &dfsv1.StatFsRequest{AwaitChunkservers: true})
	return statsOf(reply), err
}

// ChunkInfo is one chunk of a file.
type ChunkInfo struct {
	Index       int64 // in the file
	Chunk       dfs.ChunkID
	Version     dfs.Version
	Length      int64 // bytes stored, as the most advanced valid replica has it
	Replication int   // wanted
	Replicas    []ReplicaInfo
	born        bool // as the master knows, there have been replicas
}

// States of a replica.
const (
	ReplicaValid       = "valid"       // at the configuration's version
	ReplicaStale       = "stale"       // at an older version, or on a disk that has missed something
	ReplicaCorrupt     = "corrupt"     // has bad bytes, which its server does not serve
	ReplicaFailed      = "failed"      // on a failed disk: it does not count, and repair replaces it
	ReplicaMissing     = "missing"     // the server does not have it
	ReplicaUnwritten   = "unwritten"   // nobody has written to the chunk yet: no server has it
	ReplicaUnreachable = "unreachable" // the server does not answer
	ReplicaCopying     = "copying"     // being made
)

// ReplicaInfo is one replica, as its chunkserver describes it.
type ReplicaInfo struct {
	Server    dfs.ServerID
	Addr      string
	Rack      string
	Version   dfs.Version
	Length    int64 // bytes
	DiskBytes int64
	State     string // one of the Replica… constants
	permit    string
}

// statTimeout bounds the question to one chunkserver about one replica.
const statTimeout = 3 * time.Second

// statsAtOnce is how many replicas are asked about at a time.
const statsAtOnce = 32

// Chunks returns the chunks of a file in order, holes left out, each with its replicas as their
// chunkservers see them; primary first. A file whose bytes are in its inode has none.
func (c *Client) Chunks(ctx context.Context, path string) ([]ChunkInfo, error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return nil, pathErr("chunks", path, err)
	}
	a, err := c.getAttr(ctx, r)
	if err != nil {
		return nil, pathErr("chunks", path, err)
	}
	if a.GetMode()&namespace.TypeMask == namespace.TypeDir {
		return nil, pathErr("chunks", path, dfserr.ErrIsDir)
	}
	all, err := c.locate(ctx, path, dfs.InodeID(a.GetInode()), 0, a.GetChunks())
	if err != nil {
		return nil, err
	}
	c.inspect(ctx, all)
	return all, ctx.Err()
}

// Locate is Chunks as the master has them, for programs that place work near its data. No
// chunkserver is asked about replicas: they have neither version nor length, and their state is
// ReplicaValid or ReplicaUnreachable.
func (f *File) Locate(ctx context.Context, first int64, n int) ([]ChunkInfo, error) {
	if err := f.useFor("chunks", false); err != nil {
		return nil, err
	}
	return f.c.locate(ctx, f.name, f.Inode(), first, first+int64(n))
}

// Chunks is Client.Chunks for the n indexes from first on.
func (f *File) Chunks(ctx context.Context, first int64, n int) ([]ChunkInfo, error) {
	all, err := f.Locate(ctx, first, n)
	if err != nil {
		return nil, err
	}
	f.c.inspect(ctx, all)
	return all, ctx.Err()
}

// locate returns the chunks with an index from first to before end.
func (c *Client) locate(ctx context.Context, path string, inode dfs.InodeID, first, end int64) ([]ChunkInfo, error) {
	var all []ChunkInfo
	for ; first < end; first += files.ChunksPage {
		reply, err := c.files.Locate(ctx, inode, first, uint32(min(files.ChunksPage, end-first)), false)
		if err != nil {
			return nil, pathErr("chunks", path, err)
		}
		for _, k := range reply.GetChunks() {
			info := ChunkInfo{Index: k.GetIndex(), Chunk: dfs.ChunkID(k.GetChunk()), Version: dfs.Version(k.GetVersion()), Replication: int(k.GetReplication()), born: k.GetBorn()}
			for _, s := range k.GetReplicas() {
				state := ReplicaUnreachable
				if s.GetAlive() {
					state = ReplicaValid
				}
				info.Replicas = append(info.Replicas, ReplicaInfo{Server: dfs.ServerID(s.GetServer()), Addr: s.GetAddr(), Rack: s.GetRack(), State: state, permit: string(s.GetPermit())})
			}
			all = append(all, info)
		}
	}
	return all, nil
}

// inspect asks the chunkservers about every replica.
func (c *Client) inspect(ctx context.Context, all []ChunkInfo) {
	slots := make(chan struct{}, statsAtOnce)
	var wg sync.WaitGroup
	for i := range all {
		for j := range all[i].Replicas {
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				c.inspectReplica(ctx, &all[i], &all[i].Replicas[j])
			})
		}
	}
	wg.Wait()
	for i := range all {
		k := &all[i]
		unwritten := !k.born
		for _, r := range k.Replicas {
			if r.State == ReplicaValid || r.State == ReplicaCorrupt || r.State == ReplicaFailed {
				k.Length = max(k.Length, r.Length)
			}
			unwritten = unwritten && r.State == ReplicaMissing
		}
		for j := range k.Replicas {
			if unwritten {
				k.Replicas[j].State = ReplicaUnwritten
			}
		}
	}
}

func (c *Client) inspectReplica(ctx context.Context, k *ChunkInfo, r *ReplicaInfo) {
	r.State = ReplicaUnreachable
	if r.Addr == "" {
		return
	}
	cc, err := c.dataPool.GetServer(r.Addr, r.Server)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, statTimeout)
	defer cancel()
	reply, err := dfsv1.NewChunkClient(cc).Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(k.Chunk), Permit: []byte(r.permit)})
	switch {
	case errors.Is(err, dfserr.ErrNotExist):
		r.State = ReplicaMissing
	case errors.Is(err, dfserr.ErrCorrupt):
		r.State = ReplicaCorrupt
	case errors.Is(err, dfserr.ErrDiskFailed):
		r.State = ReplicaFailed
	case err == nil:
		s := reply.GetReplica()
		r.Version, r.Length, r.DiskBytes, r.State = dfs.Version(s.GetVersion()), s.GetLength(), s.GetDiskBytes(), s.GetState()
		if r.State == "" {
			r.State = ReplicaValid
		}
		if r.State == ReplicaValid && (r.Version < k.Version || s.GetOld()) {
			r.State = ReplicaStale
		}
		if s.GetDiskFailed() {
			r.State = ReplicaFailed
		}
	}
}

// ServerReport is one chunkserver in a ClusterReport. Its disks are in ClusterReport.Disks, so that
// it can be compared with ==.
type ServerReport struct {
	Server               dfs.ServerID
	Addr, Rack           string
	State                string // "live", "away" (not heard, and not given up yet) or "dead"
	Capacity, Used, Free int64  // bytes
	Chunks               int64
	LastHeartbeat        time.Duration // ago
	Software             string
	ReadOnly             bool
	FailedDisks          int
	Draining             bool
	ChunksLeft           int64     // of a draining one: chunks that still have a replica there; -1: not counted yet
	BytesLeft            int64     // of a draining one: what those replicas hold, about
	Load                 *Load     // nil: it is not live, or of a version that does not count
	CertificateEnds      time.Time // zero: it has no certificate, or does not say
}

// SlowDisk is a disk that takes much longer than the others in the cluster.
type SlowDisk struct {
	Server dfs.ServerID
	Dir    string
	Takes  time.Duration // for a small write that is made durable
}

// ClusterReport is the state of the cluster as the leading master sees it.
type ClusterReport struct {
	ClusterID                         dfs.ClusterID
	Leader                            string // address
	SafeMode                          bool
	Totals                            FSStats
	Servers                           []ServerReport
	UnderReplicated, Missing, Corrupt int64 // chunks
	OneRack                           int64 // chunks with enough replicas, all in one rack, though there are several
	PendingDeletion                   int64 // chunks
	RepairsRunning                    int64
	RepairsScanned                    bool             // the counts are from a scan that finished after the last change
	RepairsCounted                    bool             // the counts are from a scan, be it an older one; false: the master has just started
	Waiting                           int64            // chunks without a good replica now, because chunkservers are away that may come back
	MinReplicas                       int              // that must take a write; 0: the master does not say
	Rebalance                         *RebalanceReport // nil: the master has begun none since it started
	Refuses                           string           // why the master takes nothing but deletions now; empty: it takes changes
	Index                             dfs.Index
	Backup                            *BackupReport // nil: the master is of a version that makes no backups
	SlowDisks                         []SlowDisk
	Apart                             [][2]dfs.ServerID // chunkservers that work and do not reach each other
	AnyGroup                          []Member          // clients that were admitted for some users, and may name all groups
	Load                              *ClusterLoad      // nil: the master is of a version that does not count
	Moves                             Moves
	UsedByDay                         []DayUsed                     // one for each of the last 400 days on which the cluster ran, the oldest first; see Growth
	Disks                             map[dfs.ServerID][]DiskReport // of each chunkserver, as it has last told of them
}

// BackupReport says how the master's backups stand.
type BackupReport struct {
	Made    time.Time `json:"made,omitzero"`             // when the latest that the master knows of was made; zero: there is none
	Dir     string    `json:"dir"`                       // where one is made every hour; empty: nowhere
	Failure string    `json:"failure,omitempty"`         // why the last attempt at that failed; empty: it has not
	Beside  bool      `json:"on_masters_disk,omitempty"` // Dir is on the master's own disk, nobody has taken a backup elsewhere for a day, and other machines rely on that master
}

// ClusterReport asks for the state of the cluster.
func (c *Client) ClusterReport(ctx context.Context) (*ClusterReport, error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ClusterReport, &dfsv1.ClusterReportRequest{})
	if err != nil {
		return nil, err
	}
	out := &ClusterReport{
		ClusterID: dfs.ClusterID(r.GetClusterId()), Leader: r.GetLeader(), SafeMode: r.GetSafeMode(), Totals: statsOf(r.GetTotals()),
		UnderReplicated: r.GetUnderReplicated(), Missing: r.GetMissing(), Corrupt: r.GetCorrupt(), OneRack: r.GetOneRack(), PendingDeletion: r.GetPendingDeletion(),
		RepairsRunning: r.GetRepairsRunning(), RepairsScanned: r.GetRepairsScanned(), Index: dfs.Index(r.GetIndex()),
		RepairsCounted: r.GetRepairsCounted() || r.GetRepairsScanned(), Waiting: r.GetWaiting(), MinReplicas: int(r.GetMinReplicas()), Refuses: r.GetRefuses(),
	}
	out.Load, out.Moves = clusterLoadOf(r.GetLoad()), movesOf(r.GetMoves())
	for _, d := range r.GetUsedByDay() {
		out.UsedByDay = append(out.UsedByDay, DayUsed{At: time.Unix(0, d.GetAtNs()), Used: d.GetUsedBytes()})
	}
	if b := r.GetBackup(); b != nil {
		out.Backup = &BackupReport{Dir: b.GetDir(), Failure: b.GetFailure(), Beside: b.GetBeside()}
		if b.GetMadeAtNs() > 0 {
			out.Backup.Made = time.Unix(0, b.GetMadeAtNs())
		}
	}
	if b := r.GetRebalance(); b != nil {
		out.Rebalance = &RebalanceReport{Running: b.GetRunning(), Moved: b.GetMoved(), Left: b.GetLeft()}
	}
	for _, p := range r.GetApart() {
		out.Apart = append(out.Apart, [2]dfs.ServerID{dfs.ServerID(p.GetServer()), dfs.ServerID(p.GetOther())})
	}
	for _, m := range r.GetAnyGroup() {
		users, err := usersOf(m.GetUsers())
		if err != nil {
			return nil, err
		}
		out.AnyGroup = append(out.AnyGroup, Member{Role: "client", Name: m.GetName(), Users: users})
	}
	out.Disks = map[dfs.ServerID][]DiskReport{}
	for _, s := range r.GetServers() {
		out.Disks[dfs.ServerID(s.GetServer())] = disksOf(s.GetDisks())
		for _, d := range s.GetSlowDisks() {
			out.SlowDisks = append(out.SlowDisks, SlowDisk{Server: dfs.ServerID(s.GetServer()), Dir: d.GetDir(), Takes: time.Duration(d.GetTakesUs()) * time.Microsecond})
		}
		out.Servers = append(out.Servers, ServerReport{
			Server: dfs.ServerID(s.GetServer()), Addr: s.GetAddr(), Rack: s.GetRack(), State: s.GetState(),
			Capacity: s.GetCapacityBytes(), Used: s.GetUsedBytes(), Free: s.GetFreeBytes(), Chunks: s.GetChunks(),
			LastHeartbeat: time.Duration(s.GetLastHeartbeatMsAgo()) * time.Millisecond, Software: s.GetVersion(), ReadOnly: s.GetReadOnly(),
			FailedDisks: int(s.GetFailedDisks()), Draining: s.GetDraining(), ChunksLeft: s.GetChunksLeft(),
			BytesLeft: s.GetBytesLeft(), Load: serverLoadOf(s.GetLoad()), CertificateEnds: timeOrZero(s.GetCertificateEndsNs()),
		})
	}
	return out, nil
}

// ForgetServer takes a chunkserver that is gone for good off the list of those that the master
// knows, and waits for after its next start. It must be dead, and no chunk may list it; otherwise
// refusal says why it is not forgotten, and what to do. A server that is not known is forgotten
// already.
func (c *Client) ForgetServer(ctx context.Context, id dfs.ServerID) (refusal string, err error) {
	return c.forgetServer(ctx, &dfsv1.ForgetServerRequest{Server: uint64(id)})
}

// MayForgetServer says what ForgetServer would, and changes nothing.
func (c *Client) MayForgetServer(ctx context.Context, id dfs.ServerID) (refusal string, err error) {
	return c.forgetServer(ctx, &dfsv1.ForgetServerRequest{Server: uint64(id), Plan: true})
}

func (c *Client) forgetServer(ctx context.Context, req *dfsv1.ForgetServerRequest) (refusal string, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ForgetServer, req)
	return r.GetRefusal(), err
}

// MoveAction says what to do about moving replicas.
type MoveAction uint8

const (
	// MoveBegin has them moved.
	MoveBegin MoveAction = iota
	// MovePreview changes nothing, and says what moving them would come to.
	MovePreview
	// MoveCancel has no more of them moved.
	MoveCancel
)

// MovePlan is what moving replicas comes to, as far as can be said before.
type MovePlan struct {
	Replicas, Bytes   int64
	Targets           int // chunkservers that get some
	Fullest, Emptiest int // chunkserver that takes replicas, afterwards: percent of its room for data
}

func movePlanOf(p *dfsv1.MovePlan) MovePlan {
	return MovePlan{
		Replicas: p.GetReplicas(), Bytes: p.GetBytes(), Targets: int(p.GetTargets()), Fullest: int(p.GetFullestPercent()), Emptiest: int(p.GetEmptiestPercent()),
	}
}

// DrainServer has every replica moved off a chunkserver, and no new ones placed there. It returns
// when that has begun; ClusterReport says how much is left. No replica is given up before its
// successor is complete. refusal says why it is not done, and what to do. ErrNotExist: no such
// server is known.
func (c *Client) DrainServer(ctx context.Context, id dfs.ServerID, action MoveAction) (plan MovePlan, refusal string, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.DrainServer, &dfsv1.DrainServerRequest{Server: uint64(id), Plan: action == MovePreview, Cancel: action == MoveCancel})
	return movePlanOf(r.GetPlan()), r.GetRefusal(), err
}

// Rebalance has replicas moved until the chunkservers are about equally full. It returns when that
// has begun; ClusterReport says how it stands. fullest and emptiest say how full the chunkservers
// are now, in percent. A plan without replicas: there is nothing to do. It ends by itself, and does
// not go on after a restart of the master: repeat it then.
func (c *Client) Rebalance(ctx context.Context, action MoveAction) (plan MovePlan, fullest, emptiest int, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.Rebalance, &dfsv1.RebalanceRequest{Plan: action == MovePreview, Cancel: action == MoveCancel})
	return movePlanOf(r.GetPlan()), int(r.GetFullestPercent()), int(r.GetEmptiestPercent()), err
}

// Reverted is a chunk that could not go on by itself, and what Revert has done about it.
type Reverted struct {
	Index   int64 // in the file
	Chunk   dfs.ChunkID
	Taken   Remnant // with what the chunk goes on
	Refusal string  // why it does not, and what to do; empty: it does
}

// Revert has each chunk of a file go on with the best replica that is there, where the cluster
// waits for better ones that will not come back: what only those have is lost, and the file may
// have bytes of an earlier day. It does nothing about chunks that need no such order. While a
// better replica is there, or its chunkserver is not given up yet, it refuses. plan: it changes
// nothing, and says what it would do. A repetition goes on where one that failed has ended.
func (c *Client) Revert(ctx context.Context, path string, plan bool) (all []Reverted, err error) {
	r, err := ref(ctx, path, false)
	for first, more := int64(0), true; more && err == nil; more = first > 0 {
		var reply *dfsv1.RevertReply
		reply, err = ask(ctx, c, dfsv1.MasterClient.Revert, &dfsv1.RevertRequest{Caller: c.caller, Ref: r, Plan: plan, First: first})
		for _, k := range reply.GetChunks() {
			all = append(all, Reverted{Index: k.GetIndex(), Chunk: dfs.ChunkID(k.GetChunk()), Taken: remnantOf(k.GetTaken()), Refusal: k.GetRefusal()})
		}
		first = reply.GetNext()
	}
	return all, pathErr("revert", path, err)
}

// RebalanceReport says how the last rebalancing stands.
type RebalanceReport struct {
	Running bool  `json:"running"`
	Moved   int64 `json:"moved"` // replicas
	Left    int64 `json:"left"`
}

// Finding is one problem that Fsck found.
type Finding struct {
	Path       string
	Inode      dfs.InodeID
	Chunk      dfs.ChunkID
	Index      int64    // of the chunk in the file
	Problem    string   // "missing", "under-replicated" or "corrupt"
	Live, Want int      // replicas
	Length     int64    // of the file, bytes
	Left       *Remains // of a chunk without a good replica; nil: it has one, or the master does not say
}

// Remains is what there is of a chunk without a good replica.
type Remains struct {
	Replicas []Remnant // the best first; with those that are waited for
	// Revertible: Revert has the chunk go on with the best of them, where nothing better will come
	// back.
	Revertible bool
}

// Remnant is a replica, or a chunkserver that may have one.
type Remnant struct {
	Server dfs.ServerID
	Addr   string
	// State is that of the chunkserver: "live", "returning" (it has not told yet what it has),
	// "away" or "dead".
	State string
	// Worth is what is known of the replica: "whole"; "short", it may lack the last writes that
	// were not synced; "damaged", some bytes cannot be read; "stuck", its disk takes no writes;
	// "old", of an earlier day, or not known of which; "lost". Of a chunkserver that is not live it
	// is what was known.
	Worth   string
	HeardAt time.Time // since then the chunkserver has not been heard; zero: not known
}

func remnantOf(r *dfsv1.Remnant) Remnant {
	out := Remnant{Server: dfs.ServerID(r.GetServer()), Addr: r.GetAddr(), State: r.GetState(), Worth: r.GetWorth()}
	if r.GetHeardAtNs() > 0 {
		out.HeardAt = time.Unix(0, r.GetHeardAtNs())
	}
	return out
}

// FsckTotals is what Fsck counted.
type FsckTotals struct {
	Bytes               int64 `json:"bytes"`
	Directories         int64 `json:"directories"`
	Files               int64 `json:"files"`
	Symlinks            int64 `json:"symlinks"`
	Chunks              int64 `json:"chunks"`
	MissingChunks       int64 `json:"missing_chunks"`
	MissingFiles        int64 `json:"missing_files"`
	MissingBytes        int64 `json:"missing_bytes"`
	UnderReplicated     int64 `json:"under_replicated"`
	OverReplicated      int64 `json:"over_replicated"`
	CorruptChunks       int64 `json:"corrupt_chunks"`
	MissingReplicas     int64 `json:"missing_replicas"`
	Replicas            int64 `json:"replicas"`
	DefaultReplication  int   `json:"default_replication"`
	LiveServers         int64 `json:"live_servers"`
	Racks               int64 `json:"racks"`
	MinimallyReplicated int64 `json:"minimally_replicated"`
}

// Fsck walks the tree at path and calls each for every problem, then returns the totals. An error
// of each ends it. It is not retried once it has begun to answer.
func (c *Client) Fsck(ctx context.Context, path string, each func(Finding) error) (*FsckTotals, error) {
	r, err := ref(ctx, path, true)
	if err != nil {
		return nil, pathErr("fsck", path, err)
	}
	ready, err := c.masters.Await(ctx, masters.Committed)
	if err != nil {
		return nil, pathErr("fsck", path, err)
	}
	var totals *FsckTotals
	var own error // of each, or of a stream that broke after it began: not to be retried
	octx, cancelOp := c.tasks.Op(ctx)
	defer cancelOp()
	err = ready.Call(octx, func(_ context.Context, m dfsv1.MasterClient) error {
		sctx, cancel := context.WithCancel(ctx) // a walk may take longer than a call
		defer cancel()
		stream, err := m.Fsck(sctx, &dfsv1.FsckRequest{Caller: c.caller, Ref: r})
		if err != nil {
			return err
		}
		for n := 0; ; n++ {
			msg, err := stream.Recv()
			if err != nil {
				if errors.Is(err, io.EOF) {
					err = io.ErrUnexpectedEOF
				}
				if n == 0 {
					return err
				}
				own = err
				return nil
			}
			if t := msg.GetTotals(); t != nil {
				totals = totalsOf(t)
				return nil
			}
			if own = each(findingOf(msg.GetFinding())); own != nil {
				return nil
			}
		}
	})
	if err == nil {
		err = own
	}
	return totals, pathErr("fsck", path, err)
}

func findingOf(f *dfsv1.FsckReply_Finding) Finding {
	found := Finding{
		Path: string(f.GetPath()), Inode: dfs.InodeID(f.GetInode()), Chunk: dfs.ChunkID(f.GetChunk()), Index: f.GetIndex(),
		Problem: f.GetProblem(), Live: int(f.GetLive()), Want: int(f.GetWant()), Length: f.GetLength(),
	}
	if len(f.GetLeft()) > 0 {
		found.Left = &Remains{Revertible: f.GetRevertible()}
	}
	for _, r := range f.GetLeft() {
		found.Left.Replicas = append(found.Left.Replicas, remnantOf(r))
	}
	return found
}

func totalsOf(t *dfsv1.FsckReply_Totals) *FsckTotals {
	return &FsckTotals{
		Bytes: t.GetBytes(), Directories: t.GetDirectories(), Files: t.GetFiles(), Symlinks: t.GetSymlinks(), Chunks: t.GetChunks(),
		MissingChunks: t.GetMissingChunks(), MissingFiles: t.GetMissingFiles(), MissingBytes: t.GetMissingBytes(),
		UnderReplicated: t.GetUnderReplicated(), OverReplicated: t.GetOverReplicated(), CorruptChunks: t.GetCorruptChunks(),
		Replicas: t.GetReplicas(), MissingReplicas: t.GetMissingReplicas(), MinimallyReplicated: t.GetMinimallyReplicated(),
		DefaultReplication: int(t.GetDefaultReplication()), LiveServers: t.GetLiveServers(), Racks: t.GetRacks(),
	}
}
