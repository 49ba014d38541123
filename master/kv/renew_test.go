package kv

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// held counts all versions in the current generation, including tombstones.
func held(t testing.TB, db *DB) (n int) {
	t.Helper()
	gen, err := db.acquire()
	must(t, err)
	defer db.release(gen)
	txn := gen.bdb.NewTransactionAt(newest, false)
	defer txn.Discard()
	opts := badgerIteratorOptions()
	opts.AllVersions = true
	it := txn.NewIterator(opts)
	defer it.Close()
	for it.Rewind(); it.Valid(); it.Next() {
		n++
	}
	return n
}

// generations returns the names of the generations in dir.
func generations(t testing.TB, dir string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, genPrefix+"*"))
	must(t, err)
	return names
}

func TestRenewalLeavesNothingButTheState(t *testing.T) {
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	defer func() { must(t, db.Close()) }()
	index := dfs.Index(0)
	for i := range 3000 { // names that come and go, and a few files that change all the time
		index++
		put(t, db, index, fmt.Sprintf("name%d", i), "1", fmt.Sprintf("file%d", i%10), fmt.Sprint("content ", i))
		index++
		put(t, db, index, fmt.Sprintf("name%d", i), "")
		if i == 1000 {
			must(t, db.Flush())
			must(t, db.Pin(index))
			index++ // an index that nothing was committed with can be pinned, too
			put(t, db, index+1, "file0", "between")
			must(t, db.Flush())
			must(t, db.Pin(index))
			index++
		}
	}
	must(t, db.Flush())
	pinned, want := dump(t, db, 2003), dump(t, db, index)
	old := dump(t, db, 4000)["file9"]
	view, err := db.ReadAt(4000)
	must(t, err)
	before := held(t, db)
	must(t, db.Renew(t.Context()))
	if got := dump(t, db, index); !maps.Equal(got, want) || db.Applied() != index {
		t.Fatalf("%d keys at %d, want %d at %d", len(got), db.Applied(), len(want), index)
	}
	if got := dump(t, db, 2003); !maps.Equal(got, pinned) {
		t.Fatal("the pinned state is another one")
	}
	if _, err := db.ReadAt(4000); !errors.Is(err, dfserr.ErrNotExist) {
		t.Fatalf("history that nobody has pinned: %v", err)
	}
	// Ten files and an applied record, as of now and as pinned.
	if after := held(t, db); before < 12000 || after != 22 {
		t.Fatalf("%d versions, %d before", after, before)
	}
	if got := len(generations(t, dir)); got != 2 {
		t.Fatalf("%d generations while a view is open", got)
	}
	if v, _, err := view.Get([]byte("file9")); err != nil || string(v) != old || old == want["file9"] {
		t.Fatalf("the old view reads %q, %v", v, err)
	}
	view.Close()
	db.retiring.Wait()
	if got := generations(t, dir); len(got) != 1 {
		t.Fatalf("generations %v", got)
	}
	put(t, db, index+1, "file3", "", "after", "1")
	must(t, db.Flush())
	must(t, db.VerifyHash(t.Context()))
	hash := db.Hash()
	must(t, db.Close())
	db = mustOpen(t, dir, small)
	if !db.Clean() || db.Hash() != hash || db.Applied() != index+1 {
		t.Fatalf("comes back clean %v at %d", db.Clean(), db.Applied())
	}
	if err := db.Pin(2002); !errors.Is(err, dfserr.ErrNotExist) {
		t.Fatalf("what nobody has pinned since the start may be gone: %v", err)
	}
	must(t, db.VerifyHash(t.Context()))
}

// TestRenewalDuringWritesAndReads renews repeatedly, concurrently with a writer, readers, syncs and
// pins, and compares everything with a model.
func TestRenewalDuringWritesAndReads(t *testing.T) {
	for seed := range suite.SeedRange(t, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { testBeside(t, seed) })
	}
}

