package accessrecord

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestForgedRecordDoesNotOpen(t *testing.T) {
	own := Sealer{bytes.Repeat([]byte{1}, 32), 7}
	record := &dfsv1.AccessRecord{Index: 5, BackupRecipients: &dfsv1.SettingRecord{Value: "none"}}
	sealedBy := func(s Sealer) *dfsv1.SealedAccess {
		sealed, err := s.Seal(record)
		if err != nil {
			t.Fatal(err)
		}
		return sealed
	}
	if got, err := own.Open(sealedBy(own)); err != nil || !proto.Equal(got, record) {
		t.Errorf("got %v, %v", got, err)
	}
	renumbered, changed := sealedBy(own), sealedBy(own)
	renumbered.Index++
	changed.Sealed[len(changed.Sealed)/2] ^= 1
	for name, sealed := range map[string]*dfsv1.SealedAccess{
		"a higher index": renumbered, "a changed bit": changed, "no bytes": {Index: 5},
		"the key of a cluster without certificates": sealedBy(NewSealer(nil, 7)), "another cluster": sealedBy(Sealer{own.key, 8}),
	} {
		if _, err := own.Open(sealed); !errors.Is(err, dfserr.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLargeRecordFitsIntoAMessage(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	record := &dfsv1.AccessRecord{Members: map[string]*dfsv1.MemberRecord{}}
	for range maxKeys {
		record.Keys = append(record.Keys, rng.Uint64())
	}
	for range 10_000 {
		record.Tokens = append(record.Tokens, &dfsv1.AccessRecord_Token{Fingerprint: rng.Uint64(), Left: 1})
	}
	for range 50_000 {
		record.Members[fmt.Sprintf("client/k8s-node-%08x", rng.Uint32())] = &dfsv1.MemberRecord{
			Admission: 1, SinceNs: rng.Int64(), Users: "1000-1999 path=/k8s", AdmittedBy: "client/k8s", NamePrefix: "k8s",
		}
	}
	if _, err := NewSealer(nil, 1).Seal(record); err != nil {
		t.Error(err)
	}
	for range 2 * maxKeys {
		record.Keys = append(record.Keys, rng.Uint64())
	}
	if _, err := NewSealer(nil, 1).Seal(record); !errors.Is(err, dfserr.ErrTooBig) {
		t.Errorf("a record that no chunkserver could receive: %v", err)
	}
}

func TestNewKeysDisplaceNoOldOnes(t *testing.T) {
	old, young := &dfsv1.KeyRecord{Uid: 2, MadeNs: 1}, &dfsv1.KeyRecord{Uid: 1, MadeNs: 2}
	if got := oldestKeys([]*dfsv1.KeyRecord{young, old}, 1); !slices.Equal(got, []uint64{schema.KeyFingerprint(old)}) {
		t.Errorf("the record has %x", got)
	}
}

func TestKeepersAreSpread(t *testing.T) {
	var servers []cluster.Server
	for i := range 400 { // four racks of 25 machines
		servers = append(servers, cluster.Server{ID: dfs.ServerID(i), Rack: fmt.Sprint(i / 100), Machine: fmt.Sprint(i / 4), HasStream: i > 0})
	}
	racks, machines := map[string]int{}, map[string]bool{}
	for _, s := range chooseKeepers(servers) {
		racks[s.Rack]++
		if machines[s.Machine] = true; !s.HasStream || racks[s.Rack] > maxKeepers/4 {
			t.Errorf("server %d was chosen", s.ID)
		}
	}
	if len(machines) != maxKeepers {
		t.Errorf("the keepers are on %d machines", len(machines))
	}
}

func TestCopiesNeeded(t *testing.T) {
	live, dead := cluster.Server{State: cluster.Live}, cluster.Server{State: cluster.Dead}
	for _, c := range []struct {
		servers []cluster.Server
		want    int
	}{{nil, 0}, {[]cluster.Server{live}, 1}, {[]cluster.Server{live, live, live}, 2}, {[]cluster.Server{live, dead}, 1}, {[]cluster.Server{dead, dead}, 1}} {
		if got := copiesNeeded(c.servers); got != c.want {
			t.Errorf("%+v need %d copies, want %d", c.servers, got, c.want)
		}
	}
}
