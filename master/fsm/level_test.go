package fsm

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// movesState is the message of every test here that finds a difference.
const movesState = "a log applied anew gives another state: let it depend on the level (docs/design/metadata.md)"

func levelCmd(level uint32) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: level}}}
}

// readLog reads a log that a release has applied, and the resulting state hash. Each entry is an
// index, a length and bytes; the last has index 0 and holds the hash.
func readLog(t *testing.T, file string) (log []*raft.Log, hash []byte) {
	t.Helper()
	packed, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	for len(b) > 0 {
		index, n := binary.Uvarint(b)
		data, m := protowire.ConsumeBytes(b[n:])
		if n <= 0 || m <= 0 {
			t.Fatalf("%s is damaged", file)
		}
		b = b[n+m:]
		if index == 0 {
			return log, data
		}
		log = append(log, &raft.Log{Index: index, Type: raft.LogCommand, Data: data})
	}
	t.Fatalf("%s has no end", file)
	return nil, nil
}

// TestLogs applies logs of earlier releases. Each command must have the same effect as it had then,
// including the error texts in cached replies.
func TestLogs(t *testing.T) {
	files, err := filepath.Glob("testdata/*/*.log.gz")
	if err != nil || len(files) < 20 {
		t.Fatalf("%d logs, %v", len(files), err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".log.gz"), func(t *testing.T) {
			t.Parallel()
			log, want := readLog(t, file)
			m := newEmptyMachine(t)
			for len(log) > 0 {
				n := min(len(log), 64)
				m.fsm.ApplyBatch(log[:n])
				log = log[n:]
			}
			if err := m.fsm.Err(); err != nil {
				t.Fatal(err)
			}
			if got := m.db.Hash().Bytes(); !bytes.Equal(got, want) {
				t.Errorf("the state's hash is %x, it was %x: %s", got, want, movesState)
			}
		})
	}
}

