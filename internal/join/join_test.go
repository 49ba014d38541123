package join_test

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

func membership(t *testing.T, cluster dfs.ClusterID, masters ...string) *join.Membership {
	t.Helper()
	return &join.Membership{Masters: masters, Holder: holder(t, authority(t, cluster), cluster, auth.Client, time.Now(), time.Hour)}
}

func authority(t *testing.T, cluster dfs.ClusterID) *auth.CA {
	t.Helper()
	ca, err := auth.NewCA(cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func holder(t *testing.T, ca *auth.CA, cluster dfs.ClusterID, role auth.Role, made time.Time, life time.Duration) *auth.Holder {
	t.Helper()
	h, err := ca.Admit(auth.Identity{Cluster: cluster, Role: role, ID: "ws1", Admission: 1}, made, life)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// members renews certificates.
type members struct {
	dfsv1.UnimplementedMembersServer
	ca    *auth.CA
	guard *auth.Guard
}

func (s members) Renew(ctx context.Context, r *dfsv1.RenewRequest) (*dfsv1.JoinReply, error) {
	who, err := s.guard.Renews(rpc.Caller(ctx))
	if err != nil {
		return nil, err
	}
	if r.GetUsers() != "" {
		who.Users = r.GetUsers()
	}
	cert, err := s.ca.Issue(who, r.GetPublicKey(), time.Now(), 90*24*time.Hour)
	return &dfsv1.JoinReply{Certificate: cert, Ca: s.ca.Certificate()}, err
}

// TestKeep: an invalid certificate is renewed as soon as a master is available, whether it has
// expired or was issued by a clock that was ahead.
func TestKeep(t *testing.T) {
	for name, made := range map[string]time.Duration{"ended": -2 * time.Hour, "of a clock that was ahead": 1000 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ca, network := authority(t, 1), memnet.New()
				own := holder(t, ca, 1, auth.Master, time.Now(), 200*time.Hour)
				m := &join.Membership{Masters: []string{"m:1"}, Holder: holder(t, ca, 1, auth.Client, time.Now().Add(made), time.Hour)}
				ctx, cancel := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				wg.Go(func() { m.Keep(ctx, network.Host("c"), 0, func(error) {}) })
				time.Sleep(5 * time.Minute)
				guard := auth.NewGuard(own, false)
				s := rpc.NewServer(rpc.ServerOptions{TLS: own.Server(), Guard: guard})
				dfsv1.RegisterMembersServer(s, members{ca: ca, guard: guard})
				lis, err := network.Host("m").Listen(ctx, "m:1")
				if err != nil {
					t.Fatal(err)
				}
				wg.Go(func() { _ = s.Serve(lis) }) // it ends with Stop
				time.Sleep(time.Hour)
				if from, until := m.Holder.Validity(); time.Now().Before(from) || time.Now().After(until) {
					t.Errorf("it counts from %v to %v, now it is %v", from, until, time.Now())
				}
				// A certificate is valid from an hour before it was issued.
				if from, _ := m.Holder.Validity(); name == "ended" && time.Since(from) < 115*time.Minute {
					t.Errorf("it took until %v", from.Add(time.Hour))
				}
				cancel()
				s.Stop()
				wg.Wait()
			})
		})
	}
}

// TestKeepAfterASleep: a machine whose certificate expired during a suspend renews it on resuming,
// without waiting for a long timer.
func TestKeepAfterASleep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ca, network := authority(t, 1), memnet.New()
		own := holder(t, ca, 1, auth.Master, time.Now(), 200*time.Hour)
		guard := auth.NewGuard(own, false)
		s := rpc.NewServer(rpc.ServerOptions{TLS: own.Server(), Guard: guard})
		dfsv1.RegisterMembersServer(s, members{ca: ca, guard: guard})
		lis, err := network.Host("m").Listen(t.Context(), "m:1")
		if err != nil {
			t.Fatal(err)
		}
		m := &join.Membership{Masters: []string{"m:1"}, Holder: holder(t, ca, 1, auth.Client, time.Now(), 100*time.Hour)}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = s.Serve(lis) }) // it ends with Stop
		wg.Go(func() { m.Keep(ctx, network.Host("c"), 0, func(err error) { t.Error(err) }) })
		time.Sleep(5 * time.Minute)
		// Timers stop during a suspend, so simulate one by only expiring the certificate.
		if err := m.Holder.Replace(holder(t, ca, 1, auth.Client, time.Now().Add(-2*time.Hour), time.Hour)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		if ends := m.Holder.Ends(); time.Now().After(ends) {
			t.Errorf("15 s later the certificate is still that which ended on %v", ends)
		}
		cancel()
		s.Stop()
		wg.Wait()
	})
}

// TestFind: a program finds the certificate for the masters that it dials, whatever else is in the
// directory.
func TestFind(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "login")
	if m, err := join.Find(t.Context(), nil, dir, []string{"a:1"}); m != nil || err != nil {
		t.Errorf("without a directory: %v, %v", m, err)
	}
	for _, m := range []*join.Membership{membership(t, 1, "a:1", "b:1"), membership(t, 2, "c:1")} {
		if err := m.Save(join.FileIn(dir, m)); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{"damaged.pem": "masters: d:1\nnothing", "other.pem": "hello", ".new-1": "", "notes": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for addr, want := range map[string]dfs.ClusterID{"a:1": 1, "b:1": 1, "c:1": 2, "x:1": 0} {
		m, err := join.Find(t.Context(), nil, dir, []string{"y:1", addr})
		if err != nil || (m == nil) != (want == 0) || m != nil && m.Holder.Identity().Cluster != want {
			t.Errorf("%s: %v, %v", addr, m, err)
		}
	}
	if m, err := join.Find(t.Context(), nil, dir, []string{"d:1"}); err == nil {
		t.Errorf("a damaged certificate: %v", m)
	}
	info, err := os.Stat(join.FileIn(dir, membership(t, 1)))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("others may read a key: %v, %v", info.Mode(), err)
	}
}
