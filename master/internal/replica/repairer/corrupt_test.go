package repairer

import (
	"fmt"
	"testing"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestRepairInPlace(t *testing.T) {
	table(t, map[string]string{
		"corrupt corrupt stale":           "asked 2, still corrupt 0, failed 0",
		"corrupt corrupt+rotten":          "asked 2, still corrupt 1, failed 1",
		"corrupt+!Verify corrupt":         "asked 2, still corrupt 1, failed 1",
		"corrupt corrupt+away":            "asked 1, still corrupt 1, failed 0",
		"corrupt whole":                   "asked 0, still corrupt 1, failed 0",
		"corrupt draining":                "asked 0, still corrupt 1, failed 0",
		"stripe: corrupt corrupt missing": "asked 0, still corrupt 2, failed 0",
	}, func(f *fixture) string {
		failed := f.r.repairCorruptChunks(f.ctx)
		for _, call := range f.Seen("Verify") {
			req, _ := call.Request.(*dfsv1.ChunkStatRequest)
			expect(f, "the server is to repair its replica", req.GetMend(), true)
			expect(f, "tasks for the repaired chunk", f.queued(), btoi(len(f.staying) < dfs.DefaultReplication))
		}
		corrupt := btoi(f.defectsOf(1) != 0) + btoi(f.defectsOf(2) != 0)
		return fmt.Sprintf("asked %d, still corrupt %d, failed %d", f.calls("Verify"), corrupt, failed)
	})
}

func TestReportOfCorruptionIsVerifiedOnce(t *testing.T) {
	type result struct {
		verifications int
		defects       Defect
	}
	table(t, map[string]result{
		"whole":                     {1, 0},
		"rotten":                    {1, DefectCorrupt},
		"rotten+!Verify":            {1, 0},
		"corrupt":                   {0, DefectCorrupt},
		"stray+rotten whole":        {0, 0},
		"coded: rotten whole whole": {1, DefectCorrupt},
	}, func(f *fixture) result {
		for range 2 {
			f.r.VerifyReplica(f.id, 1, "bad checksum")
			f.Sleep(0)
		}
		return result{f.calls("Verify"), f.defectsOf(1)}
	})
}

func TestOnlyAMemberIsRecordedAsCorrupt(t *testing.T) {
	with(t, "whole whole whole", func(f *fixture) {
		f.r.RecordCorrupt(f.id, 4)
		expect(f, "the defects of another server", f.defectsOf(4), 0)
		f.r.RecordCorrupt(f.id, 1)
		expect(f, "the defects of a member", f.defectsOf(1), DefectCorrupt)
		expect(f, "tasks", f.queued(), 1)
	})
}
