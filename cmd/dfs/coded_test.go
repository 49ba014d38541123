package main

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// withClassedRig runs a test on virtual time, with one chunkserver for each of the classes. Its
// commands see the real cluster.
func withClassedRig(t *testing.T, classes string, test func(r *rig)) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		r, list := newRig(t), strings.Fields(classes)
		r.env.WrapAdmin, r.config.Master = nil, nil
		r.config.Chunkservers, r.config.Chunkserver = len(list), func(i int, c *chunkserver.Config) { c.Class = list[i] }
		r.start()
		time.Sleep(time.Second) // all have reported their disks
		test(r)
	})
}

// putChunks writes a file of n chunks of 1 MiB, and a last one that is too short to be coded.
func (r *rig) putChunks(path string, n int) {
	r.env.In = bytes.NewReader(bytes.Repeat([]byte{7}, n*dfs.MiB+10_000))
	r.ok("put", "-D", "dfs.blocksize=1m", "-", path)
}

// TestCodedFilesAreVisible follows a file with the code 3+2 on five chunkservers through their
// loss.
func TestCodedFilesAreVisible(t *testing.T) {
	withClassedRig(t, "default default default default default", func(r *rig) {
		ctx := r.t.Context()
		r.ok("mkdir", "/d")
		r.putChunks("/d/f", 5)
		r.putChunks("/d/old", 1)
		r.ok("policy", "set", "--after", "0", "--code", "3+2", "/d")
		r.ok("policy", "status", "--wait", "/d")
		r.ok("snapshot", "create", "/d", "s")
		r.ok("rm", "/d/old")
		time.Sleep(time.Minute)
		r.expectAll(
			typed{"admin fsck /", 0, "Total size: 20000 B Total files: 0 Total blocks (validated): 2"},
			typed{"admin fsck /", 0, "Average block replication: 3.0"},
			typed{"admin fsck /", 0, "Total size: 6291456 B Total files: 1 Total block groups (validated): 6"},
			typed{"admin fsck /", 0, "Average block group size: 5.0 Missing block groups: 0"},
			typed{"fsck /d -files -blocks", 0, "erasure-coded: policy=RS-3-2-1024k, 6 block(s): OK"},
			typed{"fsck /d/.snapshot/s/old -files -blocks", 0, "len=1048576 Live_repl=5 code=3+2"},
			typed{"fsck /d -storagepolicies", 0, "/d/f 5252880 bytes, 5 block(s) erasure-coded, 0 outside their class"},
			typed{"fileinfo /d/f", 0, "5 of 5 fragments valid"},
			typed{"setrep -w 2 /d/f", 0, "done"},
			typed{"setrep 3 /d/f", 0, "Replication 3 set"},
			typed{"admin report", 0, "Block groups: 6 Data: 6291456"},
			typed{"admin report --json", 0, `"coding":{"bytes":6291456,"chunks":6,"decodes":0,"degraded":0`},
			typed{"admin health --ignore no-backup", 0, "OK"},
		)

		// A page of one name has four chunks, so the file spans two.
		var found []client.Finding
		totals := must(r.root().Admin().Fsck(ctx, "/d", client.FsckOptions{PageSize: 1, ListStorage: true}, func(f client.Finding) error {
			found = append(found, f)
			return nil
		}))
		if len(found) != 1 || found[0].CodedChunks != 5 || totals.CodedFiles != 1 || totals.Fragments != 25 {
			r.t.Errorf("in pages: %+v, %+v", found, totals)
		}

		r.succeed(r.cluster.KillChunkserver(ctx, 0))
		time.Sleep(10 * time.Second)
		if _, out, _ := r.run("admin", "health"); strings.Contains(out, "rebuilt") {
			r.t.Errorf("while the chunkserver is only away: %s", out)
		}
		time.Sleep(2 * time.Minute)
		r.expectAll(
			typed{"admin fsck /", 0, "4 of 5 fragments are good, and the code 3+2 needs 3"},
			typed{"admin fsck /", 0, "Under-erasure-coded block groups: 6 (100.0 %)"},
			typed{"admin fsck / --json", 0, `"problem":"under-replicated","live":2,"want":3`},
			typed{"admin health", 1, "(6 of them erasure-coded); 6 coded chunks with a lost fragment that is not being rebuilt"},
		)

		r.succeed(r.cluster.KillChunkserver(ctx, 1))
		r.succeed(r.cluster.KillChunkserver(ctx, 2))
		time.Sleep(2 * time.Minute)
		r.expectAll(
			typed{"admin fsck /", 1, "of size 1048576 B: 2 of 5 fragments are good"},
			typed{"admin fsck /", 1, "To do: restart 127.0.0.10:7410, 127.0.0.11:7410, 127.0.0.12:7410 with the original disks"},
			typed{"admin fsck /", 1, "/d/.snapshot/s/old: MISSING chunk 0"},
			typed{"admin fsck /", 1, "Missing block groups: 6"},
			typed{"fsck /d -files", 1, "6 block(s): MISSING"},
			typed{"admin revert /d/f", 1, "No chunkserver has an equal replica"},
			typed{"admin health", 2, "6 chunks cannot be read"},
		)
		if _, out, _ := r.run("fsck", "/d"); strings.Contains(out, "revert") {
			r.t.Errorf("fsck advises a revert:\n%s", out)
		}

		for i := range 3 {
			r.succeed(r.cluster.StartChunkserver(ctx, i))
		}
		time.Sleep(time.Minute)
		r.expectAll(
			typed{"admin health --ignore no-backup", 0, "OK"},
			typed{"admin report --json", 0, `"decodes":0,"degraded":0`},
		)
	})
}

