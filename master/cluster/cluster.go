// Package cluster is the leading master's knowledge of the chunkservers: who is there, since when,
// with how much room, and until when each of them may serve reads. It is soft state: a new leader
// starts from the list of servers that ever registered (in the metadata) and learns the rest from
// heartbeats. It holds nothing per chunk; memory is proportional to the number of servers.
//
// A State has no lock, clock or goroutine: calls must not overlap, and time comes in as an
// argument. The instants given to it must come from one monotonic clock (time.Now within one
// process).
//
// # Liveness
//
// A server is Live while it has a heartbeat stream and was heard within SilentAfter. When the
// stream breaks or falls silent it is Unknown: its process may have died, or only the network. When
// the stream is broken and a dial to its address has been refused, the process is Gone. After
// DeadAfter without a word, from whatever state, it is Dead, and re-replication replaces what it
// held. Registering again makes it Live.
//
// # Serving leases
//
// A replica answers reads only within its server's serving lease. The holder counts the lease from
// before it sent the heartbeat that is answered; this package counts it from when that heartbeat
// came, which is later; so with clocks that run at the same rate to within ClockMargin/ServingLease
// the holder always stops first. The bookkeeping errs on the long side: an unheard-of server is
// taken to have a lease from the leader before this one, which may have been of another release and
// given longer ones. That assumption ends early only by the server's own word (Switched).
//
// A refused connection means a dead process only where nobody but the host itself can refuse. A
// firewall or a proxy between two hosts refuses for a living server, which goes on serving reads;
// so the lease of a server on another host is waited for (Fence).
package cluster

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Fence says when a chunkserver that left a configuration is known to serve no more reads.
type Fence uint8

const (
	// FenceAuto is the default: FenceProcess for servers on the master's host, FenceLease for
	// others.
	FenceAuto Fence = iota
	// FenceProcess is: when its serving lease has lapsed or its process is seen gone.
	FenceProcess
	// FenceLease is: only when its serving lease has lapsed.
	FenceLease
)

// Config sets a State up. Zero fields take the default in brackets.
type Config struct {
	ServingLease time.Duration // [dfs.ServingLease] how long a heartbeat's reply lets a server answer reads
	ClockMargin  time.Duration // [ServingLease/20] added to leases here, for clocks that run at different rates
	// FormerLease is the longest serving lease that a leader before this one may have given.
	// [dfs.LongestServingLease, or ServingLease if that is longer]
	FormerLease time.Duration
	// LeaderOverlap is how long a deposed leader may go on answering heartbeats after this one
	// started: Raft's leader lease timeout, rounded up. [1 s]
	LeaderOverlap time.Duration
	SilentAfter   time.Duration // [3 × ServingLease] without a word, after which a server is no longer Live
	DeadAfter     time.Duration // [60 s] without a word, after which a server is Dead
	Fence         Fence

	// Safe mode ends when SafeModeShare of the servers that ever registered have registered with
	// this leader, or SafeModeTimeout after its start, whichever is first. [2/3, 30 s]
	SafeModeShare   float64
	SafeModeTimeout time.Duration

	// MaxReports is how many full chunk reports may be under way at once. [16]
	MaxReports int
	// ReportTimeout is when a report that was asked for and has not ended no longer counts. [2 min]
	ReportTimeout time.Duration
}

// withDefaults fills in the zero fields.
func (c Config) withDefaults() Config {
	c.ServingLease = cmp.Or(c.ServingLease, dfs.ServingLease)
	c.ClockMargin = cmp.Or(c.ClockMargin, c.ServingLease/20)
	c.FormerLease = cmp.Or(c.FormerLease, max(c.ServingLease, dfs.LongestServingLease))
	c.LeaderOverlap = cmp.Or(c.LeaderOverlap, time.Second)
	c.SilentAfter = cmp.Or(c.SilentAfter, 3*c.ServingLease)
	c.DeadAfter = cmp.Or(c.DeadAfter, time.Minute)
	c.SafeModeShare = cmp.Or(c.SafeModeShare, 2.0/3)
	c.SafeModeTimeout = cmp.Or(c.SafeModeTimeout, 30*time.Second)
	c.MaxReports = cmp.Or(c.MaxReports, 16)
	c.ReportTimeout = cmp.Or(c.ReportTimeout, 2*time.Minute)
	return c
}

