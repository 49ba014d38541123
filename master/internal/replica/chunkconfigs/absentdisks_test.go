package chunkconfigs

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// lacksDisk restarts servers without one of their disks.
func lacksDisk(ids ...dfs.ServerID) step {
	return func(r *rig) {
		for _, id := range ids {
			r.Server(id).Set(func(p *replicatest.Profile) { p.MayLackWrites = true })
			r.Server(id).Restart()
		}
	}
}

// A sync needs every replica, so one member without a log shows that nothing was synced. That holds
// only if it still has the disks on which the log would be.
func TestLeaseOfAnUnbornChunkBesideAbsentDisks(t *testing.T) {
	diskReplaced := func(r *rig) {
		r.Apply(&dfsv1.Command{Op: &dfsv1.Command_ServerEvent{ServerEvent: &dfsv1.ServerEventCommand{Server: 2, DisksChanged: true}}})
	}
	each(t, map[string]outcome{
		"a member has kept its disks": {lacksDisk(1, 3), nil},
		"that member has a new disk":  {all(diskReplaced, lacksDisk(1, 3)), dfserr.ErrNoReplica},
		"all members lack a disk":     {lacksDisk(1, 2, 3), dfserr.ErrNoReplica},
	}, func(r *rig, tc outcome) {
		r.id = r.AddFile(replicatest.File{Servers: servers{1, 2, 3}, Unborn: true})[0]
		r.do(tc.prepare)
		r.wantErr(r.acquire(), tc.err)
	})
}