func testBeside(t *testing.T, seed uint64) {
	dir := t.TempDir()
	db := mustOpen(t, dir, small)
	defer func() { must(t, db.Close()) }()
	rng := rand.New(rand.NewPCG(seed, 5))
	put(t, db, 1, "a", "1")
	must(t, db.Flush())
	ctx, cancel := context.WithCancel(t.Context())
	var renewals atomic.Int32
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		for ctx.Err() == nil {
			if err := db.Renew(ctx); err == nil {
				renewals.Add(1)
			} else if ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	})
	model := map[string]string{"a": "1"}
	pins := make(map[dfs.Index]map[string]string)
	index, began := dfs.Index(1), time.Now()
	for batch := 0; batch < 60 || renewals.Load() < 3 && time.Since(began) < time.Minute; batch++ {
		for range 1 + rng.IntN(50) {
			index += dfs.Index(1 + rng.IntN(2))
			txn := db.Begin(index)
			for range rng.IntN(5) {
				k := fmt.Sprintf("%c%03d", 'a'+rng.IntN(3), rng.IntN(500))
				if rng.IntN(2) == 0 {
					must(t, txn.Delete([]byte(k)))
					delete(model, k)
				} else {
					model[k] = fmt.Sprint(index, strings.Repeat("v", rng.IntN(200)))
					must(t, txn.Set([]byte(k), []byte(model[k])))
				}
			}
			must(t, txn.Commit())
		}
		must(t, db.Flush())
		switch rng.IntN(8) {
		case 0:
			_, err := db.SyncTo()
			must(t, err)
		case 3: // every view's hash matches its record, in either generation
			view, err := db.Read()
			must(t, err)
			sum, keys, _, err := sumPairs(ctx, view.txn, &async.Throttle{})
			must(t, err)
			if rec, err := view.record(); err != nil || sum != rec.hash || keys != rec.keys {
				t.Fatalf("view at %d: %d keys, record %+v, %v", view.Index(), keys, rec, err)
			}
			view.Close()
		case 1:
			at, err := db.PinApplied()
			must(t, err)
			pins[at] = maps.Clone(model)
		case 2:
			for at, want := range pins {
				if got := dump(t, db, at); !maps.Equal(got, want) {
					t.Fatalf("as of the pinned index %d: %d keys, want %d", at, len(got), len(want))
				}
				if len(pins) > 3 {
					db.Unpin(at)
					delete(pins, at)
				}
				break
			}
		}
	}
	cancel()
	wg.Wait()
	if got := dump(t, db, index); !maps.Equal(got, model) {
		t.Fatalf("%d keys, want %d", len(got), len(model))
	}
	must(t, db.VerifyHash(t.Context()))
	t.Logf("%d renewals", renewals.Load())
	if renewals.Load() < 3 {
		t.Error("nothing was tested")
	}
}

// TestRenewalWithoutSpaceIsPostponed checks that a lack of free space before or during a renewal
// does not harm the state.
func TestRenewalWithoutSpaceIsPostponed(t *testing.T) {
	for _, asked := range []int{1, 2} {
		dir, calls := t.TempDir(), 0
		opts := small
		opts.CheckSpace = func(int64) error {
			if calls++; calls == asked {
				return dfserr.Errorf(dfserr.ErrNoSpace, "full")
			}
			return nil
		}
		db := mustOpen(t, dir, opts)
		for i := 1; i <= 50; i++ {
			put(t, db, dfs.Index(i), fmt.Sprint("k", i), strings.Repeat("v", 100<<10))
		}
		must(t, db.Flush())
		if err := db.Renew(t.Context()); !errors.Is(err, dfserr.ErrNoSpace) || calls != asked {
			t.Fatalf("%v after %d questions", err, calls)
		}
		if got := generations(t, dir); len(got) != 1 || db.Err() != nil {
			t.Fatalf("left %v, %v", got, db.Err())
		}
		must(t, db.Renew(t.Context()))
		must(t, db.VerifyHash(t.Context()))
		must(t, db.Close())
	}
}

