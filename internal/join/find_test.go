package join_test

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// keep saves a membership with the given age in hours.
func keep(t *testing.T, dir string, m *join.Membership, hours int) {
	t.Helper()
	at := time.Now().Add(-time.Duration(hours) * time.Hour)
	if err := errors.Join(m.Save(join.FileIn(dir, m)), os.Chtimes(join.FileIn(dir, m), at, at)); err != nil {
		t.Fatal(err)
	}
}

// serve starts a master without services, with the holder's certificate or unencrypted.
func serve(t *testing.T, h *auth.Holder) (address string) {
	t.Helper()
	lis, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := rpc.NewServer(rpc.ServerOptions{})
	if h != nil {
		s = rpc.NewServer(rpc.ServerOptions{TLS: h.Server(), Guard: auth.NewGuard(h, false)})
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	t.Cleanup(func() {
		s.Stop()
		<-done
	})
	return lis.Addr().String()
}

// TestFindAnsweringCluster: Find picks the login whose cluster answers at the address, or the
// newest if none does.
func TestFindAnsweringCluster(t *testing.T) {
	ca := authority(t, 5)
	answers := serve(t, holder(t, ca, 5, auth.Master, time.Now(), time.Hour))
	own := &join.Membership{Masters: []string{answers}, Holder: holder(t, ca, 5, auth.Client, time.Now(), time.Hour)}
	impostor := membership(t, 5, answers) // its authority has the same name
	lis, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	silent := lis.Addr().String()
	if err := lis.Close(); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		own     int // how old that login is, in hours; the others are 1 and 3
		address string
		want    dfs.ClusterID
	}{
		"the newest":             {0, answers, 5},
		"between others":         {2, answers, 5},
		"the oldest":             {4, answers, 5},
		"nobody answers":         {2, silent, 9},
		"whoever does not speak": {2, serve(t, nil), 9},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			own.Masters = []string{c.address}
			keep(t, dir, own, c.own)
			keep(t, dir, membership(t, 9, c.address), 1)
			keep(t, dir, membership(t, 1, c.address), 3)
			m, err := join.Find(t.Context(), nil, dir, []string{c.address})
			if err != nil || m == nil || m.Holder.Identity().Cluster != c.want {
				t.Fatalf("%v, %v; want that of cluster %d", m, err, c.want)
			}
		})
	}
	dir := t.TempDir()
	keep(t, dir, impostor, 0)
	if m, err := join.Find(t.Context(), nil, dir, []string{answers}); err != nil || m == nil || !errors.Is(m.Explain(t.Context(), nil, m.Masters, dfserr.ErrNoAccess), dfserr.ErrNoAccess) {
		t.Errorf("a cluster of the same id, and another authority: %v, %v", m, err)
	}
}

// TestNeverOpenUnasked: an unencrypted server cannot make a program that has a login drop
// encryption. Only the user can, by starting such a cluster, and only while it runs.
func TestNeverOpenUnasked(t *testing.T) {
	suite.Need(t, suite.Native)
	dir, address := t.TempDir(), serve(t, nil)
	keep(t, dir, membership(t, 1, address), 0)
	login := func() *join.Membership {
		t.Helper()
		m, err := join.For(t.Context(), nil, dir, t.TempDir(), []string{address})
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	m := login()
	if m == nil {
		t.Fatal("an address with a login would be dialled without encryption")
	}
	if err := m.Explain(t.Context(), nil, m.Masters, dfserr.ErrUnavailable); !errors.Is(err, dfserr.ErrNoAccess) || !strings.Contains(err.Error(), "dfs logout "+address) {
		t.Errorf("it does not say what to do: %v", err)
	}
	note, err := join.MarkUnencrypted(dir, address)
	if err != nil {
		t.Fatal(err)
	}
	if m := login(); m != nil {
		t.Errorf("a cluster that the user has started without certificates is dialled as %s", m.Holder.Identity())
	}
	if err := note.Close(); err != nil {
		t.Fatal(err)
	}
	if login() == nil {
		t.Error("the note counts although the process has ended")
	}
}

// TestNoHome: a user without an account does not keep certificates where another user could have
// planted some.
func TestNoHome(t *testing.T) {
	if os.Getenv("DFS_TEST_NO_HOME") != "" {
		t.Logf("dir=%s", join.ConfigDir())
		return
	}
	suite.Need(t, suite.Root)
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run", "^TestNoHome$", "-test.v")
	cmd.Dir, cmd.Env = "/", []string{"DFS_TEST_NO_HOME=1"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 64321, Gid: 64321}}
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "dir=/proc/HOME-is-not-set/dfs") {
		t.Errorf("%v\n%s", err, out)
	}
	m := membership(t, 1, "a:1")
	if err := m.Save(join.FileIn("/proc/HOME-is-not-set/dfs", m)); err == nil {
		t.Error("a certificate is kept there")
	}
}

// TestKeptKey: a retry after a failure joins with the same identity.
func TestKeptKey(t *testing.T) {
	file := filepath.Join(t.TempDir(), "login", "newcomer.key")
	first, err := join.KeptKey(file)
	if err != nil {
		t.Fatal(err)
	}
	again, err := join.KeptKey(file)
	if err != nil || again.Server() != first.Server() {
		t.Errorf("another one: %v, %v", again, err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if next, err := join.KeptKey(file); err != nil || next.Server() == first.Server() {
		t.Errorf("a key for ever: %v", err)
	}
}
