package cluster

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"dfs/internal/dfs"
)

// Liveness is what is known about a server's process; the package comment says how it changes.
type Liveness uint8

const (
	// Unknown servers have no heartbeat stream, or a silent one, and are not yet dead. A server
	// that never registered is Unknown too.
	Unknown Liveness = iota
	// Live servers have a heartbeat stream and were heard within SilentAfter.
	Live
	// Gone servers have no listening process.
	Gone
	// Dead servers have not been heard for DeadAfter, and are not listing their disks.
	Dead
)

// String returns the word used in reports.
func (l Liveness) String() string {
	switch l {
	case Live:
		return "live"
	case Gone:
		return "gone"
	case Dead:
		return "dead"
	}
	return "unknown"
}

// Server is a snapshot of one server's state.
type Server struct {
	ID          dfs.ServerID
	Addr        string
	Machine     string // derived from Addr
	Rack        string
	Class       string // empty for the default class
	Software    string
	Refusal     string // see State.Refused
	Incarnation uint64 // 0 if it has not registered with this leader
	State       Liveness
	HasStream   bool            // a heartbeat stream is open
	Reported    bool            // its current process has completed a chunk report
	Draining    bool            // it is being drained
	HeardAt     time.Time       // time of the last heartbeat, or the leader's start if there was none
	Disks       []Disk          // read-only
	Directories []dfs.Directory // read-only
	Chunks      int64

	Budgets         int       // as in Beat
	WriteRate       float64   // as in Beat
	CertificateEnds time.Time // as in Beat

	// Sums over the disks that have not failed, in bytes.
	Capacity, Free, Used int64
	// FailedDisks is the number of failed disks.
	FailedDisks int
	SlowDisks   []SlowDisk
	// SlowLink is the evidence against a link with a verdict, and otherwise empty.
	SlowLink string
	// Avoided means that the server should get no new replicas, because its link or all its working
	// disks are slow. A server that also has other disks avoids the slow ones by itself.
	Avoided bool

	link   Speed
	deadAt time.Time
}

// Ready reports whether the server has reported its disks, which it opens only after its first
// registration.
func (s Server) Ready() bool { return len(s.Disks) > 0 }

// AllDisksFailed reports whether the server has disks and all of them have failed.
func (s Server) AllDisksFailed() bool { return s.FailedDisks > 0 && s.FailedDisks == len(s.Disks) }

// MaxDiskFree returns the largest free space on any one working disk, in bytes.
func (s Server) MaxDiskFree() (most int64) {
	for _, d := range s.Disks {
		if !d.Failed {
			most = max(most, d.Free)
		}
	}
	return most
}

// Full reports whether no working disk has free space for another chunk of the given size.
func (s Server) Full(chunkSize int64) bool {
	for _, d := range s.Disks {
		if !d.Failed && d.Free >= chunkSize {
			return false
		}
	}
	return true
}

// Fill returns the used fraction of the server's space for data, from 0 to 1.
func (s Server) Fill() float64 { return float64(s.Used) / float64(max(1, s.Used+s.Free)) }

// view returns a snapshot of a server.
func (s *State) view(sv *server, now time.Time) Server {
	v := Server{
		ID: sv.id, Addr: sv.addr, Machine: sv.machine, Rack: sv.rack, Class: sv.class, Software: sv.software, Incarnation: sv.incarnation,
		State: s.liveness(sv, now), HasStream: sv.stream != 0, Reported: sv.reported, Draining: sv.draining,
		HeardAt: sv.heardAt, Disks: sv.beat.Disks, Directories: sv.beat.Directories, Chunks: sv.beat.Chunks, Refusal: sv.refusal,
		Budgets: sv.beat.Budgets, WriteRate: sv.beat.WriteRate, CertificateEnds: sv.beat.CertificateEnds, deadAt: s.deadAt(sv),
		SlowLink: sv.verdicts[part{link: true}].evidence, Avoided: sv.avoided, link: sv.beat.Link,
	}
	for _, d := range sv.beat.Disks {
		if d.Failed {
			v.FailedDisks++
			continue
		}
		v.Capacity += d.Capacity
		v.Free += d.Free
		v.Used += d.Used
		if slow, ok := sv.verdicts[part{dir: d.Dir}]; ok {
			v.SlowDisks = append(v.SlowDisks, SlowDisk{d, slow.evidence})
		}
	}
	return v
}

