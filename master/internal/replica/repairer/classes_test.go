package repairer

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
)

func TestStanding(t *testing.T) {
	table(t, map[string]repairplan.Standing{
		"ssd: ssd ssd ssd":                      repairplan.InClass,
		"ssd ssd ssd other+ssd":                 repairplan.InClass,
		"ssd: ssd ssd whole other+ssd":          repairplan.Movable,
		"ssd: ssd ssd whole other+ssd+full":     repairplan.ClassFull,
		"ssd: ssd ssd whole other+ssd+draining": repairplan.TooFewServers,
		"coded ssd: whole whole whole":          repairplan.NoServers,
	}, func(f *fixture) repairplan.Standing {
		standing := f.r.Standing(f.id, f.record(), replicatest.Length)
		expect(f, "it is outside", f.r.IsOutside(f.record(), f.Fleet.States()), standing != repairplan.InClass)
		counts := f.scan().Outside["ssd"]
		expect(f, "a scan counts it", counts.Chunks == 1, standing != repairplan.InClass)
		expect(f, "a scan counts it as stuck", counts.Stuck == 1, standing > repairplan.Movable)
		return standing
	})
	with(t, "ssd: ssd ssd whole other+ssd+away", func(f *fixture) {
		expect(f, "while a server is away", f.r.Standing(f.id, f.record(), 1), repairplan.ServersAway)
		f.kill(f.Server(4))
		expect(f, "once it is dead", f.r.Standing(f.id, f.record(), 1), repairplan.TooFewServers)
	})
}

func TestUnsteadyChunkIsNotRelocated(t *testing.T) {
	table(t, map[string]int{
		"single ssd: whole other+ssd":            1,
		"single ssd unborn: whole other+ssd":     0,
		"single ssd encoding: whole other+ssd":   0,
		"single ssd converting: whole other+ssd": 0,
	}, func(f *fixture) int { return len(f.next()) })
}

func TestChunkIsRelocatedOnceItIsBorn(t *testing.T) {
	with(t, "single ssd unborn fresh: whole other+ssd", func(f *fixture) {
		f.start(2 * time.Second)
		f.Must(f.Records.MarkBorn(f.ctx, f.id, f.record()))
		f.Sleep(outsideScanEvery)
		expect(f, "orders", f.calls("CopyReplica"), 1)
	})
}

func TestChoosePrefersTheClass(t *testing.T) {
	with(t, "whole other+ssd", func(f *fixture) {
		expect(f, "servers", f.r.Choose("ssd", placement.Request{Chunk: f.id, Replicas: 1}), []dfs.ServerID{2})
	})
}