// TestRules pins the constants on which apply depends.
func TestRules(t *testing.T) {
	for _, c := range []struct {
		name      string
		got, want int64
	}{
		{"dfs.RootInode", int64(dfs.RootInode), 1},
		{"dfs.MinChunkSize", dfs.MinChunkSize, 1 << 20},
		{"dfs.MaxChunkSize", dfs.MaxChunkSize, 1 << 30},
		{"dfs.DefaultChunkSize", dfs.DefaultChunkSize, 64 << 20},
		{"dfs.InlineMax", dfs.InlineMax, 4096},
		{"dfs.InodeSpan", dfs.InodeSpan, 4096},
		{"dfs.MaxFileLength", dfs.MaxFileLength, 1 << 60},
		{"dfs.DefaultReplication", dfs.DefaultReplication, 3},
		{"dfs.MaxReplication", dfs.MaxReplication, 16},
		{"dfs.NameMax", dfs.NameMax, 255},
		{"dfs.PathMax", dfs.PathMax, 4096},
		{"dfs.SymlinkMax", dfs.SymlinkMax, 4095},
		{"dfs.SymlinkDepth", dfs.SymlinkDepth, 40},
		{"dfs.LinkMax", dfs.LinkMax, 65_000},
		{"dfs.XattrNameMax", dfs.XattrNameMax, 255},
		{"dfs.XattrValueMax", dfs.XattrValueMax, 65536},
		{"dfs.XattrTotalMax", dfs.XattrTotalMax, 262_144},
		{"dfs.ReplyWindow", dfs.ReplyWindow, 1024},
		{"maxIndexKeys", maxIndexKeys, 2048},
		{"maxCountKeys", maxCountKeys, 128},
		{"maxCountBytes", maxCountBytes, 1 << 16},
		{"maxMovedDepth", maxMovedDepth, 2000},
		{"maxSummedDepth", maxSummedDepth, 2500},
		{"trashNames", trashNames, 100_000},
		{"maxMirrors", maxMirrors, 256},
		{"maxMirrorPlaces", maxMirrorPlaces, 1024},
		{"maxLoginSnapshots", maxLoginSnapshots, 2},
		{"maxPausedBytes", maxPausedBytes, 1 << 20},
		{"mirrorHours", mirrorHours, 24},
		{"mirrorDays", mirrorDays, 30},
		{"delegationNames", delegationNames, 4096},
		{"delegationSpace", delegationSpace, 512 << 20},
		{"maxDeletedChunks", maxDeletedChunks, 512},
		{"maxKeptChunks", maxKeptChunks, 64},
		{"maxDeletedCoded", maxDeletedCoded, 256},
		{"keysOfStripe", keysOfStripe, 18},
		{"dfs.MinDataFragments", dfs.MinDataFragments, 2},
		{"dfs.MaxDataFragments", dfs.MaxDataFragments, 12},
		{"dfs.MaxParityFragments", dfs.MaxParityFragments, 4},
		{"weight of a coded chunk", weight(nil, &chunks.Record{Class: "ssd", Coded: &chunks.Coding{Servers: make([]dfs.ServerID, 6)}}), 523},
		{"weight of access times", weight(nil, &dfsv1.AccessTimes{AtNs: make([]int64, schema.InodesPerAccessKey)}), 752},
		{"maxHolderDirs", maxHolderDirs, 64},
		{"MaxSnapshots", MaxSnapshots, 1024},
		{"MaxSchedules", MaxSchedules, 16},
		{"dfs.AdoptMax", dfs.AdoptMax, 256},
		{"chunks.MaxPinsPerCommand", chunks.MaxPinsPerCommand, 65536},
		{"weight of an old value", weight(nil, &dfsv1.OldValue{Value: make([]byte, 3)}), 275},
		{"chunks.MaxPerCommand", chunks.MaxPerCommand, 2048},
		{"chunks.MaxCounts", chunks.MaxCounts, 1024},
		{"locks.MaxPerFile", locks.MaxPerFile, 4096},
		{"locks.MaxFilesPerSession", locks.MaxFilesPerSession, 65536},
		{"defaultReclaim", defaultReclaim, 256},
		{"maxReclaimNames", maxReclaimNames, 256},
		{"maxReclaimBytes", maxReclaimBytes, 1 << 20},
		{"maxReclaimKeys", maxReclaimKeys, 4096},
		{"keysOfChunk", keysOfChunk, 3},
		{"reclaimedName", reclaimedName, 1024},
		{"clockStep", int64(clockStep), 1e8},
		{"maxDepth", maxDepth, 1000},
		{"reclaimedChunk", reclaimedChunk, 640},
		{"reclaimedXattr", reclaimedXattr, 512},
		{"maxUnlockBytes", maxUnlockBytes, 1 << 19},
		{"maxItems", maxItems, 4096},
		{"maxSettingsBytes", maxSettingsBytes, 65536},
		{"MaxCovers", MaxCovers, 8},
		{"MaxAccesses", MaxAccesses, 256},
		{"MaxClientText", MaxClientText, 1024},
		{"maxUsersText", maxUsersText, 65536},
		{"MaxNameChanges", MaxNameChanges, 256},
		{"namespace.MaxTreeNames", namespace.MaxTreeNames, 1024},
		{"keptSpans", keptSpans, 2},
		{"weight of a deletion", weight([]byte("key"), nil), 179},
		{"weight of an inode", weight(nil, &namespace.Inode{Target: make([]byte, 3), Inline: make([]byte, 4)}), 439},
		{"weight of a chunk", weight(nil, &chunks.Record{Replicas: make([]dfs.ServerID, 3), Seed: make([]byte, 5)}), 349},
		{"weight of locks", weight(nil, &locks.Record{Flock: make([]locks.Lock, 1), Posix: make([]locks.Lock, 2)}), 432},
		{"weight of a name", weight(nil, namespace.Dentry{}), 272},
	} {
		if c.got != c.want {
			t.Errorf("%s is %d, it was %d: %s", c.name, c.got, c.want, movesState)
		}
	}
}

// TestRemembered compares isCacheable with the clients' behaviour: they may retry under the same
// seq only if the error is not cached.
func TestRemembered(t *testing.T) {
	table, err := os.ReadFile("../../internal/dfserr/table.go")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile(`"([A-Z_]+)", codes\.\w+, syscall\.\w+, (\w+)}`).FindAllSubmatch(table, -1)
	if len(rows) < 50 {
		t.Fatalf("%d sentinels", len(rows))
	}
	for _, r := range rows {
		err := dfserr.FromReason(string(r[1]), "")
		if got, want := isCacheable(err), string(r[2]) == "GiveUp"; got != want {
			t.Errorf("%s: remembered %v, the class is %s. A new sentinel belongs into remembered; of an old one, %s", r[1], got, r[2], movesState)
		}
	}
}

