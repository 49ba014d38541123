package kv

import (
	"github.com/dgraph-io/badger/v4"
	badgeroptions "github.com/dgraph-io/badger/v4/options"
	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
)

// Options configures a DB. The zero value is usable.
type Options struct {
	// CacheBytes bounds the block cache with its bookkeeping. 0 means 64 MiB.
	CacheBytes int64
	// MemtableBytes is the size of one memtable. Up to five exist while the disk is slow, and each
	// takes 1.3 times this much memory. It also bounds one transaction, at 15 % of it. 0 means
	// 12 MiB, the least is 8 MiB. All masters of a cluster must use the same value.
	MemtableBytes int64
	// Cluster is written to state streams and compared when one is restored. 0 means that it is not
	// checked.
	Cluster dfs.ClusterID
	// OnFail is called once, from any goroutine, when the DB is poisoned. It must not block, and
	// may be nil.
	OnFail func(error)
	// CheckSpace checks that there is free space for bytes more, while a new generation is being
	// built. An error abandons that generation. nil disables the check.
	CheckSpace func(bytes int64) error
	// Logger receives Badger's messages. nil discards them.
	Logger hclog.Logger

	// Open sets these for the watchers of all generations.
	fail      func(error) // poisons the DB
	stall     func()      // says that Badger is retrying a write, perhaps forever
	checkSoon func()      // asks for a hash check
}

// The shape of Badger's tree, from which compactionBytes derives the reserve.
const (
	numLevels       = 7
	levelMultiplier = 10
	baseLevelBytes  = 128 << 20 // one level fewer means less write amplification
)

const minMemtable = 8 << 20

// txnBytes bounds the changes of one index, as an overlay counts them. It is Badger's own limit, 15
// % of a memtable, less space for the applied record. It is the same on every master, so that all
// of them refuse the same commands.
func (o Options) txnBytes() int { return int(o.MemtableBytes*15/100) - 16<<10 }

func (o Options) withDefaults() Options {
	if o.CacheBytes <= 0 {
		o.CacheBytes = 64 << 20
	}
	if o.MemtableBytes <= 0 {
		o.MemtableBytes = 12 << 20 // Badger builds a table in buffers that add up to a power of two, and keeps those of the last eight
	}
	o.MemtableBytes = max(o.MemtableBytes, minMemtable) // a value of MaxValue must fit into one transaction
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.CheckSpace == nil {
		o.CheckSpace = func(int64) error { return nil }
	}
	if o.OnFail == nil {
		o.OnFail = func(error) {}
	}
	return o
}

// badger returns Badger's options for a generation in dir.
func (o Options) badger(dir string) badger.Options {
	return badger.DefaultOptions(dir).
		WithSyncWrites(false).                                   // the Raft log provides durability; see SyncTo
		WithDetectConflicts(false).                              // one writer
		WithNumVersionsToKeep(1).                                // applies at or below the discard timestamp
		WithChecksumVerificationMode(badgeroptions.OnBlockRead). // see badblocks.go
		WithMemTableSize(o.MemtableBytes).
		WithNumMemtables(3).
		WithBaseTableSize(1 << 20). // a compaction builds a dozen tables at once, each in twice its size of memory
		WithNumCompactors(2).
		WithNumLevelZeroTables(8). // each merge rewrites the whole next level, since the few key prefixes span all tables
		WithNumLevelZeroTablesStall(24).
		WithMaxLevels(numLevels).
		WithLevelSizeMultiplier(levelMultiplier).
		WithBaseLevelSize(baseLevelBytes).
		WithBlockCacheSize(o.CacheBytes * 3 / 4).
		WithIndexCacheSize(0). // without encryption, Badger does not use it; see indexes.go
		WithCompression(badgeroptions.Snappy).
		WithValueThreshold(1 << 20).
		WithValueLogFileSize(2 << 20). // never used: see ValueThreshold
		WithMetricsEnabled(false).
		WithLogger(nil)
}