// Disk is one disk of a chunkserver. Sizes are bytes.
type Disk struct {
	Dir      string
	Capacity int64
	Free     int64 // beyond the reserve
	Used     int64 // by replicas
	Failed   bool
	Takes    time.Duration // for a small write that is made durable; 0: not known
}

// Hello is what a chunkserver says when it registers.
type Hello struct {
	Server      dfs.ServerID
	Incarnation uint64 // drawn at process start
	Addr        string
	Local       bool // it runs on the master's host, and is dialled there
	Rack        string
	Software    string
}

// Beat is what every heartbeat says, the registering one included.
type Beat struct {
	Disks           []Disk
	Chunks          int64     // replicas held
	CertificateEnds time.Time // zero: it has none, or does not say
}

// StreamID names one heartbeat stream within a State. Zero is none.
type StreamID uint64

// State is what the leading master knows about the chunkservers.
type State struct {
	cfg        Config
	startedAt  time.Time
	servers    map[dfs.ServerID]*server
	streams    map[StreamID]*server
	lastStream StreamID
	changes    uint64 // grows when Members would differ
	known      int    // servers with counted
	returned   int    // servers with counted and registered
	switched   int    // servers with counted and switched
	safeOver   bool   // safe mode does not come back

	// asked are the full reports under way, and since when; at most MaxReports.
	asked map[dfs.ServerID]time.Time

	// typicalLatency is how long disks take, as of the last Tick.
	typicalLatency time.Duration
}

// server is one chunkserver. stream is 0 while it has no heartbeat stream.
type server struct {
	id          dfs.ServerID
	addr        string
	local       bool
	rack        string
	software    string
	incarnation uint64
	registered  bool // with this leader
	counted     bool // Known was told of it: it counts for safe mode
	moved       bool // it has registered at another address than Known was told
	switched    bool // Switched
	draining    bool // SetDraining
	stream      StreamID
	goneAt      time.Time // of the last ProcessGone; zero: a process has registered since
	dead        bool      // as of the last Tick
	heardAt     time.Time
	beat        Beat

	// leaseUntil is when the last serving lease given out by this leader ends, margin included.
	leaseUntil time.Time
	reportDue  bool // a full chunk report is wanted
	reportLate bool // the one under way may predate what WantReport was called for
	reported   bool // one of this incarnation has come in whole
}

// New returns the state of a leader that started at now and knows no servers.
func New(cfg Config, now time.Time) *State {
	return &State{
		cfg:       cfg.withDefaults(),
		startedAt: now,
		servers:   make(map[dfs.ServerID]*server),
		streams:   make(map[StreamID]*server),
		asked:     make(map[dfs.ServerID]time.Time),
	}
}

// Configure replaces the configuration. A server that is dead stays so until it is heard, and safe
// mode over.
func (s *State) Configure(cfg Config) { s.cfg = cfg.withDefaults() }

// Known tells of a chunkserver that registered with some earlier leader, from the metadata. One
// that is already there is left alone.
func (s *State) Known(id dfs.ServerID, addr, rack string) {
	if s.servers[id] != nil {
		return
	}
	s.servers[id] = &server{id: id, addr: addr, rack: rack, counted: true, heardAt: s.startedAt}
	s.known++
	s.changes++
}

// SetDraining notes that a server is being emptied, or not any more: it gets no replicas then. One
// that is not known is ignored.
func (s *State) SetDraining(id dfs.ServerID, draining bool) {
	if sv := s.servers[id]; sv != nil && sv.draining != draining {
		sv.draining = draining
		s.changes++
	}
}

// Forget drops a server that is dead, as if it had never registered.
func (s *State) Forget(id dfs.ServerID) {
	sv := s.servers[id]
	if sv == nil {
		return
	}
	if sv.counted {
		s.known--
		if sv.registered {
			s.returned--
		}
		if sv.switched {
			s.switched--
		}
	}
	delete(s.streams, sv.stream)
	delete(s.asked, id)
	delete(s.servers, id)
	s.changes++
}