// A class that loses its chunkservers leaves its data elsewhere, and every report says so.
func TestClassesAreVisible(t *testing.T) {
	withClassedRig(t, "default default default ssd ssd ssd", func(r *rig) {
		r.ok("mkdir", "/d")
		r.ok("policy", "set", "--class", "ssd", "--after", "0", "/d")
		r.putChunks("/d/f", 0)
		r.expectAll(
			typed{"admin servers", 0, "Heartbeat Class"},
			typed{"admin servers --json", 0, `"class":"ssd"`},
			typed{"admin health --ignore no-backup", 0, "every chunk survives the loss of 2 chunkservers or 2 machines"},
			typed{"admin health --ignore no-backup --json", 0, `"survives":{"chunkservers":2,"machines":2,`},
			typed{"admin report", 0, "ssd: 3 of 3 datanodes live"},
			typed{"admin health --ignore no-backup", 0, "OK"},
		)
		r.succeed(r.cluster.KillChunkserver(r.t.Context(), 3))
		time.Sleep(3 * time.Minute)
		r.expectAll(
			typed{"admin report", 0, "1 of its blocks are elsewhere, and 1 of those cannot move"},
			typed{"fsck / -storagepolicies", 0, "/d/f 10000 bytes, 0 block(s) erasure-coded, 1 outside their class"},
			typed{"fsck /", 0, "Blocks outside their class: 1 (10000 B)"},
			typed{"admin health", 1, "1 chunk cannot move to the class ssd"},
			typed{"policy status /", 0, "/d/f"},
			typed{"admin health", 1, `1 storage policy cannot be carried out ("/d": `},
		)
	})
}

func TestAdviceForFragments(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		left      string // state/worth of each fragment of 2+2
		ownerless bool
		want      string
	}{
		{"live/whole dead/whole live/lost live/lost", false, "To do: restart h1 with the original disks."},
		{"dead/whole live/lost live/lost live/lost", false, "To do: restore the file from a backup, or remove it. Too few fragments survive"},
		{"live/whole live/damaged live/damaged live/lost", false, "corrupt in too many fragments: copy what you need, and replace the file."},
		{"live/whole live/stuck live/lost live/lost", false, "To do: leave the failed disk in place."},
		{"live/whole live/stuck dead/whole live/lost", false, "To do: restart h2 with the original disks. Leave the failed disk in place"},
		{"live/whole dead/whole live/lost live/lost", true, "dfs admin revert --give-up 00000000000000aa"},
	} {
		f := client.Finding{Path: "/f", Chunk: 0xaa, Problem: "missing", Code: client.Code{Data: 2, Parity: 2}, Ownerless: c.ownerless, Left: &client.Remains{}}
		for i, text := range strings.Fields(c.left) {
			state, worth, _ := strings.Cut(text, "/")
			f.Left.Replicas = append(f.Left.Replicas, client.Remnant{Addr: fmt.Sprint("h", i), State: state, Worth: worth})
		}
		r.staged.found = []client.Finding{f}
		r.expect("admin fsck /", 0, c.want)
	}
}

func TestAdviceForAReplicaOfALostStripe(t *testing.T) {
	r := newRig(t)
	left := &client.Remains{Replicas: []client.Remnant{{Addr: "h", State: "live", Worth: "lost"}}, Revertible: true}
	r.staged.found = []client.Finding{{Path: "/f", Chunk: 0xaa, Problem: "missing", Code: client.Code{Data: 2, Parity: 2}, Left: left}}
	r.expect("admin fsck /", 0, "repeat the restore. To use it as it is: dfs admin revert /f")
}