// TestRenewalFindsDamage: a copy that does not have the state's hash is not used.
func TestRenewalFindsDamage(t *testing.T) {
	db := mustOpen(t, t.TempDir(), small)
	defer db.Close()
	put(t, db, 1, "a", "1", "b", "2")
	put(t, db, 2, "c", "1")
	must(t, db.Flush())
	txn := db.gen.bdb.NewTransactionAt(newest, true)
	must(t, txn.Delete([]byte("b")))
	must(t, txn.CommitAt(1, nil))
	if err := db.Renew(t.Context()); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Fatalf("renew: %v", err)
	}
	if got := generations(t, db.dir); len(got) != 1 {
		t.Fatalf("left %v", got)
	}
}

// TestTidyKeepsTheDiskSmall rewrites a few keys for a long time, after deleting others that are
// part of a pinned state.
func TestTidyKeepsTheDiskSmall(t *testing.T) {
	suite.Long(t)
	db := mustOpen(t, t.TempDir(), small)
	db.firstRenewalAfter = 0
	const others = 100
	for i := range others {
		set(t, db, dfs.Index(i+1), fmt.Sprint("other", i), "v")
	}
	must(t, db.Flush())
	pinned, err := db.PinApplied()
	must(t, err)
	for i := range others {
		set(t, db, dfs.Index(others+i+1), fmt.Sprint("other", i), "")
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		db.RenewLoop(ctx, func(context.Context) {
			db.Unpin(pinned)
			var err error
			if pinned, err = db.PinApplied(); err != nil {
				t.Error(err)
			}
		})
	})
	for i := 2*others + 1; i <= 6000; i++ {
		put(t, db, dfs.Index(i), fmt.Sprint("k", i%10), strings.Repeat("v", 1000))
	}
	must(t, db.Flush())
	for began := time.Now(); held(t, db) > 30; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatalf("%d versions stay", held(t, db))
		}
	}
	cancel()
	wg.Wait()
	must(t, db.VerifyHash(t.Context()))
	must(t, db.Close())
}

const killedEnv = "DFS_KV_KILLED_DIR"

// TestKilledWhileRenewing kills a process that writes, syncs and renews without a pause, at any
// moment, and opens what it left.
func TestKilledWhileRenewing(t *testing.T) {
	suite.Long(t)
	if dir := os.Getenv(killedEnv); dir != "" {
		writeUntilKilled(t, dir)
		return
	}
	dir := t.TempDir()
	rounds := suite.Effort(12, 200)
	longest := 200 * time.Millisecond
	rng := suite.Rand(t)
	switched := make(map[string]bool)
	for round := 0; round < rounds || len(switched) < 2 && longest < time.Minute; round++ {
		if round%4 == 3 && len(switched) < 2 { // on a busy machine even a small state is slow to renew
			longest *= 2
		}
		cmd := exec.Command(os.Args[0], "-test.run=^TestKilledWhileRenewing$")
		cmd.Env = append(os.Environ(), killedEnv+"="+dir)
		out, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		line := make([]byte, 64)
		_, err = out.Read(line) // it has begun
		must(t, err)
		time.Sleep(time.Duration(rng.Int64N(int64(longest))))
		must(t, cmd.Process.Kill())
		_ = cmd.Wait() // killed
		checkKilled(t, dir)
		switched[generations(t, dir)[0]] = true
	}
	t.Logf("%d kills, found in %d generations", rounds, len(switched))
	if len(switched) < 2 {
		t.Error("no renewal was ever finished")
	}
}

// killedValue is what key holds as of an index that wrote it.
func killedValue(key int, index dfs.Index) string {
	return fmt.Sprint(key, " ", index, strings.Repeat("x", key*3))
}

