package repairer

import (
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// A setup describes a chunk and its servers in one line:
//
//	pinned !Activate: whole corrupt+leaving dead stray
//
// The optional words before the colon are traits of the chunk or the cluster, and !METHOD makes all
// calls of a method fail. Each word after it describes one server, counting from 1, with one or
// more traits. A server is a member unless it has the trait "stray" or "other". There are at least
// four servers, and the chunk should have three replicas. A stripe has two data fragments.

// prepare builds the state that a setup describes.
func (f *fixture) prepare(setup string) {
	general, servers, found := strings.Cut(setup, ":")
	if !found {
		general, servers = "", setup
	}
	words, traits := strings.Fields(servers), strings.Fields(general)
	f.AddServers(max(4, len(words)))
	without := func(traits ...string) (ids []dfs.ServerID) {
		for i, word := range words {
			if !slices.ContainsFunc(strings.Split(word, "+"), func(t string) bool { return slices.Contains(traits, t) }) {
				ids = append(ids, dfs.ServerID(i+1))
			}
		}
		return ids
	}
	f.staying = without("stray", "other", "leaving")
	f.addChunk(traits, without("stray", "other", "joining"), without("stray", "other"))
	for i, word := range words { // deaths come first, because they would affect the other traits
		if strings.Contains(word, "dead") {
			f.kill(f.Servers()[i])
		}
	}
	f.change(strings.ReplaceAll(servers, "dead", "whole"))
	for _, trait := range traits {
		f.applyToChunk(trait)
	}
}

func (f *fixture) addChunk(traits []string, upToDate, members []dfs.ServerID) {
	has := func(trait string) bool { return slices.Contains(traits, trait) }
	file := replicatest.File{Servers: upToDate, Replication: 3, Unborn: has("unborn")}
	if has("single") {
		file.Replication = 1
	}
	f.id = f.AddFile(file)[0]
	f.stored = f.id
	if !has("fresh") {
		f.Fleet.Leases.Forget(f.id)
	}
	switch {
	case has("coded"):
		f.stored = f.AddStripe(f.id, 2, members...)
	case has("stripe"):
		f.stored = f.AddStripe(f.id, 2, members...)
		f.id = f.stored
	case len(members) > len(upToDate):
		f.SetReplicas(f.id, members...)
	}
}

func (f *fixture) applyToChunk(trait string) {
	switch rec := f.record(); trait {
	case "unborn", "single", "fresh", "coded", "stripe": // addChunk has applied these
	case "large":
		f.PartialScans = true
	case "pinned":
		f.Pin(f.id)
		_, _, err := f.r.configs.Activate(f.ctx, f.id)
		f.Must(err)
	case "inactive":
		f.SetReplicas(f.id, rec.Replicas...)
	case "leased":
		_, _, err := f.Fleet.Leases.Grant(f.id, rec.Inode, rec.Version, 1)
		f.Must(err)
	case "dirty": // it has unsynced data, but no lease
		f.Fleet.Leases.RecordUnsynced(f.id, rec.Inode, 1)
	case "encoding":
		f.BeginStripe(f.id, 2, 1, 2, 3)
	case "converting":
		_, err := f.r.Spare(f.id, nil)
		f.Must(err)
	case "deleted":
		f.Truncate(f.id, 0)
	case "ssd":
		f.Apply(&dfsv1.Command{Op: &dfsv1.Command_Class{Class: &dfsv1.ClassCommand{Chunk: uint64(f.id), Class: trait}}})
	default:
		f.Hook(strings.TrimPrefix(trait, "!"), unavailable())
	}
}

// change gives the servers further traits. It does not change the configuration.
func (f *fixture) change(servers string) {
	for i, word := range strings.Fields(servers) {
		for trait := range strings.SplitSeq(word, "+") {
			f.applyToServer(f.Servers()[i], trait)
		}
	}
}

func (f *fixture) applyToServer(s *replicatest.Server, trait string) {
	register := func(change func(*replicatest.Profile)) {
		s.Set(change)
		s.Register()
	}
	switch trait {
	case "whole", "other", "leaving":
	case "dead":
		f.kill(s)
	case "away": // it has no heartbeat stream, but would answer calls
		s.Disconnect()
	case "silent": // it is still live, but its serving lease has expired
		s.Set(func(p *replicatest.Profile) { p.Silent = true })
		f.Sleep(f.ServingLease)
	case "unreported":
		s.Hook("Report", unavailable())
		f.Fleet.InvalidateReport(s.ID)
	case "slow":
		f.r.RecordSlow(s.ID, []dfs.ChunkID{f.id})
	case "draining":
		s.Drain()
	case "full":
		s.Fill(0)
	case "half": // its disk is half full
		s.Fill(512 * dfs.GiB)
	case "restarted":
		s.Restart()
	case "rebooted":
		register(func(p *replicatest.Profile) { p.Rebooted = true })
	case "lacksDisk":
		register(func(p *replicatest.Profile) { p.MayLackWrites = true })
	case "ssd":
		register(func(p *replicatest.Profile) { p.Class = trait })
	case "rackB", "rackC":
		register(func(p *replicatest.Profile) { p.Rack = trait })
	case "!Stat", "!Verify":
		s.Hook(trait[1:], unavailable())
	default:
		f.applyToReplica(s, trait)
	}
}

func (f *fixture) applyToReplica(s *replicatest.Server, trait string) {
	// The leader knows these defects.
	known := map[string]Defect{
		"unsynced": DefectUnsynced, "corrupt": DefectCorrupt, "readonly": DefectReadOnly, "stale": DefectStale, "missing": DefectMissing,
	}
	// The leader learns of these traits, and of "gone", only if it asks the server.
	hidden := map[string]func(*dfsv1.ReplicaState){
		"rotten":     func(r *dfsv1.ReplicaState) { r.State = "corrupt" },
		"torn":       func(r *dfsv1.ReplicaState) { r.Torn = true },
		"unusable":   func(r *dfsv1.ReplicaState) { r.Unusable = true },
		"discarded":  func(r *dfsv1.ReplicaState) { r.Discarded = true },
		"oldDisk":    func(r *dfsv1.ReplicaState) { r.Old = true },
		"failedDisk": func(r *dfsv1.ReplicaState) { r.DiskFailed = true },
		"hung":       func(r *dfsv1.ReplicaState) { r.DiskHung = true },
		"writable":   func(r *dfsv1.ReplicaState) { r.DiskWritable = true },
		"oldSeq":     func(r *dfsv1.ReplicaState) { r.Seq-- },
		"oldVersion": func(r *dfsv1.ReplicaState) { r.Version, r.LastVersion = r.GetVersion()-1, r.GetLastVersion()-1 },
		"empty":      func(r *dfsv1.ReplicaState) { r.LastVersion, r.Seq = 0, 0 },
		"noHeader":   func(r *dfsv1.ReplicaState) { r.Fragment = nil },
		"fragment1":  func(r *dfsv1.ReplicaState) { r.Fragment = &dfsv1.FragmentHeader{Index: 1} },
		"fragment3":  func(r *dfsv1.ReplicaState) { r.Fragment = &dfsv1.FragmentHeader{Index: 3} },
	}
	switch first := dfs.Version(f.record().Birth); {
	case trait == "joining", trait == "written":
		s.Put(f.id, replicatest.Valid(first, replicatest.Length))
	case trait == "stray":
		s.Put(f.id, replicatest.Valid(first, replicatest.Length))
		f.r.RecordStray(f.id, repairplan.Stray{Server: s.ID, Version: first})
	case trait == "gone":
		s.Put(f.stored, nil)
	case known[trait] != 0:
		f.r.Defects.Update(f.stored, s.ID, known[trait], 0)
	case hidden[trait] != nil:
		s.Edit(f.stored, hidden[trait])
	default:
		f.t.Fatalf("a server cannot have the trait %q", trait)
	}
}