// Each of HDFS's commands changes only its own part of a policy.
func TestHDFSPolicyCommands(t *testing.T) {
	withClassedRig(t, "default default default default default archive", func(r *rig) {
		r.placeFiles("/d/f", "/d/sub/g")
		has := func(dir string, want *client.Policy) {
			r.t.Helper()
			var own *client.Policy
			if p := must(r.root().Admin().PolicyAt(r.t.Context(), dir)); p != nil && !p.Inherited {
				own = &p.Policy
			}
			if diff := cmp.Diff(want, own); diff != "" {
				r.t.Errorf("the policy of %s (-want +got):\n%s", dir, diff)
			}
		}
		r.expectAll(
			typed{"ec -listPolicies", 0, "[Name=RS-3-2-1024k, Schema=[ECSchema=[Codec=rs, numDataUnits=3, numParityUnits=2]], CellSize=1048576, Id=2], State=ENABLED"},
			typed{"ec -listCodecs", 0, "RS-LEGACY ["},
			typed{"ec -enablePolicy -policy RS-3-2-1024k", 0, "Erasure coding policy RS-3-2-1024k is enabled"},
			typed{"ec -verifyClusterSetup -policy RS-3-2-1024k XOR-2-1-1024k", 0, "can support EC policies: RS-3-2-1024k, XOR-2-1-1024k"},
			typed{"ec -verifyClusterSetup", 1, "9 chunkservers of one class are required"},
			typed{"ec -getPolicy -path /d", 0, "The erasure coding policy of /d is unspecified"},
			typed{"ec -getPolicy -path /nope", 1, "No such file"},
			typed{"ec -getPolicy /d", 255, "Usage"},
			typed{"ec -setPolicy -path /d", 1, "the code 6+3 needs 9 chunkservers"},
			typed{"ec -setPolicy -path /d -policy XOR-2-1-1024k", 1, "--less-redundancy"},
			typed{"ec -setPolicy -path /d -policy RS-40-2-1024k", 1, "use 2 to 12"},
			typed{"ec -setPolicy -path /d -policy 3+2", 1, "not an erasure coding policy"},
			typed{"ec -setPolicy -path /d -policy RS-3-2-1024k -replicate", 255, "cannot be combined"},
			typed{"ec -setPolicy -path /d/f -policy RS-3-2-1024k", 1, "only directories have policies"},
			typed{"storagepolicies -listPolicies", 0, "BlockStoragePolicy{ALL_SSD:12, storageTypes=[SSD]"},
			typed{"storagepolicies -getStoragePolicy -path /d", 0, "The storage policy of /d is unspecified"},
			typed{"storagepolicies -setStoragePolicy -path /d -policy ONE_SSD", 1, "mixes types of storage"},
			typed{"storagepolicies -setStoragePolicy -path /d -policy ALL_SSD", 1, "no chunkserver is in the class ssd"},
			typed{"storagepolicies -setStoragePolicy -path /d -policy cold", 0, "Set storage policy cold on /d"},
			typed{"storagepolicies -getStoragePolicy -path /d/f", 0, "BlockStoragePolicy{COLD:2,"},
			typed{"storagepolicies -satisfyStoragePolicy -path /d", 0, "Scheduled blocks"},
		)
		has("/d", &client.Policy{Class: "archive", IdleClass: "archive", After: 24 * time.Hour})
		r.expect("storagepolicies -unsetStoragePolicy -path /d", 0, "Unset storage policy from /d")
		has("/d", nil)

		r.ok("policy", "set", "--class", "archive", "--idle-class", "default", "--after", "1h", "--replication", "3", "/d")
		replicated := client.Policy{Class: "archive", IdleClass: "default", After: time.Hour, Replication: 3}
		coded := replicated
		coded.Code = client.Code{Data: 3, Parity: 2}
		r.expectAll(
			typed{"ec -setPolicy -path /d -policy RS-3-2-1024k", 0, "Set RS-3-2-1024k erasure coding policy on /d"},
			typed{"ec -setPolicy -path /d/sub -replicate", 0, "Set replication erasure coding policy on /d/sub"},
			typed{"--masters 127.0.0.1:7400 ec -getPolicy -path /d/f", 0, "RS-3-2-1024k"},
			typed{"ls -e /d", 0, "RS-3-2-1024k"},
			typed{"ls -e /d/sub", 0, "Replicated"},
			typed{"count -e /d", 0, "EC:RS-3-2-1024k /d"},
		)
		has("/d", &coded)
		has("/d/sub", &replicated)
		r.expect("ec -unsetPolicy -path /d/sub", 0, "Unset erasure coding policy from /d/sub")
		has("/d/sub", nil)
		r.expect("storagepolicies -setStoragePolicy -path /d -policy HOT", 0, "Set storage policy HOT")
		coded.Class, replicated.Class = "default", "default"
		has("/d", &coded)
		r.expect("ec -unsetPolicy -path /d", 0, "Unset")
		has("/d", &replicated)
	})
}
