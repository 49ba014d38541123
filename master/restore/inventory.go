package restore

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"

	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/minrelease"
	"dfs/master/internal/service/accessrecord"
	"dfs/master/internal/state/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// reconnectTime is the longest that a chunkserver takes to notice the loss of its master and
	// find this one. It is all the time that a chunkserver unknown to the backup gets.
	reconnectTime     = 6 * time.Second
	heartbeatInterval = 500 * time.Millisecond
	remindEvery       = 15 * time.Second // how often missing chunkservers are logged
	maxText           = 1024
)

// Config configures an Inventory. All fields but Without, Guard and OtherMasters are required.
type Config struct {
	Cluster dfs.ClusterID
	Pool    *rpc.Pool
	Log     hclog.Logger
	Backup  rebuild.Pairs
	// Scratch holds the chunk reports and the result of the inventory.
	Scratch *Scratch
	// Index is the backup's index.
	Index dfs.Index
	// Without lists chunkservers that are permanently lost, or have lost a disk.
	Without []dfs.ServerID
	// CheckIdentity returns an error if the caller's certificate is not that of chunkserver id.
	CheckIdentity func(ctx context.Context, id dfs.ServerID) error
	// Access gets the chunkservers' access records, which Sealer opens. Inventory.mu guards it.
	Access *rebuild.Access
	Sealer accessrecord.Sealer
	// Guard learns which certificates are still valid. It is nil in a cluster without any.
	Guard *auth.Guard
	// OtherMasters returns the addresses at which other masters of the cluster answer. It may be
	// nil.
	OtherMasters func(ctx context.Context) []string
}

// Inventory collects the chunkservers' replicas. Its methods are safe for concurrent use.
type Inventory struct {
	dfsv1.UnimplementedClusterServer
	cfg       Config
	nextInode dfs.InodeID
	nextChunk dfs.ChunkID
	inBackup  map[dfs.ServerID]bool      // all servers in the backup, including those that are not awaited
	diskIndex map[dfs.ServerID]dfs.Index // index recorded on each server's disks; a lower one marks a stale disk

	changed async.Broadcast // notified when a server changes

	mu         sync.Mutex
	servers    map[dfs.ServerID]*server // guarded by mu: all that are awaited or have registered
	admissions *pki.Admissions          // guarded by mu: follows Config.Access, and is never changed in place
	discarded  map[dfs.ChunkID]bool     // guarded by mu: the stripes of which any report had a fragment as garbage
}

// server is a chunkserver. Inventory.mu guards it.
type server struct {
	witness
	peer     *auth.Peer // its certificate; nil without one
	streams  int        // open heartbeat streams
	reported bool

	hasDisks    bool // none of its disks is absent or has failed
	failedDisks int
	beats       int64 // counts its heartbeats
	awaitedBeat int64 // the one for which confirm waits
}

// New reads from the backup which chunkservers to wait for. Errors wrap ErrFormat for a backup of a
// newer release, and ErrCorrupt for a damaged one.
func New(cfg Config) (*Inventory, error) {
	inv := &Inventory{
		cfg: cfg, inBackup: map[dfs.ServerID]bool{}, diskIndex: map[dfs.ServerID]dfs.Index{},
		servers: map[dfs.ServerID]*server{}, discarded: map[dfs.ChunkID]bool{},
	}
	nextInode, nextChunk, servers, err := rebuild.BackupCounters(cfg.Backup, fsm.CheckKnownLevel)
	if err != nil {
		return nil, err
	}
	inv.nextInode, inv.nextChunk = nextInode, nextChunk
	for _, known := range servers {
		inv.inBackup[known.ID], inv.diskIndex[known.ID] = true, known.PersistedIndex
		if known.Addr != "" && !slices.Contains(cfg.Without, known.ID) { // a forgotten server has no address
			inv.servers[known.ID] = &server{witness: witness{Server: known}}
		}
	}
	inv.enforceLocked()
	return inv, nil
}

