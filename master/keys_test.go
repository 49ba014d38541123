package master

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// makeKey makes a key for a user, who has no other.
func (w *world) makeKey(uid uint32, life time.Duration) string {
	w.t.Helper()
	r, err := w.client.MakeKey(w.ctx(), &dfsv1.MakeKeyRequest{Caller: &dfsv1.Caller{Uid: uid}, Nonce: bytes.Repeat([]byte{1}, 32), LifeMs: life.Milliseconds()})
	if err != nil {
		w.t.Fatal(err)
	}
	return r.GetKey().GetId()
}

// TestEndedKeysGo: an expired key is deleted even if its user creates no other.
func TestEndedKeysGo(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.close()
		short, long := w.makeKey(1000, time.Minute), w.makeKey(1001, 2*time.Hour)
		time.Sleep(time.Hour + time.Minute)
		v, err := w.m.fsm.View()
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		for id, want := range map[string]bool{short: false, long: true} {
			if record, err := v.Key(id); err != nil || (record != nil) != want {
				t.Errorf("key %s: %v, %v", id, record, err)
			}
		}
	})
}

// TestKeysOfAnOpenClusterEnd: while no certificate was required, any peer could create a key for
// root.
func TestKeysOfAnOpenClusterEnd(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, func(c *Config) { c.KeyDir, c.Insecure = t.TempDir(), true })
		defer w.close()
		id := w.makeKey(0, time.Hour)
		for _, insecure := range []bool{true, false} {
			w.cfg.Insecure = insecure
			w.restart(false)
			l, err := w.m.lead()
			if err != nil {
				t.Fatal(err)
			}
			v, err := l.View()
			if err != nil {
				t.Fatal(err)
			}
			_, why, err := l.keys.Lookup(v, id)
			v.Close()
			if err != nil || strings.Contains(why, "without a certificate") == insecure {
				t.Errorf("insecure %v: %q, %v", insecure, why, err)
			}
		}
	})
}