// Register begins a heartbeat stream, replacing the server's earlier one. ErrServerConflict:
// another process has this id, has a stream, and was heard within the serving lease; ErrInvalid:
// the id or the address is missing.
//
// A server that registers owes a full chunk report (AskReport).
func (s *State) Register(h Hello, b Beat, now time.Time) (StreamID, error) {
	if h.Server == 0 || h.Addr == "" {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "register chunkserver %s at %q: id and address are needed", h.Server, h.Addr)
	}
	sv := s.servers[h.Server]
	if sv == nil {
		sv = &server{id: h.Server}
		s.servers[h.Server] = sv
		s.changes++
	}
	if sv.stream != 0 && sv.incarnation != h.Incarnation && now.Before(sv.heardAt.Add(s.cfg.ServingLease)) {
		return 0, dfserr.Errorf(dfserr.ErrServerConflict, "register chunkserver %s at %s: it is running at %s (was its data directory copied?)",
			h.Server, h.Addr, sv.addr)
	}
	delete(s.streams, sv.stream)
	if sv.addr != h.Addr || sv.rack != h.Rack || sv.stream == 0 || sv.dead {
		s.changes++
	}
	if sv.counted && !sv.registered {
		s.returned++
	}
	sv.moved = sv.moved || sv.counted && sv.addr != h.Addr
	s.lastStream++
	sv.reported = sv.reported && sv.incarnation == h.Incarnation
	sv.addr, sv.local, sv.rack, sv.software, sv.incarnation = h.Addr, h.Local, h.Rack, h.Software, h.Incarnation
	sv.registered, sv.goneAt, sv.dead = true, time.Time{}, false
	sv.stream = s.lastStream
	sv.heardAt, sv.beat = now, b
	sv.reportDue = true
	delete(s.asked, h.Server)
	s.streams[sv.stream] = sv
	return sv.stream, nil
}

// Heartbeat notes a later message of a stream. ErrUnavailable: the stream is no longer the
// server's; it must be closed without an answer.
func (s *State) Heartbeat(stream StreamID, b Beat, now time.Time) error {
	sv := s.streams[stream]
	if sv == nil {
		return dfserr.Errorf(dfserr.ErrUnavailable, "heartbeat on a replaced stream")
	}
	sv.heardAt, sv.beat = now, b
	if sv.dead {
		sv.dead = false
		s.changes++
	}
	return nil
}

// Grant returns the serving lease to put into the reply that is about to be sent to the last
// heartbeat of the stream: call it before sending, and only for a server that may serve reads.
// Zero, to be sent as zero: the stream is no longer the server's. A second reply to the same
// heartbeat makes the lease no longer.
func (s *State) Grant(stream StreamID) time.Duration {
	sv := s.streams[stream]
	if sv == nil {
		return 0
	}
	sv.leaseUntil = latest(sv.leaseUntil, sv.heardAt.Add(s.cfg.ServingLease+s.cfg.ClockMargin))
	return s.cfg.ServingLease
}

// Switched notes that the server of a stream has given up the serving lease of earlier leaders, and
// reports whether that is news. It does not count for a server that has moved, because its old
// process may still serve at the old address.
func (s *State) Switched(stream StreamID) bool {
	sv := s.streams[stream]
	if sv == nil || sv.switched || sv.moved {
		return false
	}
	sv.switched = true
	if sv.counted {
		s.switched++
	}
	return true
}

// FormerFenceAt returns the instant from which no server serves under a lease from an earlier
// leader. It is in the past once every known server has switched.
func (s *State) FormerFenceAt() time.Time {
	if s.switched == s.known {
		return s.startedAt
	}
	return s.formerLeasesEnd()
}

func (s *State) formerLeasesEnd() time.Time {
	return s.startedAt.Add(s.cfg.LeaderOverlap + s.cfg.FormerLease + s.cfg.FormerLease/20)
}

// StreamBroken notes the end of a stream. The end of one that was replaced changes nothing.
func (s *State) StreamBroken(stream StreamID) {
	sv := s.streams[stream]
	if sv == nil {
		return
	}
	delete(s.streams, stream)
	sv.stream = 0
	delete(s.asked, sv.id)
	s.changes++
}

// ProcessGone notes that a dial to the server's address, begun at dialedAt, was refused. It is
// ignored when the server has a stream, or another incarnation than the caller saw; the caller
// takes incarnation and address from one Lookup that found no stream, before it dials.
func (s *State) ProcessGone(id dfs.ServerID, incarnation uint64, dialedAt time.Time) {
	if sv := s.servers[id]; sv != nil && sv.stream == 0 && sv.incarnation == incarnation {
		sv.goneAt = dialedAt
	}
}

