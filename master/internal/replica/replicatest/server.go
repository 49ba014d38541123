package replicatest

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	dfsv1 "dfs/proto/dfs/v1"
)

// Profile is what a server says about itself. Changes of the first group of fields take effect at
// its next registration.
type Profile struct {
	Rack, Class   string
	Rebooted      bool // this and the next field are as in fleet.Registration
	MayLackWrites bool

	Disk     cluster.Disk
	Settling bool // it has not yet reported its leases and unsynced chunks to a new leader
	Silent   bool // it sends no heartbeats, but keeps its stream and answers calls
}

// Server is a scripted chunkserver. While it is registered, it sends heartbeats.
type Server struct {
	ID   dfs.ServerID
	c    *Cluster
	host string

	mu          sync.Mutex // guards the fields below
	profile     Profile
	incarnation uint64
	hadMaster   bool
	rpc         *rpc.Server         // nil while it is stopped
	reg         *fleet.Registration // nil without a stream
	replicas    map[dfs.ChunkID]*dfsv1.ReplicaState
	fenced      map[dfs.ChunkID]dfs.Version
}

// AddServers starts n more servers. Each has an empty disk of 1 TiB, unless tune changes that.
func (c *Cluster) AddServers(n int, tune ...func(*Profile)) {
	for range n {
		s := &Server{c: c, replicas: map[dfs.ChunkID]*dfsv1.ReplicaState{}}
		s.profile.Disk = cluster.Disk{Dir: "/data", Capacity: 1 << 40, Free: 1 << 40}
		for _, change := range tune {
			change(&s.profile)
		}
		c.mu.Lock()
		c.servers = append(c.servers, s)
		s.ID, s.host = dfs.ServerID(len(c.servers)), fmt.Sprint("cs", len(c.servers))
		c.mu.Unlock()
		s.Start()
	}
}

// Hello returns what the server's latest process registers with.
func (s *Server) Hello() cluster.Hello {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cluster.Hello{Server: s.ID, Incarnation: s.incarnation, Addr: s.host + ":1", Rack: s.profile.Rack, Class: s.profile.Class}
}

// Process identifies the server's latest process.
func (s *Server) Process() fleet.Process {
	return fleet.Process{Server: s.ID, Incarnation: s.Hello().Incarnation}
}

// Registration returns the server's heartbeat stream, or nil.
func (s *Server) Registration() *fleet.Registration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reg
}

// Start starts and registers a new process, which has the replicas of the last but not its fences.
func (s *Server) Start() {
	lis, err := s.c.net.Host(s.host).Listen(context.Background(), s.Hello().Addr)
	s.c.Must(err)
	srv := rpc.NewServer(rpc.ServerOptions{})
	dfsv1.RegisterChunkServer(srv, handlers{s: s})
	rpc.RegisterCalls(srv, rpc.ServerOptions{}, rpc.CallService{Desc: &dfsv1.Chunk_ServiceDesc, Impl: handlers{s: s}})
	s.c.wg.Go(func() { _ = srv.Serve(lis) }) // it fails when the process exits
	s.mu.Lock()
	s.incarnation++
	s.rpc, s.hadMaster, s.fenced = srv, false, map[dfs.ChunkID]dfs.Version{}
	s.mu.Unlock()
	s.Register()
}

// Stop kills the process. The leader sees at once that it is gone, and declares it dead after
// DeadAfter.
func (s *Server) Stop() {
	s.exit()
	s.Disconnect()
	s.c.Fleet.Gone(s.ID, s.Process().Incarnation, time.Now())
	s.c.wake()
}

func (s *Server) exit() {
	s.c.net.Kill(s.host)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rpc != nil {
		s.c.wg.Go(s.rpc.Stop) // the caller may be one of its handlers
		s.rpc = nil
	}
}

// Restart is Stop and Start.
func (s *Server) Restart() {
	s.Stop()
	s.Start()
}

// Freeze makes the process neither send heartbeats nor answer calls, until Thaw.
func (s *Server) Freeze() {
	s.c.net.Pause(s.host)
	s.Set(func(p *Profile) { p.Silent = true })
}

