package fsm

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// The apply levels (docs/design/metadata.md). The level is part of the state and is raised by
// a command, so that a command has the same effect whenever it is applied, by any version of this
// software. rulesOf is the only place that defines what each level changes. A level up to 29
// that only added commands or fields has no constant, because no older log contains them.
const (
	// level1 bounds the depth of new names, resumes the deletion of orphans where it stopped,
	// caches replies without their error texts, and rejects unknown fields at any depth of a
	// command.
	level1 = 1
	// level3 adds intents: write-back changes are numbered, and files created with write-back await
	// their initial data. It also adds write-back mkdir. Level 2 added SettingsCommand, which no
	// older log contains, so rulesOf needs no rule for it.
	level3 = 3
	// level4 makes a write-back rmdir need the delegations on both the directory and its parent.
	level4 = 4
	// level6 adds the protections for links, removals, privileged programs and members. Level 5
	// added NotedCommand, which no older log contains.
	level6 = 6
	// levelPrograms added unnamed files, batches, guarded locks, ACLs and flags. Only ACLs use a
	// command that older logs may contain.
	levelPrograms = 9
	// levelReads added the condition AS_READ, refuses content for special files, and lets fallocate
	// grow an append-only file.
	levelReads = 11
	// levelServerIndex added the index from servers to chunks.
	levelServerIndex = 12
	// levelQuotas added directory sums and quotas.
	levelQuotas = 13
	// levelSnapshots added snapshots.
	levelSnapshots = 14
	// levelTerms refuses a command that was proposed in an earlier term than that of its entry.
	levelTerms = 15
	// levelTimes dates the writes that no client has recorded, and protects the times that programs
	// set.
	levelTimes = 15
	// levelGiveUp added GiveUpCommand.
	levelGiveUp = 15
	// levelPinFactors gives each pin of a chunk the replication factor of its snapshots.
	levelPinFactors = schema.LevelPinFactors
	// levelBorn added BornCommand.
	levelBorn = 15
	// levelTrashNames lets the directories of a trash exceed a limit on names.
	levelTrashNames = 16
	// levelArrivals checks the links and the write-back renames that bring a file under a quota.
	levelArrivals = 16
	// levelKeeping lets a renamed snapshot leave its schedule, and a member keep its keys when it
	// logs in again.
	levelKeeping = 16
	// levelExpiry added ExpiryCommand and Command.expires, and dates the moves of directories.
	levelExpiry = 17
	// levelPolicies added storage policies, classes and erasure coding.
	levelPolicies = 20
	// levelLosses records enough to report every loss of data.
	levelLosses = 21
	// levelMirrors added mirrors and their logins.
	levelMirrors = 22
	// levelAdoptionKeepsLag made the lag of a copy go on when it is adopted.
	levelAdoptionKeepsLag = 23
	// levelPowerFailures marks the files that may have unsynced writes, and accepts their loss.
	levelPowerFailures = 24
	// levelWitnesses makes ContentCommand finalize the tail. It also keeps out masters that would
	// lead without the intents that the voters have witnessed.
	levelWitnesses = 26
	// levelAccessTimes stores the times of reads apart from the inodes.
	levelAccessTimes = 27
	// LevelKeptForUnheard added KeepOrphansCommand, which no older log contains.
	LevelKeptForUnheard = 30
	// LevelAbsentDisks added ServerEventCommand.absent_disks, which no older log contains.
	LevelAbsentDisks = 30
	// LevelMachines added ServerCommand.machine, which no older log contains.
	LevelMachines = 30
	// levelKeptSettings keeps the settings of a deleted directory with its snapshots.
	levelKeptSettings = 31
	// levelHugeSums marks the directories whose sums may have overflowed.
	levelHugeSums = 31
	// levelTouches tells a write from a change of times or links: it added Inode.ActiveAt, and
	// keeps the records of S3 objects in step with their files.
	levelTouches = 31
	// Level is the highest apply level that this version supports.
	Level = 31
)

// maxDepth is how many levels below the root a new name may be, as in HDFS.
const maxDepth = 1000

