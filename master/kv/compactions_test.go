package kv

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// Parts of Badger's messages, at which tests inject faults.
const (
	atFlush      = "Flushing memtable, "
	atCompaction = "LOG Compact. Added"
	atCompacted  = "Compaction for level"
)

// hooks is a log that calls a function at the first message that contains its key, on the goroutine
// that logs it.
type hooks struct {
	hclog.Logger // discards the other levels

	mu sync.Mutex
	at map[string]func()
}

func (h *hooks) on(part string, fn func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.at == nil {
		h.at = map[string]func(){}
	}
	h.at[part] = fn
}

// reached returns a channel that is closed at a message.
func (h *hooks) reached(part string) <-chan struct{} {
	ch := make(chan struct{})
	h.on(part, func() { close(ch) })
	return ch
}

func (h *hooks) IsTrace() bool { return true }

func (h *hooks) Debug(line string, _ ...any) { h.Trace(line) }

func (h *hooks) Trace(line string, _ ...any) {
	var due []func()
	h.mu.Lock()
	for part, fn := range h.at {
		if strings.Contains(line, part) {
			due = append(due, fn)
			delete(h.at, part)
		}
	}
	h.mu.Unlock()
	for _, fn := range due {
		fn()
	}
}

func (h *hooks) attach(opts Options) Options {
	h.Logger, opts.Logger = hclog.NewNullLogger(), h
	return opts
}

// writeNoise commits about so many KiB that do not compress, under new keys.
func writeNoise(db *DB, kib int) error {
	for ; kib > 0; kib -= 200 {
		index := db.Applied() + 1
		random := rand.NewChaCha8([32]byte{byte(index), byte(index >> 8)})
		txn := db.Begin(index)
		var err error
		for i := 0; i < 100 && err == nil; i++ {
			value := make([]byte, 2048)
			_, _ = random.Read(value) // it never fails
			err = txn.Set(fmt.Appendf(nil, "k/%06d/%02d", index, i), value)
		}
		if err := errors.Join(err, txn.Commit(), db.Flush()); err != nil {
			return err
		}
	}
	return nil
}

// beforeCompaction fills dir with seven tables of so many KiB. The eighth starts a compaction.
func beforeCompaction(t testing.TB, dir string, kib int) (applied dfs.Index) {
	t.Helper()
	for range 7 {
		db := mustOpen(t, dir, small)
		must(t, writeNoise(db, kib))
		applied = db.Applied()
		must(t, db.Close())
	}
	return applied
}

// fillMemtable writes until a flush begins.
func fillMemtable(db *DB) error { return writeNoise(db, int(db.opts.MemtableBytes>>10)+400) }

// TestLostTableStopsTheStore keeps a compaction from creating one of its tables. Badger ignores
// that, and the store used to go on without those keys.
func TestLostTableStopsTheStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	beforeCompaction(t, dir, 1)
	var h hooks
	compacted := h.reached(atCompacted)
	db := mustOpen(t, dir, h.attach(small))
	obstacle := table.NewFilename(11, db.gen.path)
	must(t, os.Mkdir(obstacle, 0o700))
	_ = fillMemtable(db) // the last writes may fail already
	<-compacted
	if _, err := db.Read(); !errors.Is(err, dfserr.ErrCorrupt) || !strings.Contains(err.Error(), "could not write 1 ") {
		t.Errorf("a read after the loss: %v", err)
	}
	if err := db.Close(); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("close: %v", err)
	}
	must(t, os.Remove(obstacle))
	if _, err := Open(dir, small); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("the next start: %v", err)
	}
}