// Heartbeat counts a chunkserver as present while the stream is open, and requests its chunk
// report.
func (inv *Inventory) Heartbeat(stream grpc.BidiStreamingServer[dfsv1.HeartbeatRequest, dfsv1.HeartbeatReply]) error {
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	if err := inv.cfg.CheckIdentity(stream.Context(), dfs.ServerID(req.GetServer())); err != nil {
		return err
	}
	if err := minrelease.CheckChunkserver(stream.Context(), req); err != nil {
		return err
	}
	sv, err := inv.register(req, pki.PeerOf(stream.Context()))
	if err != nil {
		return err
	}
	noted := inv.diskIndex[dfs.ServerID(req.GetServer())]
	defer func() {
		inv.mu.Lock()
		defer inv.mu.Unlock()
		sv.streams--
		inv.changed.Notify()
	}()
	// A process that has had a master keeps that master's admissions, which may be stricter than
	// those that the inventory has found so far.
	hadMaster, incarnation := len(req.GetMembers()) > 0, req.GetIncarnation()
	rejoined := !hadMaster && req.GetClusterId() != 0
	for {
		reply := &dfsv1.HeartbeatReply{
			ClusterId: uint64(inv.cfg.Cluster), Number: req.GetNumber(), SupportedLevel: fsm.Level,
			IntervalMs: heartbeatInterval.Milliseconds(), SameAdmissions: hadMaster, Rejoined: rejoined,
		}
		inv.mu.Lock()
		if sv.incarnation == incarnation {
			inv.beatLocked(sv, req)
		}
		if reply.ReportChunks = !sv.reported; !hadMaster {
			reply.Admissions = inv.admissions.List
		}
		inv.mu.Unlock()
		// Replicas stay unsynced: only a running master can verify them after a power loss.
		reply.Noted, reply.Short = uint64(noted), true
		if err := stream.Send(reply); err != nil {
			return err
		}
		if req, err = stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// beatLocked records what a heartbeat says about a server's disks.
func (inv *Inventory) beatLocked(sv *server, req *dfsv1.HeartbeatRequest) {
	failed := 0
	for _, d := range req.GetDisks() {
		if d.GetFailed() {
			failed++
		}
	}
	if failed > sv.failedDisks {
		sv.faults++
	}
	hadDisks := sv.hasDisks
	sv.hasDisks, sv.failedDisks = req.GetDisksPresent() && failed == 0, failed
	if sv.beats++; sv.beats == sv.awaitedBeat || sv.hasDisks != hadDisks {
		inv.changed.Notify()
	}
}

// register records a chunkserver, and the other chunkservers that it knows from its last master.
func (inv *Inventory) register(req *dfsv1.HeartbeatRequest, peer *auth.Peer) (*server, error) {
	id := dfs.ServerID(req.GetServer())
	if c := dfs.ClusterID(req.GetClusterId()); c != 0 && c != inv.cfg.Cluster {
		return nil, dfserr.Errorf(dfserr.ErrWrongCluster,
			"chunkserver %s at %s belongs to cluster %s, but the backup belongs to cluster %s", id, req.GetAddr(), c, inv.cfg.Cluster)
	}
	class, err := dfs.ParseClass(req.GetClass())
	if err != nil || id == 0 || req.GetIncarnation() == 0 || req.GetAddr() == "" || len(req.GetAddr())+len(req.GetRack()) > maxText || len(req.GetMembers()) > 1<<16 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "register chunkserver %s at %.100q", id, req.GetAddr())
	}
	inv.mu.Lock()
	defer inv.mu.Unlock()
	defer inv.changed.Notify()
	for _, m := range req.GetMembers() {
		other := dfs.ServerID(m.GetServer())
		if inv.servers[other] == nil && !slices.Contains(inv.cfg.Without, other) {
			inv.servers[other] = &server{witness: witness{Server: rebuild.Server{ID: other, Addr: m.GetAddr(), Rack: m.GetRack()}}}
		}
	}
	sv := inv.servers[id]
	if sv == nil { // even one that Without lists as lost
		sv = &server{}
		inv.servers[id] = sv
	}
	if sv.incarnation != req.GetIncarnation() {
		inv.cfg.Log.Info("chunkserver registered for the inventory",
			"server", id.String(), "addr", req.GetAddr(), "in_backup", inv.inBackup[id])
		sv.reported, sv.chunks, sv.hasDisks = false, chunkList{}, false
	}
	sv.Server, sv.incarnation = rebuild.Server{ID: id, Addr: req.GetAddr(), Rack: req.GetRack()}, req.GetIncarnation()
	sv.class, sv.peer, sv.obeyed = class, peer, max(sv.obeyed, dfs.Index(req.GetObeyed()))
	sv.streams++
	return sv, nil
}

// ReportChunks receives a chunk report.
func (inv *Inventory) ReportChunks(stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]) error {
	var list chunkList
	var id dfs.ServerID
	var incarnation uint64
	for first := true; ; first = false {
		msg, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		id, incarnation = dfs.ServerID(msg.GetServer()), msg.GetIncarnation()
		if err := inv.cfg.CheckIdentity(stream.Context(), id); err != nil {
			return err
		}
		if first {
			if err := inv.readAccess(stream.Context(), id); err != nil {
				return err
			}
		}
		if err := list.add(inv.cfg.Scratch, msg.GetChunks()); err != nil {
			inv.cfg.Log.Warn("cannot store a chunk report; the chunkserver will send it again", "server", id.String(), "error", err)
			return dfserr.Errorf(err, "chunk report of server %s", id)
		}
		inv.noteDiscarded(msg.GetDiscarded())
	}
	inv.mu.Lock()
	defer inv.mu.Unlock()
	sv := inv.servers[id]
	if sv == nil || sv.incarnation != incarnation {
		return errNoStream(id)
	}
	sv.reported, sv.chunks = true, list
	inv.cfg.Log.Info("chunkserver listed its replicas", "server", id.String(), "chunks", list.count)
	inv.changed.Notify()
	return stream.SendAndClose(&dfsv1.ChunkReportReply{})
}

func errNoStream(id dfs.ServerID) error {
	return dfserr.Errorf(dfserr.ErrUnavailable, "chunk report of server %s without a heartbeat stream", id)
}

// errRestoring makes a chunkserver retry a call that only a running master can handle.
func errRestoring() error {
	return dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup")
}

// AcquireLease always fails with ErrSafeMode.
func (inv *Inventory) AcquireLease(context.Context, *dfsv1.AcquireLeaseRequest) (*dfsv1.AcquireLeaseReply, error) {
	return nil, errRestoring()
}

// ReplicaCopied always fails with ErrSafeMode.
func (inv *Inventory) ReplicaCopied(context.Context, *dfsv1.ReplicaCopiedRequest) (*dfsv1.ReplicaCopiedReply, error) {
	return nil, errRestoring()
}

// connected reports whether a chunkserver has a heartbeat stream.
func (inv *Inventory) connected(id dfs.ServerID) bool {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	return inv.servers[id] != nil && inv.servers[id].streams > 0
}
