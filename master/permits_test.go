package master

import (
	"strings"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// localPermit returns the permit that a leader gives an ordinary local user for one inode.
func localPermit(t *testing.T, m *Master) uint64 {
	t.Helper()
	who := auth.Identity{Role: auth.Client, ID: "uid-1000"}
	user := &auth.Peer{Identity: who, Member: who.String(), Local: true, Users: auth.Users{First: 1000, Last: 1000, Groups: []uint32{1000}}}
	reply := &dfsv1.AttrReply{Attr: &dfsv1.Attr{Inode: 7}}
	m.leader.Load().authz.AddPermits(rpc.WithCaller(t.Context(), user), &dfsv1.GetAttrRequest{}, reply)
	if reply.GetAttr().GetPermit() == 0 {
		t.Fatal("the reply has no permit")
	}
	return reply.GetAttr().GetPermit()
}

// joinMaster starts another master in a directory that has nothing of the first one's.
func (w *world) joinMaster(host string) *Master {
	w.t.Helper()
	cfg := w.cfg
	cfg.Dir, cfg.Listen, cfg.Network, cfg.Masters = w.t.TempDir(), host+":7000", w.net.Host(host), []string{w.m.Addr()}
	if err := Join(cfg.Dir, w.m.ClusterID(), 0); err != nil {
		w.t.Fatal(err)
	}
	m, err := New(cfg)
	if err == nil {
		err = m.Start(w.ctx())
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return m
}

// Without TLS, each master had its own secret, so open files failed at a change of leader.
func TestLocalPermitsOutlastTheLeader(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		before := localPermit(t, w.m)
		second, third := w.joinMaster("second"), w.joinMaster("third")
		defer second.Close()
		defer third.Close()
		w.eventually("all masters vote", time.Minute, func() bool { return second.Votes() && third.Votes() })
		w.m.Kill()
		w.eventually("another master leads", time.Minute, func() bool { return second.Leads() || third.Leads() })
		next := second
		if third.Leads() {
			next = third
		}
		if after := localPermit(t, next); after != before {
			t.Errorf("the permit has changed from %x to %x", before, after)
		}
	})
}

func TestLocalPermitsOutlastARestore(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		before := localPermit(t, w.m)
		w.restore(w.backupFile())
		if after := localPermit(t, w.m); after != before {
			t.Errorf("the permit has changed from %x to %x", before, after)
		}
	})
}

func TestPermitSecretIsNoSetting(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		v, err := w.m.fsm.View()
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		secret, err := permitSecret(v)
		if err != nil || secret == "" {
			t.Fatalf("secret %q: %v", secret, err)
		}
		list, err := w.client.ListSettings(w.ctx(), &dfsv1.ListSettingsRequest{})
		if err != nil || strings.Contains(list.String(), secret) {
			t.Errorf("the settings are %v, %v", list, err)
		}
		set, err := w.client.SetSettings(w.ctx(), &dfsv1.SetSettingsRequest{
			Values: []*dfsv1.SetSettingsRequest_Value{{Name: permitSecretName, Value: "known"}},
		})
		if err != nil || set.GetRefusal() == "" {
			t.Errorf("setting the secret: %v, %v", set, err)
		}
	})
}
