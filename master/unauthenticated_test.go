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
	m, file := startAudited(t, &log)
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
	for _, peer := range raftStrangers() {
		peer.connect(t, m)
	}
	if now := m.db.Applied(); now != index {
		t.Errorf("calls without a token have added %d entries to the log", now-index)
	}
	if text := log.String()[logged:]; text != "" {
		t.Errorf("the master has logged:\n%.2000s", text)
	}
	wantOneStranger(t, m, file)
}

func TestRejectedRaftConnectionsAreAudited(t *testing.T) {
	for name, peer := range raftStrangers() {
		t.Run(name, func(t *testing.T) {
			m, file := startAudited(t, io.Discard)
			peer.connect(t, m)
			wantOneStranger(t, m, file)
		})
	}
}

// startAudited starts a master that requires certificates, and returns the path of its audit log.
func startAudited(t *testing.T, log io.Writer) (*Master, string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "audit.log")
	m, err := New(Config{
		Dir: filepath.Join(t.TempDir(), "m"), Listen: "127.0.0.1:0", KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20, AuditLog: file,
		Logger: hclog.New(&hclog.LoggerOptions{Output: log, Level: hclog.Info}),
	})
	if err == nil {
		err = m.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return m, file
}

// wantOneStranger closes a master, and checks that its audit log has only one refused call.
func wantOneStranger(t *testing.T, m *Master, file string) {
	t.Helper()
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

// raftStranger is what a peer that is no master does on its connection to the Raft port.
type raftStranger func(*Master, net.Conn) error

func raftStrangers() map[string]raftStranger {
	return map[string]raftStranger{
		"silence": func(_ *Master, c net.Conn) error { return c.(*net.TCPConn).CloseWrite() },
		"HTTP":    func(_ *Master, c net.Conn) error { return second(io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")) },
		"no certificate": func(m *Master, c net.Conn) error {
			return tls.Client(c, auth.Newcomer(m.authority.CA.KeyHash())).Handshake()
		},
		"a client's certificate": func(m *Master, c net.Conn) error {
			id := auth.Identity{Cluster: m.ClusterID(), Role: auth.Client, ID: "ws1", Admission: 1}
			client, err := m.authority.CA.Admit(id, time.Now(), time.Hour)
			if err != nil {
				return err
			}
			return tls.Client(c, client.Client(auth.MasterName)).Handshake()
		},
	}
}

// connect returns when the master has hung up.
func (peer raftStranger) connect(t *testing.T, m *Master) {
	t.Helper()
	conn, err := net.Dial("tcp", m.node.Addr())
	if err == nil {
		defer conn.Close()
		err = peer(m, conn)
	}
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.Copy(io.Discard, conn) // a reset ends it too
}

func second[R any](_ R, err error) error { return err }
