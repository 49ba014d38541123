package join_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// serveMembers runs a master that renews certificates, until the test ends, and returns its
// address.
func serveMembers(t *testing.T, ca *auth.CA) (masters []string) {
	t.Helper()
	m := holder(t, ca, 1, auth.Master, time.Now(), time.Hour)
	guard := auth.NewGuard(m, false)
	s := rpc.NewServer(rpc.ServerOptions{TLS: m.Server(), Guard: guard})
	dfsv1.RegisterMembersServer(s, members{ca: ca, guard: guard})
	lis, err := rpc.TCP().Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	t.Cleanup(func() {
		s.Stop()
		<-done
	})
	return []string{lis.Addr().String()}
}

// TestUsersOfAMachine: each user of a logged-in machine gets a certificate for that user only, and
// can renew it.
func TestUsersOfAMachine(t *testing.T) {
	suite.Need(t, suite.Native)
	ca := authority(t, 1)
	masters := serveMembers(t, ca)

	run, login := suite.SocketDir(t), suite.SocketDir(t)
	if got, err := join.FromMachine(t.Context(), run, masters); got != nil || err != nil {
		t.Errorf("without a mount: %v, %v", got, err)
	}
	machine, err := ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 1, Users: auth.AllButRoot().String()}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	member := &join.Membership{Masters: masters, Holder: machine}
	if err := member.Save(join.FileIn(login, member)); err != nil {
		t.Fatal(err)
	}
	stop, err := join.ServeLogins(t.Context(), nil, run, login, masters, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	if here := join.Here(run); len(here) != 1 || here[0] != masters[0] {
		t.Errorf("clusters here: %v, want %v", here, masters)
	}
	got, err := join.FromMachine(t.Context(), run, masters)
	if err != nil {
		t.Fatal(err)
	}
	uid, gid, _ := auth.AllButRoot().As(uint32(os.Geteuid()), uint32(os.Getegid()), nil)
	users, err := auth.ParseUsers(got.Holder.Identity().Users)
	if err != nil || users.First != uid || users.Last != uid || users.Groups[0] != gid || got.Holder.Identity().ID != "ws1" {
		t.Errorf("user %d of group %d is %s, %v", uid, gid, got.Holder.Identity(), err)
	}
	before, _ := got.Holder.Marshal()
	if err := got.Renew(t.Context(), nil); err != nil {
		t.Error(err)
	}
	if after, _ := got.Holder.Marshal(); bytes.Equal(before, after) {
		t.Error("the renewed certificate is the old one")
	}
	stop()
	if err := got.Renew(t.Context(), nil); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("after the mount has gone: %v", err)
	}

	// The socket of a killed mount is harmless, and is removed.
	left := filepath.Join(run, fmt.Sprintf("%s.%d.login", masters[0], 1))
	if err := os.WriteFile(left, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := join.FromMachine(t.Context(), run, masters); got != nil || err != nil {
		t.Errorf("with what a killed mount has left: %v, %v", got, err)
	}
}