// TestRaise raises the level, repeats that, and then raises it too high.
func TestRaise(t *testing.T) {
	m := newEmptyMachine(t)
	if err := ResultError(m.apply(levelCmd(Level))); !errors.Is(err, dfserr.ErrInvalid) {
		t.Errorf("without a cluster: %v", err)
	}
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: testCluster}}})
	level := func() (got uint32) {
		m.inView(func(v *View) {
			var err error
			if got, err = v.Level(); err != nil {
				t.Fatal(err)
			}
		})
		return got
	}
	for _, c := range []struct{ raise, want uint32 }{{0, 0}, {Level, Level}, {Level - 1, Level}, {Level, Level}} {
		m.must(levelCmd(c.raise))
		if got := level(); got != c.want {
			t.Errorf("raised to %d the level is %d, want %d", c.raise, got, c.want)
		}
	}
	m.restart()
	if err := m.fsm.CheckLevel(); err != nil || level() != Level {
		t.Errorf("started again: level %d, %v", level(), err)
	}
	m.inView(func(v *View) {
		if id, err := v.Cluster(); id != testCluster || err != nil {
			t.Errorf("cluster %s, %v", id, err)
		}
	})
	err, _ := m.fsm.Apply(m.entry(levelCmd(Level + 1))).(error)
	if !errors.Is(err, dfserr.ErrFormat) || !strings.Contains(err.Error(), "use a newer dfs") || len(m.fails) != 1 {
		t.Errorf("raised too high: %v; stopped by %v", err, m.fails)
	}
}

// TestNewerState opens a state from a newer dfs, and receives one as a snapshot.
func TestNewerState(t *testing.T) {
	m := newMachine(t)
	txn := m.db.Begin(dfs.Index(m.index + 1))
	record, err := schema.Encode(&dfsv1.ClusterRecord{ClusterId: testCluster, Level: Level + 1})
	if err == nil {
		err = errors.Join(txn.Set(schema.KeyCluster, record), txn.Commit(), m.db.Flush())
	}
	if err != nil {
		t.Fatal(err)
	}
	m.index++
	mustRefuse := func(err error) {
		t.Helper()
		if !errors.Is(err, dfserr.ErrFormat) || !strings.Contains(err.Error(), "use a newer dfs") {
			t.Errorf("got %v", err)
		}
	}
	mustRefuse(m.fsm.CheckLevel())
	s := new(bytes.Buffer)
	if err := m.db.WriteStream(t.Context(), m.db.Applied(), s); err != nil {
		t.Fatal(err)
	}
	mustRefuse(newEmptyMachine(t).fsm.Restore(io.NopCloser(s)))
	m.restart()
	err, _ = m.fsm.Apply(m.entry(createCmd("/", "d", 0o040755))).(error)
	mustRefuse(err)
}

// withField returns an encoded message with one more field at its end.
func withField(b []byte, number protowire.Number) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), 1)
}

// TestUnknownFields puts fields of a newer dfs into commands. A client's fields are dropped. A
// newer master's fields stop this master, at the levels at which they can only come from a master.
func TestUnknownFields(t *testing.T) {
	m := newOldMachine(t)
	create := createCmd("/", "d", 0o040755)
	create.GetCreate().ProtoReflect().SetUnknown(withField(nil, 900))
	create.GetCreate().GetParent().ProtoReflect().SetUnknown(withField(nil, 901))
	raw, err := proto.Marshal(create)
	if err != nil {
		t.Fatal(err)
	}
	if name, number := commandShape.unknown(raw); name != "dfs.v1.Ref" || number != 901 {
		t.Errorf("found field %d of %s", number, name)
	}
	l := m.entry(create)
	if name, number := commandShape.unknown(l.Data); number != 0 {
		t.Errorf("field %d of %s is proposed", number, name)
	}
	l.Data = raw // as earlier releases did
	if r, ok := m.fsm.Apply(l).(*dfsv1.Result); !ok || r.GetErrorReason() != "" {
		t.Fatalf("below the level: %v, %v", r, m.fsm.Err())
	}
	m.must(levelCmd(level1))
	create.GetCreate().Name = []byte("e")
	m.must(create)
	l = m.entry(create)
	l.Data = raw
	if err, _ := m.fsm.Apply(l).(error); !errors.Is(err, dfserr.ErrFormat) || !strings.Contains(err.Error(), "field 901 in a Ref") {
		t.Errorf("above the level: %v", err)
	}
}