// TestUnreadInputStartsAHashCheck damages a table before a compaction reads it. Badger skips the
// rest of that table and deletes it, so the scrubber would never see the damage.
func TestUnreadInputStartsAHashCheck(t *testing.T) {
	suite.Long(t)
	t.Parallel()
	for _, damage := range []bool{false, true} {
		dir := t.TempDir()
		beforeCompaction(t, dir, 1)
		var h hooks
		compacted := h.reached(atCompacted)
		db := mustOpen(t, dir, h.attach(small))
		if damage {
			f, err := os.OpenFile(table.NewFilename(3, db.gen.path), os.O_WRONLY, 0)
			must(t, err)
			_, err = f.WriteAt(make([]byte, 8192), 100<<10)
			must(t, errors.Join(err, f.Close()))
		}
		if err := fillMemtable(db); !damage { // otherwise the last writes may fail already
			must(t, err)
		}
		<-compacted
		if errors.Is(db.Err(), dfserr.ErrCorrupt) != damage {
			t.Errorf("damaged: %v; before any hash check, the store's error is %v", damage, db.Err())
		}
		if asked := len(db.checks.urgent) > 0; asked != damage || errors.Is(db.VerifyHash(t.Context()), dfserr.ErrCorrupt) != damage {
			t.Errorf("damaged: %v; a check was asked for: %v; the store's error: %v", damage, asked, db.Err())
		}
		_ = db.Close() // it repeats that error
	}
}

// TestCrashAroundACompaction opens what a crash leaves at each stage of a compaction. Only a result
// that the store has not checked is suspect, and a loss in it is found before the store opens.
func TestCrashAroundACompaction(t *testing.T) {
	suite.Long(t)
	t.Parallel()
	dir := t.TempDir()
	beforeCompaction(t, dir, 1)
	var (
		h         hooks
		during    = t.TempDir()
		written   = make(chan struct{})
		compacted = h.reached(atCompacted)
	)
	h.on(atCompaction, func() {
		<-written
		if err := copyOpen(during, dir); err != nil {
			t.Error(err)
		}
	})
	db := mustOpen(t, dir, h.attach(small))
	defer db.Close()
	must(t, fillMemtable(db))
	close(written)
	<-compacted
	status, err := os.ReadFile(files(t, during, statusFile)[0])
	must(t, err)
	unchecked := func() string {
		to := killed(t, dir)
		must(t, os.WriteFile(files(t, to, statusFile)[0], status, 0o600))
		return to
	}
	torn := killed(t, dir)
	must(t, os.WriteFile(files(t, torn, statusFile)[0], status[:10], 0o600))
	for _, c := range []struct {
		name, dir string
		suspect   bool
	}{{"during", during, false}, {"unchecked", unchecked(), true}, {"torn status", torn, true}, {"checked", killed(t, dir), false}} {
		again := mustOpen(t, c.dir, small)
		if again.Verified() != c.suspect || again.Hash() != db.Hash() {
			t.Errorf("%s: verified %v, hash %s, want %v and %s", c.name, again.Verified(), again.Hash(), c.suspect, db.Hash())
		}
		must(t, again.Close())
		again = mustOpen(t, c.dir, small)
		if again.Verified() {
			t.Errorf("%s: the suspicion outlasts its check", c.name)
		}
		must(t, again.Close())
	}

	lost := unchecked()
	loseKey(t, lost, "k/000003/07")
	if _, err := Open(lost, small); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("an unchecked compaction has lost a key: %v", err)
	}
}

// loseKey removes a key from a directory that is not open, below the store.
func loseKey(t *testing.T, dir, key string) {
	t.Helper()
	bdb, err := badger.OpenManaged(small.withDefaults().badger(filepath.Dir(files(t, dir, statusFile)[0])))
	must(t, err)
	hide(t, bdb, key)
	must(t, bdb.Close())
}

// hide deletes a key without a change of the state hash.
func hide(t *testing.T, bdb *badger.DB, key string) {
	t.Helper()
	txn := bdb.NewTransactionAt(newest, true)
	must(t, txn.Delete([]byte(key)))
	must(t, txn.CommitAt(bdb.MaxVersion(), nil))
}

// formats is a Badger logger that records the formats of messages, and their arguments' types.
type formats struct{ sync.Map }

func (l *formats) Errorf(f string, a ...any) { l.Debugf(f, a...) }
func (l *formats) Warningf(f string, a ...any) {
	l.Store("warning "+f, fmt.Sprintf("%T", append(a, nil)[0]))
}
func (l *formats) Infof(string, ...any) {}
func (l *formats) Debugf(f string, a ...any) {
	a = append(a, nil, nil, nil)
	l.Store(f, fmt.Sprintf("%T %T %T", a[0], a[1], a[2]))
}