// TestOversizedRequest: a mount does not buffer an oversized request on its login socket, because
// it serves every user of the machine.
func TestOversizedRequest(t *testing.T) {
	suite.Need(t, suite.Native)
	ca := authority(t, 1)
	machine, err := ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 1, Users: auth.AllButRoot().String()}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	run, login, masters := suite.SocketDir(t), suite.SocketDir(t), []string{"127.0.0.1:1"}
	member := &join.Membership{Masters: masters, Holder: machine}
	if err := member.Save(join.FileIn(login, member)); err != nil {
		t.Fatal(err)
	}
	stop, err := join.ServeLogins(t.Context(), nil, run, login, masters, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	entries, err := os.ReadDir(run)
	if err != nil || len(entries) != 1 {
		t.Fatal(entries, err)
	}
	conn, err := net.Dial("unix", filepath.Join(run, entries[0].Name()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	if _, err := conn.Write([]byte(`{"public_key":"`)); err != nil {
		t.Fatal(err)
	}
	sent, part := 0, bytes.Repeat([]byte("A"), 1<<20)
	for range 64 {
		n, err := conn.Write(part)
		if sent += n; err != nil {
			return // the mount has closed the connection
		}
	}
	if now := heap(); now > before+16<<20 {
		t.Errorf("after %d MiB of a question that does not end, the mount's memory has grown by %d MiB", sent>>20, (now-before)>>20)
	}
}

// TestStrictUmask: users can reach the socket of a mount that root started with a restrictive
// umask.
func TestStrictUmask(t *testing.T) {
	suite.Need(t, suite.Native)
	ca := authority(t, 1)
	machine, err := ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 1, Users: auth.AllButRoot().String()}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	run, login, masters := filepath.Join(suite.SocketDir(t), "dfs"), suite.SocketDir(t), []string{"127.0.0.1:1"}
	member := &join.Membership{Masters: masters, Holder: machine}
	if err := member.Save(join.FileIn(login, member)); err != nil {
		t.Fatal(err)
	}
	defer syscall.Umask(syscall.Umask(0o077))
	stop, err := join.ServeLogins(t.Context(), nil, run, login, masters, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	info, err := os.Stat(run)
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode().Perm()&0o005 != 0o005 {
		t.Errorf("the directory of the sockets has mode %v: no user finds them", info.Mode())
	}
}

// TestUserAfterNewLogin: a user's long-running program keeps its access when the machine logs in
// again for a wider range of users. The same holds when the user's groups change.
func TestUserAfterNewLogin(t *testing.T) {
	suite.Need(t, suite.Native)
	ca := authority(t, 1)
	masters := serveMembers(t, ca)
	run, login := suite.SocketDir(t), suite.SocketDir(t)
	enter := func(admission uint64) {
		machine, err := ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: admission, Users: auth.AllButRoot().String()}, time.Now(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		member := &join.Membership{Masters: masters, Holder: machine}
		if err := member.Save(join.FileIn(login, member)); err != nil {
			t.Fatal(err)
		}
	}
	enter(1)
	stop, err := join.ServeLogins(t.Context(), nil, run, login, masters, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	got, err := join.FromMachine(t.Context(), run, masters)
	if err != nil {
		t.Fatal(err)
	}
	enter(2)
	if err := got.Renew(t.Context(), nil); err != nil {
		t.Errorf("renewed after the machine has logged in anew: %v", err)
	}
}

// TestOldLoginWhereTheMachineHasMounted: a user's login to a former cluster does not block access
// to the cluster that now has its address and that root has mounted.
func TestOldLoginWhereTheMachineHasMounted(t *testing.T) {
	suite.Need(t, suite.Native)
	ca := authority(t, 1)
	masters := serveMembers(t, ca)
	run, login, own := suite.SocketDir(t), suite.SocketDir(t), suite.SocketDir(t)
	machine, err := ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 1, Users: auth.AllButRoot().String()}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	keep(t, login, &join.Membership{Masters: masters, Holder: machine}, 0)
	keep(t, own, membership(t, 9, masters...), 0)
	want := func(cluster dfs.ClusterID) {
		t.Helper()
		if m, err := join.For(t.Context(), nil, own, run, masters); err != nil || m.Holder.Identity().Cluster != cluster {
			t.Errorf("%v, %v; want that of cluster %d", m, err, cluster)
		}
	}
	want(9)
	stop, err := join.ServeLogins(t.Context(), nil, run, login, masters, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	want(1)
	keep(t, own, &join.Membership{Masters: masters, Holder: holder(t, ca, 1, auth.Client, time.Now(), time.Hour)}, 1)
	if m, err := join.For(t.Context(), nil, own, run, masters); err != nil || m.Path() == "" {
		t.Errorf("with a login of his own to the new cluster he gets another: %v, %v", m, err)
	}
}