// TestShape compares the search for unknown fields with package protobuf, on random commands that
// are truncated or have an extra field.
func TestShape(t *testing.T) {
	m := newEmptyMachine(t)
	for i, l := range randomLog(m, 5, 3000) {
		if name, number := commandShape.unknown(l.Data); number != 0 {
			t.Fatalf("command %d has field %d of %s, which is not known", i, number, name)
		}
		if _, number := commandShape.unknown(withField(l.Data, 1000)); number != 1000 {
			t.Fatalf("command %d: field 1000 is not found", i)
		}
		commandShape.unknown(l.Data[:i%(len(l.Data)+1)]) // must not panic
	}
	packed, err := proto.Marshal(&dfsv1.Command{Placement: []uint64{1, 2, 3}})
	if err != nil {
		t.Fatal(err)
	}
	plain := protowire.AppendVarint(protowire.AppendTag(nil, 3, protowire.VarintType), 1)
	other := protowire.AppendFixed64(protowire.AppendTag(nil, 3, protowire.Fixed64Type), 1)
	for _, c := range []struct {
		b    []byte
		want protowire.Number
	}{{packed, 0}, {plain, 0}, {other, 3}} {
		if _, number := commandShape.unknown(c.b); number != c.want {
			t.Errorf("%x: found field %d, want %d", c.b, number, c.want)
		}
	}
}

// TestRepliesWithoutTexts retries refused requests. The state keeps only the reason, because texts
// may change.
func TestRepliesWithoutTexts(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	m.mkdir("/", "d")
	first := s.send(createCmd("/", "d", 0o040755))
	again := s.again(createCmd("/", "d", 0o040755))
	if first.GetErrorText() != `"d": file exists` || again.GetErrorText() != "file exists" ||
		!errors.Is(ResultError(again), dfserr.ErrExist) || again.GetIndex() != first.GetIndex() {
		t.Errorf("first %v, then %v", first, again)
	}
	change := &dfsv1.Command{Op: &dfsv1.Command_ChangeNames{ChangeNames: &dfsv1.ChangeNamesRequest{Changes: []*dfsv1.NameChange{createChange(1, "x", 5)}}}}
	text := func(r *dfsv1.Result) string { return r.GetRefused()[0].GetErrorText() }
	if first, again := text(s.send(change)), text(s.again(change)); !strings.HasSuffix(first, ": "+again) || again != dfserr.ErrBehindLost.Error() {
		t.Errorf("a change was refused with %q, then with %q", first, again)
	}
	m.inView(func(v *View) {
		if err := v.scan([]byte{schema.KindReply, '/'}, nil, func(_ []byte, value any) bool {
			if kept := value.(*dfsv1.CachedReply).GetResult(); bytes.Contains(kept, []byte("exists")) || bytes.Contains(kept, []byte("behind")) {
				t.Errorf("kept: %q", kept)
			}
			return true
		}); err != nil {
			t.Fatal(err)
		}
	})
}

// TestClockRecord checks that the state records the time of its commands to a fifth of a second,
// without a write for each command.
func TestClockRecord(t *testing.T) {
	m := newMachine(t)
	at := int64(1e18)
	apply := func(by int64) (clock int64, changed bool) {
		at += by
		hash := m.db.Hash()
		m.must(&dfsv1.Command{TimeNs: at, Op: &dfsv1.Command_EndSession{EndSession: &dfsv1.EndSessionCommand{Session: 99}}})
		m.inView(func(v *View) {
			now, err := v.Clock()
			if err != nil {
				t.Fatal(err)
			}
			clock = now.UnixNano()
		})
		return clock, m.db.Hash() != hash
	}
	const year = 365 * 24 * 3600 * 1e9
	apply(0)
	changes := 0
	for i, by := range []int64{1, 1e6, 1e9, 5e7, 5e7, 1e7, year, 1, -year, -1000, 1e6} {
		clock, changed := apply(by)
		if changed {
			changes++
		}
		if clock < at || clock > at+2*int64(clockStep) {
			t.Errorf("command %d is dated %d, the state's clock says %d more", i, at, clock-at)
		}
	}
	if changes != 4 {
		t.Errorf("%d commands have changed the clock, want 4", changes)
	}
}

// TestCreateNoFollow creates a file, with no_follow, under the name of a symbolic link. Below level
// 6 the link is still followed.
func TestCreateNoFollow(t *testing.T) {
	for _, level := range []uint32{level6 - 1, level6} {
		m := newOldMachine(t)
		m.must(levelCmd(level))
		m.must(&dfsv1.Command{
			Header: asRoot(),
			Op:     &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Name: []byte("link"), Mode: 0o120777, SymlinkTarget: []byte("/made"), Exclusive: true}},
		})
		err := ResultError(m.apply(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{
			Parent: &dfsv1.Ref{NoFollow: true}, Name: []byte("link"), Mode: 0o100644, Truncate: true,
		}}}))
		if want := level >= level6; errors.Is(err, dfserr.ErrLoop) != want {
			t.Errorf("level %d: %v", level, err)
		}
	}
}
