package testcluster

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/internal/trash"
	"dfs/master"
)

// The checkpoints in an old backup had all expired, so the leader deleted them right after the
// restore, before anyone could fetch a file.
func TestRestoredTrashWaits(t *testing.T) {
	suite.Long(t)
	const interval = 5 * time.Minute
	bubble.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) // a restore takes its index from the date
		ctx := context.WithoutCancel(t.Context())
		cl, err := Start(ctx, Config{Dir: t.TempDir(), Chunkservers: 1, Master: func(c *master.Config) { c.TrashInterval = interval }})
		check(t, err)
		defer cl.Close()
		a := &aging{ctx: ctx, t: t, cl: cl, c: cl.admin(ctx, t)}
		defer a.c.Close()
		checkpoint, file := []string{trash.Root("ann") + "/" + trash.CheckpointName(time.Now())}, filepath.Join(cl.cfg.Dir, "backup")
		check(t, a.c.MkdirAll(ctx, checkpoint[0], 0o700))
		takeBackup(ctx, t, cl, file)
		a.wantAfter(interval+time.Minute, checkpoint, client.ErrNotExist)

		restoreMaster(ctx, t, cl, file) // takes two minutes
		a.wantAfter(0, checkpoint, nil)
		a.restartMaster(0) // neither ends the wait nor begins it again
		a.wantAfter(2*time.Minute, checkpoint, nil)
		a.wantAfter(2*time.Minute, checkpoint, client.ErrNotExist)
	})
}
