package main

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/trash"
	"dfs/master"
)

// expunge judged a checkpoint by its name and the leader's clock alone. That deleted it early if
// Hadoop had named it in local time, or if the only machine had started with its clock ahead.
func TestExpungeDeletesNothingEarly(t *testing.T) {
	var ahead atomic.Int64
	r := newRig(t)
	r.config.Master = func(c *master.Config) {
		c.Clock = func() time.Time { return recordedAt.Add(time.Duration(ahead.Load())) }
	}
	r.setTrashInterval("1h")
	file := trash.CheckpointName(recordedAt.Add(-8*time.Hour)) + "/f"
	r.placeFiles(rootTrash + "/" + file)
	r.ok("expunge")
	r.wantFiles(rootTrash, file)

	err := r.cluster.KillMaster(t.Context())
	ahead.Store(int64(365 * 24 * time.Hour))
	if err := errors.Join(err, r.cluster.StartMaster(t.Context())); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { // until the leader has heard that its chunkservers do not vote
		if code, _, errOut := r.run("expunge"); code != 0 {
			return errors.New(errOut)
		}
		return nil
	})
	r.wantFiles(rootTrash, file)
}