// TestBadgerMessages pins the messages on which the watcher depends. If it fails after an upgrade
// of Badger, check whether subcompact in its levels.go still drops errors.
func TestBadgerMessages(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "badger")
	var seen formats
	bdb, err := badger.OpenManaged(small.withDefaults().badger(dir).WithLogger(&seen).WithNumCompactors(0).WithNumLevelZeroTables(1))
	must(t, err)
	version := uint64(0)
	addTable := func() {
		for before := len(bdb.Tables()); len(bdb.Tables()) == before; {
			version++
			txn := bdb.NewTransactionAt(newest, true)
			must(t, txn.Set([]byte("k"), make([]byte, 500<<10)))
			must(t, txn.CommitAt(version, nil))
		}
	}
	addTable()
	must(t, bdb.DropPrefix([]byte("k"))) // it compacts level 0
	if _, ok := seen.Load(compactionDone); !ok {
		t.Fatal("no compaction has ended")
	}
	addTable()
	must(t, bdb.DropPrefix([]byte("absent")))
	must(t, bdb.Close())

	bdb, err = badger.OpenManaged(small.withDefaults().badger(dir).WithLogger(&seen).WithNumCompactors(0).WithCompactL0OnClose(true))
	must(t, err)
	must(t, os.Rename(dir, dir+" taken away"))
	_ = bdb.Close() // its compaction fails
	for format, want := range map[string]string{
		flushBegins: "int64 int <nil>", tableBuilt: "int uint64 uint64", compactionDone: "int int <nil>", "warning " + compactionFailed: "int",
	} {
		if got, _ := seen.Load(format); got != want {
			t.Errorf("the message %q has the arguments %v, want %s", format, got, want)
		}
	}
}

func TestStayedInLevelZero(t *testing.T) {
	tables := []tableInfo{{id: 5, keys: 70}, {id: 12, keys: 900}, {id: 13, level: 6, keys: 40}}
	for name, c := range map[string]struct {
		compaction
		want bool
	}{
		"merged within level 0":         {compaction{after: 10, tables: 1, lastKeys: 900}, true},
		"lost beside a new flush":       {compaction{after: 10, tables: 1, lastKeys: 899}, false},
		"lost beside an older twin":     {compaction{after: 10, tables: 1, lastKeys: 70}, false},
		"merged into the last level":    {compaction{after: 10, tables: 1, lastKeys: 40}, false},
		"two tables never stay":         {compaction{after: 10, tables: 2, lastKeys: 900}, false},
		"a deeper level's never do too": {compaction{after: 10, tables: 1, lastKeys: 900, level: 5}, false},
	} {
		if got := c.stayedInLevelZero(tables); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestEmptyLogIsNoDamage opens what a kill leaves between Badger's truncation and its removal of a
// log. The master used to rebuild its whole state then.
func TestEmptyLogIsNoDamage(t *testing.T) {
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	defer db.Close()
	fill(t, db, 1, 10)
	for _, name := range []string{"00000.mem", "000000.vlog"} {
		crashed := killed(t, dir)
		must(t, os.WriteFile(filepath.Join(crashed, db.gen.name, name), nil, 0o600))
		again := mustOpen(t, crashed, small)
		if again.Hash() != db.Hash() {
			t.Errorf("beside an empty %s, the state is at index %d", name, again.Applied())
		}
		must(t, again.Close())
	}
}

// TestSyncTakesNoLockOfBadger syncs while Badger holds the lock that reads and writes need. SyncTo
// used to take that lock, and so blocked them for as long as the disk took.
func TestSyncTakesNoLockOfBadger(t *testing.T) {
	var h hooks
	db := mustOpen(t, t.TempDir(), h.attach(small))
	defer db.Close()
	h.on(atFlush, func() {
		if _, err := db.SyncTo(); err != nil {
			t.Error(err)
		}
	})
	must(t, fillMemtable(db))
	if db.Synced() == 0 {
		t.Error("nothing was synced")
	}
}