// liveness returns the state of a server at now, without waiting for a Tick.
func (s *State) liveness(sv *server, now time.Time) Liveness {
	switch {
	case sv.dead || !now.Before(s.deadAt(sv)):
		return Dead
	case sv.stream != 0 && now.Before(sv.heardAt.Add(s.cfg.SilentAfter)):
		return Live
	case !sv.goneAt.IsZero():
		return Gone
	}
	return Unknown
}

// Liveness returns the state of a server.
func (s *State) Liveness(id dfs.ServerID, now time.Time) Liveness {
	if sv := s.servers[id]; sv != nil {
		return s.liveness(sv, now)
	}
	return Unknown
}

// Lookup returns what is known about a server.
func (s *State) Lookup(id dfs.ServerID, now time.Time) (Server, bool) {
	sv := s.servers[id]
	if sv == nil {
		return Server{}, false
	}
	return s.view(sv, now), true
}

// Snapshot returns all servers in order of id.
func (s *State) Snapshot(now time.Time) []Server {
	all := make([]Server, 0, len(s.servers))
	for _, sv := range s.servers {
		all = append(all, s.view(sv, now))
	}
	slices.SortFunc(all, func(a, b Server) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// TakeTouched appends to ids the servers that were added, changed or forgotten since the last call,
// in no particular order. For any other server, Lookup returns the same as before until the time
// that LivenessEndsAt gave. A caller can thus keep sums and indexes without reading all servers.
func (s *State) TakeTouched(ids []dfs.ServerID) []dfs.ServerID {
	for _, id := range s.touched {
		if sv := s.servers[id]; sv != nil {
			sv.touched = false
		}
	}
	ids = append(ids, s.touched...)
	s.touched = s.touched[:0]
	return ids
}

// touch records that the result of Lookup may have changed for a server.
func (s *State) touch(sv *server) {
	if !sv.touched {
		sv.touched = true
		s.touched = append(s.touched, sv.id)
	}
}

func (s *State) touchAll() {
	for _, sv := range s.servers {
		s.touch(sv)
	}
}

// LivenessEndsAt returns when a server's state will change if nothing is heard from it. It returns
// false if the server is dead.
func (s *State) LivenessEndsAt(v *Server) (time.Time, bool) {
	if v.State == Live {
		return v.HeardAt.Add(min(s.cfg.SilentAfter, s.cfg.DeadAfter)), true
	}
	return v.deadAt, v.State != Dead
}

// SafeMode is the state of safe mode.
type SafeMode struct {
	On         bool
	Registered int       // known servers that have registered with this leader
	Needed     int       // registrations needed to end safe mode before Until
	Known      int       // servers that ever registered
	Until      time.Time // the latest time at which safe mode ends
}

// String describes the progress towards leaving safe mode.
func (m SafeMode) String() string {
	if !m.On {
		return "off"
	}
	return fmt.Sprintf("on: %d of %d known chunkservers have registered, %d are needed", m.Registered, m.Known, m.Needed)
}

// SafeMode returns whether the leader must refuse mutations because too few chunkservers have
// registered since it started (see Config). Once safe mode has ended it never restarts.
func (s *State) SafeMode(now time.Time) SafeMode {
	m := SafeMode{
		Registered: s.returned,
		Known:      s.known,
		Needed:     int(math.Ceil(s.cfg.SafeModeShare*float64(s.known) - 1e-9)),
		Until:      s.startedAt.Add(s.cfg.SafeModeTimeout),
	}
	s.safeOver = s.safeOver || m.Registered >= m.Needed || !now.Before(m.Until)
	m.On = !s.safeOver
	return m
}

// Totals holds sums over the live servers. Sizes are bytes.
type Totals struct {
	Capacity, Free, Used int64
	Chunks               int64 // replicas
	Live, Servers        int
	Racks                int // racks that have a live server
}
