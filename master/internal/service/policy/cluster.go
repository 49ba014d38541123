package policy

import (
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/coder"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicas"
	dfsv1 "dfs/proto/dfs/v1"
)

// metadata is what the walker and the workers need of their term.
type metadata interface {
	View() (*fsm.View, error)
	Propose(context.Context, *dfsv1.Command) (*dfsv1.Result, error)
	Now() time.Time
	CheckSpace() error
}

// checker returns an obstacle to coding a chunk with a length, or 0.
type checker func(r *chunks.Record, length int64) coder.Obstacle

// storage is what they need of the chunkservers.
type storage interface {
	// Survey examines the chunkservers for a goal. Its cost grows with their number.
	Survey(coder.Goal) checker
	// Unfit reports whether no placement lets a code survive one machine or rack. It costs as much
	// as Survey.
	Unfit(coding) bool
	// Fill returns how full the servers are that would get replicas of a class, from 0 to 1.
	Fill(class string) float64
	Standing(id dfs.ChunkID, r *chunks.Record, length int64) repairplan.Standing
	// HasClass reports whether any server is of a class.
	HasClass(class string) bool
	// Paused reports whether the leader is in a safe mode.
	Paused() bool
	Repairing() bool
	WantsRelocations() bool
	MaxConversions() int
	MayConvert(repairplan.Conversion) bool
	BeginConversion(repairplan.Conversion) (end func())

	Encode(ctx context.Context, id dfs.ChunkID, length int64, goal coder.Goal) error
	Decode(ctx context.Context, id dfs.ChunkID, class string) error
	// Changed makes repair look at a chunk or a stripe.
	Changed(dfs.ChunkID)
}

// replicaStorage implements storage.
type replicaStorage struct{ rs *replicas.Replicas }

func (s replicaStorage) Survey(goal coder.Goal) checker {
	survey := s.rs.Coder.Survey(goal)
	return survey.Check
}

func (s replicaStorage) Unfit(c coding) bool {
	survey := s.rs.Coder.Survey(coder.Goal{Code: c.code, Class: c.class})
	return survey.Unfit(c.replicas)
}

func (s replicaStorage) Fill(class string) float64 {
	var sum cluster.Server
	for _, server := range s.rs.Fleet.States() {
		if server.State == cluster.Live && server.Class == class && !server.Draining {
			sum.Used, sum.Free = sum.Used+server.Used, sum.Free+server.Free
		}
	}
	if sum.Used+sum.Free == 0 {
		all := s.rs.Fleet.Totals()
		sum.Used, sum.Free = all.Used, all.Free
	}
	return sum.Fill()
}

func (s replicaStorage) Standing(id dfs.ChunkID, r *chunks.Record, length int64) repairplan.Standing {
	return s.rs.Repairer.Standing(id, r, length)
}

func (s replicaStorage) Paused() bool {
	return s.rs.Fleet.SafeMode().On || s.rs.Settings().ManualSafeMode()
}
func (s replicaStorage) HasClass(class string) bool { return s.rs.Fleet.HasClass(class) }
func (s replicaStorage) Repairing() bool            { return s.rs.Repairer.Repairing() }
func (s replicaStorage) WantsRelocations() bool     { return s.rs.Repairer.WantsRelocations() }
func (s replicaStorage) Changed(id dfs.ChunkID)     { s.rs.Repairer.Changed(id) }

func (s replicaStorage) MaxConversions() int { return s.rs.Repairer.MaxConversions() }

func (s replicaStorage) MayConvert(c repairplan.Conversion) bool { return s.rs.Repairer.MayConvert(c) }

func (s replicaStorage) BeginConversion(c repairplan.Conversion) (end func()) {
	return s.rs.Repairer.BeginConversion(c)
}

func (s replicaStorage) Encode(ctx context.Context, id dfs.ChunkID, length int64, goal coder.Goal) error {
	return s.rs.Coder.Encode(ctx, id, length, goal)
}

func (s replicaStorage) Decode(ctx context.Context, id dfs.ChunkID, class string) error {
	return s.rs.Coder.Decode(ctx, id, class)
}