// Thaw ends Freeze. If the server has been declared dead, the test must also call Register.
func (s *Server) Thaw() {
	s.c.net.Resume(s.host)
	s.Set(func(p *Profile) { p.Silent = false })
}

// Disconnect breaks the heartbeat stream. The process still answers calls.
func (s *Server) Disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reg != nil {
		s.c.Fleet.Unregister(s.ID, s.reg)
		s.reg = nil
	}
}

// Register opens a heartbeat stream, and returns after the chunk report. A hook that fails Report
// leaves the server unreported.
func (s *Server) Register() {
	c, h := s.c, s.Hello()
	before, known := c.Fleet.Lookup(s.ID)
	if !known || before.Rack != h.Rack || before.Class != h.Class {
		c.Apply(&dfsv1.Command{Op: &dfsv1.Command_Server{Server: &dfsv1.ServerCommand{Server: uint64(s.ID), Addr: h.Addr, Rack: h.Rack, Class: h.Class}}})
	}
	if before.Incarnation != h.Incarnation {
		notify(c.events.Load().Lost, s.ID)
		c.Pool.Forget(h.Addr)
	}
	s.mu.Lock()
	p := s.profile
	s.reg = &fleet.Registration{
		Host: s.host, Rebooted: p.Rebooted, HadMaster: s.hadMaster,
		MayLackWrites: p.MayLackWrites || p.Rebooted || p.Disk.Failed, Since: c.fsm.Applied(), AbsentSince: c.fsm.Applied(),
	}
	s.hadMaster = true
	err := c.Fleet.Register(h, s.beatLocked(), s.reg)
	s.mu.Unlock()
	c.Must(err)
	if s.beat() {
		s.report(c.Context)
	}
	c.wake()
}

// Heartbeat sends a heartbeat now. A chunk report follows in the background if the fleet wants one.
func (s *Server) Heartbeat() {
	if s.beat() {
		s.c.Go(s.report)
	}
}

func (s *Server) beatLocked() cluster.Beat {
	return cluster.Beat{Disks: []cluster.Disk{s.profile.Disk}, Chunks: int64(len(s.replicas))}
}

func (s *Server) beat() (reportWanted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.c.Fleet
	if s.reg == nil || s.profile.Silent || f.Beat(s.ID, s.reg, s.beatLocked()) != nil {
		return false
	}
	s.reg.HasReply.Store(true)
	if !s.profile.Settling {
		f.Switched(s.reg)
		f.Inherited.UnsyncedReported(s.ID)
	}
	_, reportWanted = f.GrantServingLease(s.ID, s.reg)
	return reportWanted
}

func (s *Server) report(ctx context.Context) {
	c, incarnation := s.c, s.Process().Incarnation
	stream, err := c.Fleet.ReportBegins(s.ID, incarnation)
	if err != nil {
		return
	}
	err = c.dispatch(ctx, &Call{Method: "Report", Server: s.ID, run: func() (proto.Message, error) {
		if report := c.events.Load().Report; report != nil {
			report(s)
		} else {
			c.Fleet.Reported(s.ID, incarnation)
		}
		c.wake()
		return &dfsv1.ChunkReportReply{}, nil
	}})
	if err != nil {
		c.Fleet.ReportFailed(s.ID, stream)
	}
}

// Set changes the server's profile, and sends a heartbeat.
func (s *Server) Set(change func(*Profile)) {
	s.mu.Lock()
	change(&s.profile)
	s.mu.Unlock()
	s.Heartbeat()
	s.c.Fleet.UpdateRing()
}

// Fill leaves the disk with the given free space. Only a hook makes calls fail for lack of space.
func (s *Server) Fill(freeBytes int64) {
	s.Set(func(p *Profile) { p.Disk.Free, p.Disk.Used = freeBytes, p.Disk.Capacity-freeBytes })
}

// Drain marks the server as being drained, in the metadata and in the fleet.
func (s *Server) Drain() {
	s.c.Apply(&dfsv1.Command{Op: &dfsv1.Command_Drain{Drain: &dfsv1.DrainCommand{Server: uint64(s.ID), Draining: true}}})
	s.c.Fleet.SetDraining(s.ID, true)
	s.c.wake()
}
