package repairer

import (
	"fmt"
	"testing"

	"dfs/master/internal/replica/repairplan"
)

func TestCopyReplacesSlowMember(t *testing.T) {
	table(t, map[string]string{
		"slow whole whole":                   "from 2: 2 3 4",
		"whole slow whole":                   "from 3: 1 3 4",
		"slow slow whole":                    "from 3: 1 3 4",
		"single: slow other+full other+full": "from 1: 1 4",
		"slow whole joining":                 "from 2: 1 2 3 4",
		"slow+rackB whole whole":             "nothing",
		"slow whole whole other+full":        "nothing",
		"slow whole whole other+ssd":         "nothing",
		"slow whole whole stray+slow":        "nothing",
		"slow whole away":                    "nothing",
	}, func(f *fixture) string {
		commands := f.next()
		if len(commands) == 0 || commands[0].Kind != repairplan.Copy {
			return "nothing"
		}
		f.r.execute(f.ctx, commands[0])
		return fmt.Sprintf("from %d: %s", uint64(commands[0].Source), f.copied(4, nil))
	})
}

func TestSlowMemberStaysIfOthersFail(t *testing.T) {
	for meanwhile, want := range map[string]string{"whole whole away": "1 2 3 (4)", "whole whole corrupt": "1 2 4", "whole unsynced unsynced": "1 2 3 4"} {
		with(t, "slow whole whole", func(f *fixture) {
			f.r.execute(f.ctx, f.command())
			f.change(meanwhile)
			expect(f, "members after "+meanwhile, f.copied(4, nil), want)
		})
	}
}

func TestNewChunkLeavesSlowMemberWithoutCopy(t *testing.T) {
	table(t, map[string]bool{
		"unborn: slow gone gone":       true,
		"unborn: slow written written": false,
		"unborn: slow !Stat !Stat":     false,
		"slow gone gone":               false,
	}, func(f *fixture) bool {
		f.r.execute(f.ctx, f.command())
		return !f.Records.HasReplica(f.id, 1)
	})
}

func TestIdleSlowReplicaStays(t *testing.T) {
	with(t, "slow whole whole", func(f *fixture) {
		f.scan()
		expect(f, "tasks after a scan", f.queued(), 1)
		f.Sleep(slowReplicaTTL)
		f.r.expireSlow()
		expect(f, "tasks without further writes", f.queued(), 0)
	})
}

func TestLongCopyReplacesSlowMember(t *testing.T) {
	with(t, "slow whole whole", func(f *fixture) {
		f.r.execute(f.ctx, f.command())
		f.Sleep(slowReplicaTTL)
		f.r.expireSlow()
		expect(f, "members", f.copied(4, nil), "2 3 4")
	})
}

func TestOnlyNewSlowChunksSkipTheCopy(t *testing.T) {
	table(t, map[string]bool{
		"unborn: slow gone gone":    true,
		"unborn: written gone gone": false,
		"slow gone gone":            false,
	}, func(f *fixture) bool {
		return f.r.awaitsFirstWrite(f.ctx, repairplan.Command{Chunk: f.id, Source: 2}, f.record())
	})
}

// The leader learns only from its last question that the source's log has lost its end.
func TestSlowMemberStaysIfSourceIsTorn(t *testing.T) {
	with(t, "whole restarted restarted", func(f *fixture) {
		f.change("slow")
		f.r.execute(f.ctx, f.command())
		f.change("whole torn torn")
		expect(f, "members", f.copied(4, nil), "1 2 3 4")
	})
}