// rules are the behaviours that depend on the apply level.
type rules struct {
	strict          bool // an unknown field at any depth of a command stops the replica
	keepTexts       bool // cached replies include their error texts
	resumeReclaim   bool // the deletion of an orphan resumes where it stopped
	maxDepth        int  // depth limit for new names; 0: none
	clock           bool // the state records the time of commands
	awaits          bool // files created with write-back await their initial data
	writeBackDirs   bool // write-back can also create and remove directories
	rmdirNeedsBoth  bool // a write-back rmdir needs delegations on the directory and its parent
	noFollow        bool // a create may ask not to follow a symbolic link of that name
	expelEndsTokens bool // expelling a member revokes its tokens
	acls            bool // ACLs may be set
	asRead          bool // a batch may have the condition AS_READ
	regular         bool // a create that stores content fails on a fifo, a socket or a device
	guards          namespace.Guards

	marksRevoked bool // a revoked token stays invalid if the clock is set back

	manyGroups bool // a token's users may take more than MaxClientText bytes

	growsAppendOnly bool // a truncation that only grows a file is allowed when the file is append-only

	serverIndex bool // changes of chunk records update the server index
	sums        bool // commands update the directories' sums, and quotas limit them
	snapshots   bool // there may be snapshots
	times       bool // commands maintain Inode.DatedAt and Inode.TimeSet
	seenTimes   bool // a file may be dated for a client that sees its time
	touches     bool // commands maintain Inode.ActiveAt, and the times in the records of S3 objects
	giveUp      bool // chunks of snapshots may be given up
	born        bool // a command may mark many chunks born
	pinFactors  bool // a change of a file's replication factor leaves that of its snapshots alone

	terms bool // a command that is stamped with another term than that of its entry is refused

	trashNames bool // new directories in a trash may exceed a limit on names
	arrivals   bool // links and write-back renames into a directory with a limit on space are checked
	keeping    bool // a renamed snapshot leaves its schedule, and a token may keep its member's keys

	expiry bool // directories may have expiry rules, and commands maintain Inode.MovedAt

	keepsSettings bool // the old values of a deleted directory get its settings
	marksHuge     bool // commands maintain DirSums.Huge

	mirrors          bool // directories may be the sides of mirrors
	adoptionKeepsLag bool // only a round lowers the lag of a copy

	codeOwnerless bool // a chunk that only snapshots have may be erasure-coded
	bornByCount   bool // a writer's count of a chunk marks it born
	requiredSeqs  bool // such a count may name a mutation that the logs must have
	marks         bool // instead, the logs must have every recorded write, and unsynced ones are marked
	supersedes    bool // the stripe of a decoded chunk is not kept as garbage

	finalContent bool // a file that gets its content from an intent has no open tail
	accessTimes  bool // a read does not rewrite the inode

	policies bool // directories may have storage policies, and chunks may be erasure-coded
	// anyPolicy is false only if the state has no policy. It does not follow from the level, and
	// only saves lookups that would find nothing.
	anyPolicy bool
}

func rulesOf(level uint32) rules {
	if level < level1 {
		return rules{keepTexts: true}
	}
	r := rules{
		strict: true, resumeReclaim: true, maxDepth: maxDepth, clock: true, awaits: level >= level3,
		writeBackDirs: level >= level3, rmdirNeedsBoth: level >= level4,
		noFollow: level >= level6, expelEndsTokens: level >= level6, manyGroups: level >= level6, acls: level >= levelPrograms,
		asRead: level >= levelReads, regular: level >= levelReads, growsAppendOnly: level >= levelReads,
		serverIndex: level >= levelServerIndex, sums: level >= levelQuotas, snapshots: level >= levelSnapshots,
		pinFactors: level >= levelPinFactors,
	}
	r.terms = level >= levelTerms
	r.times = level >= levelTimes
	r.seenTimes = level >= levelLosses
	r.touches = level >= levelTouches
	r.giveUp = level >= levelGiveUp
	r.born = level >= levelBorn
	r.marks = level >= levelPowerFailures
	r.requiredSeqs = level >= levelLosses && !r.marks
	r.bornByCount, r.supersedes = level >= levelLosses, level >= levelLosses
	r.trashNames, r.arrivals = level >= levelTrashNames, level >= levelArrivals
	r.keeping = level >= levelKeeping
	r.codeOwnerless = level >= levelLosses
	r.marksRevoked = level >= levelLosses
	r.expiry = level >= levelExpiry
	r.finalContent = level >= levelWitnesses
	r.accessTimes = level >= levelAccessTimes
	r.marksHuge = level >= levelHugeSums
	r.keepsSettings = level >= levelKeptSettings
	r.policies = level >= levelPolicies
	r.mirrors = level >= levelMirrors
	r.adoptionKeepsLag = level >= levelAdoptionKeepsLag
	if level >= level6 {
		r.guards = namespace.AllGuards()
	}
	return r
}

