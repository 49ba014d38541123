package master

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/auth"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestUnauthenticatedPeersWriteNothing: a peer without a token or certificate makes the master
// write only one audit line, whatever it calls and however often, also on the Raft port.
func TestUnauthenticatedPeersWriteNothing(t *testing.T) {
	var log bytes.Buffer // the logger locks it
	file := filepath.Join(t.TempDir(), "audit.log")
	m, err := New(Config{
		Dir: filepath.Join(t.TempDir(), "m"), Listen: "127.0.0.1:0", KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20, AuditLog: file,
		Logger: hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Info}),
	})
	if err == nil {
		err = m.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	stranger := auth.Newcomer(m.authority.CA.KeyHash())
	pool := rpc.NewPool(nil, rpc.PoolOptions{TLS: func(string) *tls.Config { return stranger }})
	defer pool.Close()
	cc, err := pool.Get(m.Addr())
	if err != nil {
		t.Fatal(err)
	}
	_, public, err := auth.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	index, logged := m.db.Applied(), log.Len()
	members, long := dfsv1.NewMembersClient(cc), strings.Repeat("client", 10_000)
	for name, try := range map[string]func(ctx context.Context) error{
		"an invented token": func(ctx context.Context) error {
			return second(members.Join(ctx, &dfsv1.JoinRequest{Secret: []byte("invented"), Role: "client", Name: "ws1", PublicKey: public}))
		},
		"an invented token of a chunkserver": func(ctx context.Context) error {
			return second(members.Join(ctx, &dfsv1.JoinRequest{Secret: []byte("invented"), Role: "chunkserver", Name: "00000000000000aa", PublicKey: public}))
		},
		"a long role": func(ctx context.Context) error {
			return second(members.Join(ctx, &dfsv1.JoinRequest{Role: long, Name: "ws1", PublicKey: public}))
		},
		"a long name": func(ctx context.Context) error {
			return second(members.Join(ctx, &dfsv1.JoinRequest{Role: "client", Name: long, PublicKey: public}))
		},
		"a long id": func(ctx context.Context) error {
			return second(members.Join(ctx, &dfsv1.JoinRequest{Role: "chunkserver", Name: long, PublicKey: public}))
		},
		"a long key": func(ctx context.Context) error {
			return second(members.Join(ctx, &dfsv1.JoinRequest{Role: "client", Name: "ws1", PublicKey: []byte(long)}))
		},
		"a renewal": func(ctx context.Context) error {
			return second(members.Renew(ctx, &dfsv1.RenewRequest{PublicKey: public, Users: long}))
		},
		"a session": func(ctx context.Context) error {
			return second(dfsv1.NewMasterClient(cc).OpenSession(ctx, &dfsv1.OpenSessionRequest{Client: long}))
		},
	} {
		for range 5 {
			if err := try(t.Context()); err == nil || len(err.Error()) > 1000 {
				t.Errorf("%s: the answer is an error of %d bytes", name, len(err.Error()))
			}
		}
	}
	before := m.audit.Unlogged()
	client, err := m.authority.CA.Admit(auth.Identity{Cluster: m.ClusterID(), Role: auth.Client, ID: "ws1", Admission: 1}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	knocks := []func(net.Conn) error{
		func(c net.Conn) error { return c.(*net.TCPConn).CloseWrite() },
		func(c net.Conn) error { return second(io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")) },
		func(c net.Conn) error { return tls.Client(c, stranger).Handshake() },
		func(c net.Conn) error { return tls.Client(c, client.Client(auth.MasterName)).Handshake() },
	}
	for _, knock := range knocks {
		conn, err := net.Dial("tcp", m.node.Addr())
		if err == nil {
			err = knock(conn)
		}
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, conn) // until the master hangs up
		conn.Close()
	}
	if n := m.audit.Unlogged() - before; n != len(knocks) {
		t.Errorf("%d of %d connections to the port for masters are counted", n, len(knocks))
	}
	if now := m.db.Applied(); now != index {
		t.Errorf("calls without a token have added %d entries to the log", now-index)
	}
	if text := log.String()[logged:]; text != "" {
		t.Errorf("the master has logged:\n%.2000s", text)
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Count(text, []byte("\n")) != 1 || !bytes.Contains(text, []byte("cmd=strangers\tsrc=1\t")) || len(text) > 1000 {
		t.Errorf("the audit log has:\n%.2000s", text)
	}
}

func second[R any](_ R, err error) error { return err }
