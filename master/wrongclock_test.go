package master

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/suite"
	"dfs/internal/trash"
	dfsv1 "dfs/proto/dfs/v1"
)

// A jump of the only machine's clock deleted keys and uploads.
func TestJumpDeletesNothing(t *testing.T) {
	suite.Long(t)
	var ahead atomic.Int64
	inBubble(t, func(t *testing.T, w *world) {
		ann, key := &dfsv1.Caller{Uid: 1000}, w.makeKey(1000, 24*time.Hour)
		upload, checkpoint := fmt.Sprintf("/b/.s3-uploads-1000/%032x-0", 1), trash.Root("ann")+"/"+trash.CheckpointName(time.Now())
		w.place(1000, upload+"/data", checkpoint+"/f")
		w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path(upload), Mode: new(uint32(0o700))}))
		ahead.Store(int64(365 * 24 * time.Hour))
		w.check(w.client.MakeKey(w.ctx(), &dfsv1.MakeKeyRequest{Caller: ann, Nonce: bytes.Repeat([]byte{2}, 32), LifeMs: time.Hour.Milliseconds()}))
		const allJobsRun = time.Hour + time.Minute
		time.Sleep(allJobsRun)
		w.check(nil, w.m.Close())
		time.Sleep(11 * time.Hour) // the doubt must last, and time is cheap while no master runs
		w.start()
		time.Sleep(allJobsRun)
		ahead.Store(0)
		w.wantThere(true, upload, checkpoint)
		w.check(w.client.RemoveKey(w.ctx(), &dfsv1.RemoveKeyRequest{Caller: ann, Id: key}))
	}, func(c *Config) {
		c.SessionTTL, c.TrashInterval, c.uploadSearchEvery = 24*time.Hour, 7*24*time.Hour, 20*time.Minute
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
}

// After the clock was set back, an idle master made a backup each minute, which displaced the
// hourly ones.
func TestBackupFromTheFutureCausesOneMore(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		dir := t.TempDir()
		w.check(w.client.CloseSession(w.ctx(), &dfsv1.CloseSessionRequest{Session: w.session}))
		time.Sleep(time.Minute)
		future := fmt.Sprintf("dfs-%s-%020d-20900101T000000Z.backup", w.m.ClusterID(), w.m.db.Applied())
		w.check(nil, os.WriteFile(filepath.Join(dir, future), nil, 0o600))
		for range 3 {
			w.check(w.m.backupIfDue(t.Context(), dir))
			time.Sleep(time.Minute)
		}
		if all, err := os.ReadDir(dir); len(all) != 2 {
			t.Errorf("the backups are %v, %v", all, err)
		}
	})
}