// CheckKnownLevel returns ErrFormat for a level that this version does not support.
func CheckKnownLevel(level uint32) error {
	if level > Level {
		return dfserr.Errorf(dfserr.ErrFormat,
			"the metadata is at apply level %d, but this version of dfs supports levels up to %d: use a newer dfs",
			level, Level)
	}
	return nil
}

// CheckLevel returns ErrFormat if a newer version has raised the state to a level that this version
// does not support.
func (f *FSM) CheckLevel() error {
	v, err := f.View()
	if err != nil {
		return err
	}
	defer v.Close()
	level, err := v.Level()
	if err != nil {
		return err
	}
	return CheckKnownLevel(level)
}

// rulesNow returns the rules for the command in t. It caches them until the level or a policy may
// have changed.
func (f *FSM) rulesNow(t *txn) (rules, error) {
	if f.rules == nil {
		level, err := t.Level()
		if err == nil {
			err = CheckKnownLevel(level)
		}
		if err != nil {
			return rules{}, err
		}
		r := rulesOf(level)
		if r.anyPolicy = r.policies && t.hasPolicies(); t.err != nil {
			return rules{}, t.err
		}
		f.noPolicies.Store(!r.anyPolicy)
		f.rules = &r
	}
	return *f.rules, nil
}

// raiseLevel raises the apply level for the commands that follow. A restore that finds stripes must
// have the same effects (rebuild.restorer.raiseLevel).
func (o op) raiseLevel(r *dfsv1.LevelCommand) (*dfsv1.Result, error) {
	if err := CheckKnownLevel(r.GetLevel()); err != nil {
		return nil, err // this error stops the replica
	}
	c, err := o.t.cluster()
	if err != nil {
		return nil, err
	}
	if c.GetClusterId() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "raise the level to %d: there is no cluster", r.GetLevel())
	}
	if r.GetLevel() > c.GetLevel() {
		o.t.dirty.set(schema.KeyCluster, &dfsv1.ClusterRecord{
			ClusterId: c.GetClusterId(), FormattedAtNs: c.GetFormattedAtNs(), Level: r.GetLevel(), RestoredAt: c.GetRestoredAt(),
		})
	}
	if c.GetLevel() < levelServerIndex && r.GetLevel() >= levelServerIndex {
		err = o.t.beginServerIndex()
	}
	if err == nil && c.GetLevel() < levelQuotas && r.GetLevel() >= levelQuotas {
		err = o.t.beginCount()
	}
	if c.GetLevel() < levelPinFactors && r.GetLevel() >= levelPinFactors {
		o.t.beginReview()
	}
	return &dfsv1.Result{}, err
}

// cluster returns the cluster's record, nil before FormatCommand. It is shared.
func (r *reader) cluster() (*dfsv1.ClusterRecord, error) {
	v, err := r.load(schema.KeyCluster)
	if v == nil {
		return nil, err
	}
	c, ok := v.(*dfsv1.ClusterRecord)
	if !ok {
		return nil, r.fail(dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q", schema.KeyCluster))
	}
	return c, nil
}

// Cluster returns the cluster's id, 0 before FormatCommand.
func (r *reader) Cluster() (dfs.ClusterID, error) {
	c, err := r.cluster()
	return dfs.ClusterID(c.GetClusterId()), err
}

// Level returns the state's apply level.
func (r *reader) Level() (uint32, error) {
	c, err := r.cluster()
	return c.GetLevel(), err
}
