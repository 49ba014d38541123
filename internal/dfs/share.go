package dfs

// Share selects how much of a disk's time some work may take while clients use that disk
// (docs/design/background-work.md). The values are part of the protocol.
type Share uint32

const (
	// ShareClient is for clients. It has no limit.
	ShareClient Share = iota
	// ShareRepair is for repairs and drains.
	ShareRepair
	// ShareMove is for moves and for coding.
	ShareMove
	// ShareAll is for the repairs of an operator who has raised their limits. It never waits.
	ShareAll
	// ShareUrgent is for the repair of chunks without redundancy.
	ShareUrgent
)

// MaxBudgets is the number of disks up to which a chunkserver's concurrent background work grows.
// It bounds the memory of that work, and the copies that must share one link within their timeout.
const MaxBudgets = 32
