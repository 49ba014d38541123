package schema

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

var rewrite = flag.Bool("rewrite", false, "write testdata/format.txt anew")

// TestFormatOnDisk compares keys and values of every kind with the recorded bytes, and decodes
// them: stored data must stay readable.
func TestFormatOnDisk(t *testing.T) {
	servers := []dfs.ServerID{1 << 63, 5}
	values := []struct {
		key   []byte
		value any
	}{
		{AppendInodeKey(nil, 258), &namespace.Inode{
			Mode: 0o100644, UID: 1, GID: 2, Nlink: 3, Rdev: 4, Length: 5, Atime: 6, Mtime: -7,
			Ctime: 8, Btime: 9, Target: []byte("t"), ChunkSizeLog2: 26, Replication: 3,
			Inline: []byte("data"), TailOpen: true, Chunks: 10, Parent: 11, Entries: 12, Subdirs: 13, Xattrs: 14,
			XattrBytes: 15, Version: 16, Holes: 17, DelegatedTo: 18, DelegationIndex: 19, FencedAt: 20,
		}},
		{AppendDentryKey(nil, 258, []byte("na\xffme")), namespace.Dentry{Inode: 7, Type: namespace.TypeDir}},
		{AppendFileKey(nil, 258, 3), FileChunk(9)},
		{AppendChunkKey(nil, 9), &chunks.Record{
			Inode: 258, Index: 3, Version: 4, Replicas: servers, Replication: 3, ChunkSizeLog2: 26, Birth: 5, Born: true, Seed: []byte("s"),
			TruncateLength: 6, TruncateVersion: 4, Holes: 7, Counted: chunks.Mutation{Version: 8, Seq: 9}, NeedsActivation: true,
		}},
		{AppendXattrKey(nil, 258, []byte("user.a")), XattrValue("v")},
		{AppendOrphanKey(nil, 258), namespace.Orphan{UnlinkedAt: 5, Subtree: true}},
		{AppendOrphanKey(nil, 259), namespace.Orphan{UnlinkedAt: 5, Subtree: true, NamesGone: "n\xff", ChunksGone: 6}},
		{AppendGarbageKey(nil, 77, 9), chunks.Garbage{Replicas: servers, Version: 4, DeletedAt: 5}},
		{AppendLocksKey(nil, 258), &locks.Record{
			Flock: []locks.Lock{{Owner: locks.Owner{Session: 88, ID: 1 << 63}, Last: locks.End, Mode: locks.Exclusive, PID: 6, Since: 90}},
			Posix: []locks.Lock{
				{Owner: locks.Owner{Session: 88, ID: 7}, First: 1, Last: 2, PID: 6, Since: 91},
				{Owner: locks.Owner{Session: 89, ID: 7}, First: 2, Last: 3, Since: 92},
			},
		}},
		{AppendTruncationKey(nil, 77), &dfsv1.Truncation{Inode: 258}},
		{AppendMarkKey(nil, 88, 258), &dfsv1.LockMark{}},
		{AppendSessionKey(nil, 88), &dfsv1.SessionRecord{Client: "c", CreatedAtNs: 1, TtlNs: 2, Nonce: 3, LockedFiles: 4, Ending: true}},
		{AppendID(nil, KindNonce, 3), &dfsv1.NonceRecord{Session: 88}},
		{AppendReplyKey(nil, 88, 1025), &dfsv1.CachedReply{Seq: 1025, Result: []byte("r")}},
		{AppendServerKey(nil, servers[0]), &dfsv1.ServerRecord{Addr: "a", Rack: "r", FirstSeenNs: 1}},
		{
			append(bytes.Clone(KeyTokens), "hash"...),
			&dfsv1.TokenRecord{Role: "client", Name: "ws1", EndsNs: 1, Joins: 1, Joined: []*dfsv1.TokenRecord_Joined{{Name: "ws1", KeyHash: []byte("k")}}},
		},
		{AppendMemberKey(nil, "client", "ws1"), &dfsv1.MemberRecord{Admission: 2, SinceNs: 1, Expelled: true}},
		{
			append(bytes.Clone(KeySettings), "fence"...),
			&dfsv1.SettingRecord{Value: "lease", SetBy: "admin/ann", SinceNs: 1, Configured: "auto", ConfiguredIn: "--fence"},
		},
		{KeyCluster, &dfsv1.ClusterRecord{ClusterId: 1, FormattedAtNs: 2}},
		{KeyCluster, &dfsv1.ClusterRecord{ClusterId: 1, FormattedAtNs: 2, Level: 3}},
		{KeyClock, &dfsv1.ClockRecord{TimeNs: 3}},
		{KeyKey(dfs.KeyID(1000, []byte("salted"))), &dfsv1.KeyRecord{
			Kind: dfsv1.KeyKind_KEY_KIND_TOKEN, Salt: []byte("s"), SecretHash: []byte("h"), Uid: 1000, Gid: 1, Users: "1-2",
			Name: "n", MadeNs: 2, EndsNs: 3, Maker: "client/ws1", MakerAdmission: 4, Of: "o",
		}},
		{AppendSumsKey(nil, 5), DirSums{Sums{1, 2, 3, 4, 5, 6}, 7, dfsv1.DirectorySums_TOO_DEEP, 8, nil, nil, false}},
		{AppendDirNameKey(nil, 5), &dfsv1.DirectoryName{Name: []byte("n")}},
		{AppendFurtherKey(nil, 6, 5), &dfsv1.FurtherNames{Count: 2}},
		{AppendQuotaKey(nil, 5), &dfsv1.QuotaMark{Path: []byte("/n")}},
		{AppendInodeKey(nil, 6), &namespace.Inode{Moves: &namespace.Moves{PlacedAt: 9, Left: []namespace.SnapshotRange{{Dir: 5, First: 7, Last: 8}}}}},
		{AppendChunkKey(nil, 10), &chunks.Record{Pins: []dfs.Index{7, 8}, Adoptable: 8, LostAfter: 1, LostBefore: 2}},
		{AppendSnapshotKey(nil, 8), &dfsv1.SnapshotRecord{Directory: 5, Name: []byte("n"), TimeNs: 1, Creator: 2, EveryNs: 3, Protected: true, RetainedBytes: 4}},
		{AppendDeletedKey(nil, 7), &dfsv1.SnapshotRecord{Directory: 5, Purged: []byte("v/")}},
		{AppendDirSnapsKey(nil, 5), &dfsv1.DirectorySnapshots{Snapshots: []uint64{8}, Below: 1, Allowed: true, Schedules: []*dfsv1.Schedule{{EveryNs: 3, Keep: 4}}}},
		{AppendOldKey(nil, AppendFileKey(nil, 6, 0), 9), &dfsv1.OldValue{Value: []byte("c"), Since: 1, References: 2, Pin: 8, Bytes: 4}},
		{AppendReferenceKey(nil, 8, AppendOldKey(nil, AppendFileKey(nil, 6, 0), 9)), &dfsv1.OldValueReference{First: 7}},
		{AppendGivenUpKey(nil, 10), &dfsv1.GivenUpChunk{Pins: 2}},
		{KeySnapshots, &dfsv1.SnapshotTotals{Snapshots: 1, Directories: 2, Deleting: 3, Newest: 8, NewestDeleted: 7, Schedules: 4}},
		{AppendInodeKey(nil, 5), &namespace.Inode{Mode: 0o040755, MovedAt: 9}},
		{AppendExpiryKey(nil, 5), &dfsv1.ExpiryRecord{
			Clauses: []*dfsv1.ExpiryClause{{Name: "n", Prefix: []byte("p"), AgeNs: 1, Disabled: true}}, Caller: &dfsv1.Caller{Uid: 2}, Owner: 3,
			Member: "client/ws1", Admission: 4, Home: []byte("h"), SetNs: 5, Index: 6, Pause: dfsv1.ExpiryPause_EXPIRY_PAUSE_CLOCK,
		}},
		{AppendPolicyKey(nil, 5), &dfsv1.PolicyMark{}},
		{AppendServerKey(nil, servers[1]), &dfsv1.ServerRecord{Addr: "a", Class: "c"}},
		{AppendUnsyncedKey(nil, 6), &dfsv1.UnsyncedFile{Since: 1, MinLength: 2, Appender: 3, Rewritten: true, Chunks: []*dfsv1.UnsyncedChunk{
			{Chunk: 4, RequiredAt: 5, LogSynced: true, SyncedSeq: 6, Appended: 7, Accepted: true, Damaged: true},
		}}},
		{AppendLossKey(nil, 6), &dfsv1.LossRecord{Index: 1, TimeNs: 2, OldLength: 3, Length: 4, Inside: true, WrittenAt: 5}},
		{AppendServerKey(nil, servers[0]), &dfsv1.ServerRecord{PowerFailedAt: 1, DisksChangedAt: 2, WorkingDisks: 3}},
		{AppendAccessKey(nil, 129), &dfsv1.AccessTimes{AtNs: []int64{0, 7}}},
		{KeyCount, &dfsv1.CountRecord{After: []byte("d/")}},
		{KeyUsed, &dfsv1.UsedRecord{Days: []*dfsv1.DayUsed{{AtNs: 1, UsedBytes: 2}}}},
		{
			KeyCounters,
			Counters{
				namespace.Totals{NextInode: 1, Inodes: 2, Directories: 3, Bytes: 4, Orphans: 5, Subtrees: 6},
				chunks.Totals{NextChunk: 7, Chunks: 8, Garbage: 9},
			},
		},
	}
	var got strings.Builder
	for _, v := range values {
		b, err := Encode(v.value)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&got, "%T\n  %s\n  %s\n", v.value, hex.EncodeToString(v.key), hex.EncodeToString(b))
		back, err := Decode(v.key, b)
		if err != nil {
			t.Fatal(err)
		}
		if m, ok := back.(proto.Message); ok {
			if !proto.Equal(m, v.value.(proto.Message)) {
				t.Errorf("%v came back as %v", v.value, m)
			}
		} else if !reflect.DeepEqual(back, v.value) {
			t.Errorf("%+v came back as %+v", v.value, back)
		}
		if len(b) > 3 {
			if back, err := Decode(v.key, b[:len(b)-1]); err == nil && reflect.DeepEqual(back, v.value) {
				t.Errorf("%T: a byte less is the same value", v.value)
			}
		}
	}
	const file = "testdata/format.txt"
	if *rewrite {
		if err := os.WriteFile(file, []byte(got.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if string(want) != got.String() {
		t.Errorf("the format has changed; now it is\n%s", got.String())
	}
	for _, key := range []string{"", "i", "A/12345678", "z/other", "z/server/"} {
		if v, err := Decode([]byte(key), nil); err == nil {
			t.Errorf("key %q decodes to %v", key, v)
		}
	}
}

func TestFormatOfAPolicy(t *testing.T) {
	policy := &dfsv1.StoragePolicy{Class: "a", Replication: 2, AfterNs: 3, IdleClass: "b", DataFragments: 4, ParityFragments: 1, LessRedundancy: true}
	b, err := Encode(DirSums{Policy: policy})
	if got := hex.EncodeToString(b); err != nil || got != "5a100a016110021803220162280430013801" {
		t.Fatalf("the format has changed: %s, %v", got, err)
	}
	if back, err := Decode(AppendSumsKey(nil, 5), b); err != nil || !proto.Equal(back.(DirSums).Policy, policy) {
		t.Errorf("it came back as %v, %v", back, err)
	}
}