// writeUntilKilled writes indexes with predictable effects. It records the results of SyncTo in a
// separate file.
func writeUntilKilled(t *testing.T, dir string) {
	db := mustOpen(t, dir, small)
	fmt.Println("begun")
	go func() {
		for {
			must(t, db.Renew(context.Background()))
		}
	}()
	go func() {
		for {
			synced, err := db.SyncTo()
			must(t, err)
			must(t, writeDurable(filepath.Dir(dir), filepath.Base(dir)+"-synced", strconv.AppendUint(nil, uint64(synced), 10)))
		}
	}()
	for index := db.Applied() + 1; ; index++ {
		txn := db.Begin(index)
		for k := range killedKeys {
			if int(index)%killedKeys == k {
				must(t, txn.Set(fmt.Appendf(nil, "k%03d", k), []byte(killedValue(k, index))))
			} else if int(index)%killedKeys == (k+killedKeys/2)%killedKeys {
				must(t, txn.Delete(fmt.Appendf(nil, "k%03d", k)))
			}
		}
		must(t, txn.Commit())
		if index%7 == 0 {
			must(t, db.Flush())
		}
	}
}

const killedKeys = 200

// checkKilled opens the directory of a killed process. The state must include at least the synced
// index, and must be exactly the state of its own index.
func checkKilled(t *testing.T, dir string) {
	t.Helper()
	db := mustOpen(t, dir, small)
	defer func() { must(t, db.Close()) }()
	b, err := os.ReadFile(dir + "-synced")
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	synced, _ := strconv.Atoi(string(b))
	if db.Applied() < dfs.Index(synced) {
		t.Fatalf("comes back at %d, %d was synced", db.Applied(), synced)
	}
	at := int(db.Applied())
	want := make(map[string]string)
	for k := range killedKeys { // the newest index that touched k decides: set at index ≡ k, deleted at index ≡ k + half
		for i := at; i > max(0, at-killedKeys); i-- {
			if i%killedKeys == k {
				want[fmt.Sprintf("k%03d", k)] = killedValue(k, dfs.Index(i))
				break
			}
			if i%killedKeys == (k+killedKeys/2)%killedKeys {
				break
			}
		}
	}
	if got := dump(t, db, db.Applied()); !maps.Equal(got, want) {
		t.Fatalf("at %d: %d keys, want %d", at, len(got), len(want))
	}
	must(t, db.VerifyHash(t.Context()))
	if got := generations(t, dir); len(got) != 1 {
		t.Fatalf("generations %v", got)
	}
}

// BenchmarkBesideRenewal measures the writer's latency for a batch of 16 indexes, with and without
// a concurrent renewal of 100,000 keys.
func BenchmarkBesideRenewal(b *testing.B) {
	db := mustOpen(b, b.TempDir(), Options{})
	defer db.Close()
	value, index := make([]byte, 150), dfs.Index(0)
	batch := func(size, keys int) time.Duration {
		began := time.Now()
		for range size {
			index++
			txn := db.Begin(index)
			for i := range 4 {
				must(b, txn.Set(key("i/", uint64((int(index)*4+i)%keys)), append([]byte(strconv.Itoa(int(index))), value...)))
			}
			must(b, txn.Commit())
		}
		must(b, db.Flush())
		return time.Since(began)
	}
	for index < 25_000 {
		batch(1000, 100_000)
	}
	measure := func(what string, until func(n int) bool) {
		var took []time.Duration
		for n := 0; !until(n); n++ {
			took = append(took, batch(16, 100_000))
			time.Sleep(5 * time.Millisecond)
		}
		slices.Sort(took)
		b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1000, "ms/p99-"+what)
		b.ReportMetric(float64(took[len(took)-1].Microseconds())/1000, "ms/max-"+what)
	}
	for b.Loop() {
		measure("alone", func(n int) bool { return n == 300 })
		done := make(chan error, 1)
		go func() { done <- db.Renew(context.Background()) }()
		measure("renewal", func(int) bool {
			select {
			case err := <-done:
				must(b, err)
				return true
			default:
				return false
			}
		})
	}
}