// ReadFenceAt returns the instant from which reads by the server's replicas are surely over, as
// things are now; an instant not after now means: they are over already. For a server that goes on
// getting heartbeats answered with a lease (Grant) the instant moves on. A server that was never
// heard of may have a lease from the leader before this one.
func (s *State) ReadFenceAt(id dfs.ServerID, now time.Time) time.Time {
	inherited := s.formerLeasesEnd()
	sv := s.servers[id]
	switch {
	case sv == nil:
		return inherited
	case s.trustsRefusal(sv) && !sv.goneAt.IsZero() && !sv.goneAt.Before(s.startedAt.Add(s.cfg.LeaderOverlap)):
		// Before that a new process could have got a lease from the leader before this one.
		return now
	case sv.switched:
		return sv.leaseUntil
	default:
		return latest(sv.leaseUntil, inherited)
	}
}

// trustsRefusal reports whether a server has no process when its address refuses connections.
func (s *State) trustsRefusal(sv *server) bool {
	return s.cfg.Fence == FenceProcess || s.cfg.Fence == FenceAuto && sv.local
}

// Tick finds out how long disks usually take, and which servers have become dead since the last
// call, in order of id. Their streams, if any, are to be closed by the caller: StreamBroken has
// been done for them.
func (s *State) Tick(now time.Time) []dfs.ServerID {
	var dead []dfs.ServerID
	for id, sv := range s.servers {
		if sv.dead || now.Before(sv.heardAt.Add(s.cfg.DeadAfter)) {
			continue
		}
		sv.dead = true
		delete(s.streams, sv.stream)
		sv.stream = 0
		s.changes++
		dead = append(dead, id)
	}
	slices.Sort(dead)
	s.typicalLatency = s.measureTypicalLatency()
	return dead
}

// measureTypicalLatency returns how long the disks of servers with a stream usually take.
func (s *State) measureTypicalLatency() time.Duration {
	var all []time.Duration
	slow := false
	for _, sv := range s.streams {
		for _, d := range sv.beat.Disks {
			if !d.Failed {
				all = append(all, d.Takes)
				slow = slow || d.Takes >= dfs.SlowDiskLeast
			}
		}
	}
	if !slow {
		return 0 // nobody asks
	}
	return dfs.UsualTime(all)
}

// AskReport reports whether the next reply on the stream should ask for a full chunk report, and if
// so counts it as under way. At most MaxReports are under way at once, so that a restarted master
// is not flooded.
func (s *State) AskReport(stream StreamID, now time.Time) bool {
	sv := s.streams[stream]
	if sv == nil || !sv.reportDue {
		return false
	}
	if at, ok := s.asked[sv.id]; ok && now.Before(at.Add(s.cfg.ReportTimeout)) {
		return false
	}
	if len(s.asked) >= s.cfg.MaxReports {
		for id, at := range s.asked {
			if !now.Before(at.Add(s.cfg.ReportTimeout)) {
				delete(s.asked, id)
			}
		}
		if len(s.asked) >= s.cfg.MaxReports {
			return false
		}
	}
	s.asked[sv.id], sv.reportLate = now, false
	return true
}

// WantReport makes the server owe a full chunk report again. One that is under way does not count.
func (s *State) WantReport(id dfs.ServerID) {
	if sv := s.servers[id]; sv != nil {
		_, sv.reportLate = s.asked[id]
		sv.reportDue = true
	}
}

// InvalidateReport makes the server one that has not reported, and owes a report.
func (s *State) InvalidateReport(id dfs.ServerID) {
	if sv := s.servers[id]; sv != nil {
		sv.reportDue, sv.reported = true, false
	}
}

// ReportFailed notes that a report which was asked for did not come in whole: it is owed again at
// once.
func (s *State) ReportFailed(id dfs.ServerID) {
	if sv := s.servers[id]; sv != nil {
		sv.reportDue = true
		delete(s.asked, id)
	}
}

// Reported notes that a full report by the given incarnation has come in whole.
func (s *State) Reported(id dfs.ServerID, incarnation uint64) {
	if sv := s.servers[id]; sv != nil && sv.incarnation == incarnation {
		sv.reportDue, sv.reported, sv.reportLate = sv.reportLate, true, false
		delete(s.asked, id)
	}
}

// latest returns the later instant.
func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}
