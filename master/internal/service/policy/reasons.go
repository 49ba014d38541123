package policy

import (
	"dfs/master/internal/replica/coder"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

// reason says why a chunk is not as its policy wants it. The status lists them in this order.
type reason uint8

const (
	done reason = iota
	open
	notIdle

	closing
	moving
	encoding
	decoding
	repairing
	serversAway
	failing
	paused

	small
	noSaving
	sparse
	layered
	fewerReplicas

	survivesFewer
	spansFewerRacks
	lostWithRack
	lostWithMachine
	codeTooWide
	noSpace
	tooFullToDecode
	restored
	classEmpty
	classSmall
	classInOneRack
	classFull

	reasonCount
)

// kind returns the group to which a reason other than done belongs.
func (r reason) kind() dfsv1.PolicyReason_Kind {
	switch {
	case r >= survivesFewer:
		return dfsv1.PolicyReason_BLOCKED
	case r >= small:
		return dfsv1.PolicyReason_SKIPPED
	case r >= closing:
		return dfsv1.PolicyReason_QUEUED
	}
	return dfsv1.PolicyReason_NOT_IDLE
}

// mayPass reports whether a reason can end without a change of the file and without the passing of
// its idle time.
func (r reason) mayPass() bool {
	return r == layered || r.kind() == dfsv1.PolicyReason_QUEUED || r.kind() == dfsv1.PolicyReason_BLOCKED
}

// wordings has what the status says of each reason. Programs rely on the names.
var wordings = [reasonCount]struct{ name, text, advice string }{
	open:    {"open", "the file is open for writing", ""},
	notIdle: {"not-idle", "the file is not idle yet", ""},

	closing:     {"closing", "the file's length is being recorded", ""},
	moving:      {"moving", "queued to move into its class", ""},
	encoding:    {"coding", "queued to be coded", ""},
	decoding:    {"decoding", "queued to be replicated again", ""},
	repairing:   {"repairing", coder.Unsettled.Error(), "'dfs admin health' shows what repair is waiting for."},
	serversAway: {"servers-away", coder.ServersAway.Error(), "Start the chunkservers that 'dfs admin servers' does not list as live."},
	failing:     {"failing", "the last attempt has failed", "The leader tries again. Its log has the error."},
	paused:      {"paused", "the leader changes nothing at the moment", "'dfs admin health' shows whether it is in safe mode or short of space."},

	small:    {"small", "the file is smaller than 1 MiB, and stays replicated", ""},
	noSaving: {"no-saving", coder.NoSaving.Error(), ""},
	sparse:   {"sparse", coder.Sparse.Error(), ""},
	layered:  {"snapshot", coder.Layered.Error(), "It is coded once the snapshots from before its last write are deleted."},
	fewerReplicas: {
		"fewer-replicas", "the file has fewer replicas than the policy gives new files", "A file keeps its replication. Raise it with 'dfs setrep'.",
	},

	survivesFewer: {
		"less-redundancy", coder.SurvivesFewer.Error(),
		"Choose a code with more parity fragments, lower the replication, or accept that with --less-redundancy.",
	},
	spansFewerRacks: {
		"code-racks", coder.SpansFewerRacks.Error(),
		"Choose a narrower code, add racks to the class, or accept that with --less-redundancy.",
	},
	lostWithRack: {
		"code-racks", coder.LostWithRack.Error(),
		"No rack may get more fragments than the code has parity fragments. Choose another code, or add chunkservers in other racks to the class.",
	},
	lostWithMachine: {
		"code-machines", coder.LostWithMachine.Error(),
		"No machine may get more fragments than the code has parity fragments. Choose another code, or add chunkservers on other machines to the class.",
	},
	codeTooWide:     {"code-too-wide", coder.FewServers.Error(), "Choose a narrower code, or add chunkservers to the class."},
	noSpace:         {"no-space", coder.NoSpace.Error(), "Remove files, or add a disk to the class."},
	tooFullToDecode: {"decode-space", "the class is 85 % full, and the chunk would first have to be replicated again", "Remove files, or add a disk to the class."},
	restored:        {"restored", "the policy comes from a backup, and would replicate coded data again", "Set the policy that you want now with 'dfs policy set'."},
	classEmpty:      {"class-empty", "the class has no chunkserver", "Start a chunkserver with that class, or change the policy."},
	classSmall:      {"class-small", "the class has too few chunkservers for all replicas or fragments", "Add chunkservers to the class."},
	classInOneRack:  {"class-racks", "moving the data would spread it over too few racks or machines", "Add a chunkserver in another rack, or on another machine, to the class."},
	classFull:       {"class-full", "the class is full", "Remove files, or add a disk to the class."},
}

var obstacleReasons = map[coder.Obstacle]reason{
	coder.Small: small, coder.NoSaving: noSaving, coder.Sparse: sparse, coder.Layered: layered, coder.Unsettled: repairing,
	coder.SurvivesFewer: survivesFewer, coder.SpansFewerRacks: spansFewerRacks, coder.FewServers: codeTooWide,
	coder.ServersAway: serversAway, coder.NoSpace: noSpace,
	coder.LostWithRack: lostWithRack, coder.LostWithMachine: lostWithMachine,
}

var standingReasons = map[repairplan.Standing]reason{
	repairplan.Movable: moving, repairplan.NoServers: classEmpty, repairplan.TooFewServers: classSmall, repairplan.TooFewRacks: classInOneRack, repairplan.ClassFull: classFull,
	repairplan.ServersAway: serversAway,
}
