package main

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/setup"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// fakeJoinServer is a master that only counts the tokens presented to it.
type fakeJoinServer struct {
	dfsv1.UnimplementedMembersServer
	asked int
}

func (g *fakeJoinServer) Join(context.Context, *dfsv1.JoinRequest) (*dfsv1.JoinReply, error) {
	g.asked++
	return nil, errors.New("nobody gets in")
}

// startFakeJoinServer serves a fakeJoinServer for a cluster, and returns a chunkserver token.
func startFakeJoinServer(t *testing.T, cluster dfs.ClusterID) (g *fakeJoinServer, address, token string) {
	t.Helper()
	ca := must(auth.NewCA(cluster, time.Now()))
	holder := must(ca.Admit(auth.Identity{Cluster: cluster, Role: auth.Master, ID: "m"}, time.Now(), time.Hour))
	lis := must((&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0"))
	s := rpc.NewServer(rpc.ServerOptions{TLS: holder.Server(), Guard: auth.NewGuard(holder, false)})
	g = &fakeJoinServer{}
	dfsv1.RegisterMembersServer(s, g)
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	t.Cleanup(func() {
		s.Stop()
		<-done
	})
	return g, lis.Addr().String(), auth.NewToken(auth.Chunkserver, ca.KeyHash(), time.Now().Add(time.Hour)).String()
}

// hasChunks makes a directory a chunkserver's disk.
func hasChunks(t *testing.T, dir string, cluster dfs.ClusterID) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	disk := must(vfs.OS(dir))
	if err := errors.Join(store.Format(store.Disk{Name: dir, FS: disk}, store.Identity{Cluster: cluster, Server: 1, Disk: 1}), disk.Close()); err != nil {
		t.Fatal(err)
	}
}

// TestJoinWithDisksOfAnother: a chunkserver with data of a former cluster could not start in a new
// one. The join must not consume the token, and the error must tell how to proceed.
func TestJoinWithDisksOfAnother(t *testing.T) {
	r := newRig(t)
	g, address, token := startFakeJoinServer(t, 2)
	etc, data := filepath.Join(r.dir, "etc"), filepath.Join(r.dir, "var")
	chunks, config := filepath.Join(data, "chunks"), filepath.Join(etc, "chunkserver.toml")
	join := []string{"join", "--config-dir", etc, "--data-dir", data, address, token}
	hasChunks(t, chunks, 1)
	if err := setup.WriteConfig(config, nil); err != nil {
		t.Fatal(err)
	}
	for _, says := range []string{
		config + " exists: this machine is already a chunkserver, and " + chunks + " has data of cluster 0000000000000001",
		"dfs: " + chunks + " has data of cluster 0000000000000001, but the master belongs to cluster 0000000000000002. To discard that data, empty the directory",
	} {
		if code, _, errOut := r.run(join...); code != cli.ExitFailed || !strings.Contains(errOut, says) || g.asked != 0 {
			t.Errorf("exit %d, %d tokens were shown; want %q:\n%s", code, g.asked, says, errOut)
		}
		_ = os.Remove(config) // as the first error advises
	}
	if err := errors.Join(os.RemoveAll(chunks), os.Mkdir(chunks, 0o700)); err != nil {
		t.Fatal(err)
	}
	if code, _, errOut := r.run(join...); code != cli.ExitFailed || g.asked != 1 {
		t.Errorf("with an empty directory: exit %d, %s", code, errOut)
	}
}

// TestMasterJoinResumes: after the leader has refused --replace, the same token works for a retry.
func TestMasterJoinResumes(t *testing.T) {
	r := newRig(t)
	m := must(master.New(master.Config{Dir: t.TempDir(), Listen: "127.0.0.1:0", KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20}))
	if err := m.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	token := must(m.MakeToken(t.Context(), master.TokenOptions{Role: auth.Master, Life: time.Hour, Joins: 1}))
	join := []string{"join", "--config-dir", r.dir + "/etc", "--data-dir", r.dir + "/var", "--keep-config", m.Addr(), token.String()}
	for range 2 {
		if code, _, errOut := r.run(append(join, "--replace", "00000000000000aa")...); code != cli.ExitFailed || !strings.Contains(errOut, "00000000000000aa") {
			t.Fatalf("exit %d, %s", code, errOut)
		}
	}
	// A second admission of the same key used to lock the master out.
	other := must(m.MakeToken(t.Context(), master.TokenOptions{Role: auth.Master, Life: time.Hour, Joins: 1}))
	r.run(slices.Concat(join[:len(join)-1], []string{other.String(), "--replace", "00000000000000aa"})...)
	if keys := must(filepath.Glob(r.dir + "/var/tls/master/joining*.key")); len(keys) != 2 {
		t.Errorf("two tokens have used the keys %q", keys)
	}
	if code, out, errOut := r.run(join...); code != 0 || !strings.Contains(out, "chunkserver.toml") {
		t.Errorf("exit %d, %s%s", code, out, errOut)
	}
	if keys := must(filepath.Glob(r.dir + "/var/tls/master/joining*.key")); len(keys) != 0 {
		t.Errorf("the join has left the keys %q", keys)
	}
}

// TestInterruptedAtToken: Ctrl-C ends the prompt for a token.
func TestInterruptedAtToken(t *testing.T) {
	for _, line := range []string{"login 127.0.0.1:1 -", "join 127.0.0.1:1 -"} {
		r := newRig(t)
		in, typed, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer in.Close()    //nolint:errcheck // nothing is typed
		defer typed.Close() //nolint:errcheck // nothing is typed
		r.env.In = in
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(50*time.Millisecond, func() { cancel(cli.ErrInterrupted) })
		if code, _, errOut := r.runContext(ctx, strings.Fields(line)...); code != cli.ExitInterrupted || errOut != "" {
			t.Errorf("%s: exit %d, %s", line, code, errOut)
		}
	}
}

// TestNoMasterYet: machines often join before the master has started, and the error must say so.
func TestNoMasterYet(t *testing.T) {
	r := newRig(t)
	ca := must(auth.NewCA(1, time.Now()))
	for role, line := range map[auth.Role]string{
		auth.Client:      "login 127.0.0.1:1",
		auth.Chunkserver: "join --config-dir " + r.dir + "/etc --data-dir " + r.dir + "/var 127.0.0.1:1",
	} {
		token := auth.NewToken(role, ca.KeyHash(), time.Now().Add(time.Hour))
		want := "dfs: no cluster is running at 127.0.0.1:1: connection refused: is 'dfs master' running there?\n"
		if code, _, errOut := r.run(append(strings.Fields(line), token.String())...); code != cli.ExitFailed || errOut != want {
			t.Errorf("%s: exit %d\n%s", line, code, errOut)
		}
	}
}

// TestTokenForTheOtherCommand: the error for a token of the wrong role names the command that
// accepts the token.
func TestTokenForTheOtherCommand(t *testing.T) {
	r := newRig(t)
	ca := must(auth.NewCA(1, time.Now()))
	for role, c := range map[auth.Role]struct{ typed, want string }{
		auth.Client:      {"join", "use it with 'dfs login'"},
		auth.Chunkserver: {"login", "a chunkserver token; use it with 'dfs join'"},
		auth.Master:      {"login", "a master token; use it with 'dfs join'"},
	} {
		token := auth.NewToken(role, ca.KeyHash(), time.Now().Add(time.Hour))
		if code, _, errOut := r.run(c.typed, "127.0.0.1:1", token.String()); code != cli.ExitFailed || !strings.Contains(errOut, c.want) {
			t.Errorf("%s with a %s token: exit %d, %s", c.typed, role, code, errOut)
		}
	}
}
