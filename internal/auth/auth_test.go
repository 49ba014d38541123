package auth

import (
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCA(t *testing.T, cluster dfs.ClusterID) *CA {
	t.Helper()
	ca, err := NewCA(cluster, time.Now())
	must(t, err)
	return ca
}

// holder returns a member of the CA's cluster whose certificate was issued at an instant and is
// valid for life.
func holder(t *testing.T, ca *CA, i Identity, at time.Time, life time.Duration) *Holder {
	t.Helper()
	h, err := ca.Admit(i, at, life)
	must(t, err)
	return h
}

func TestIdentity(t *testing.T) {
	i := Identity{0xabc, Chunkserver, "82b480e62d7cc5e3", 3, "", false}
	if got := i.String(); got != "dfs://0000000000000abc/chunkserver/82b480e62d7cc5e3/3" {
		t.Error(got)
	}
	if got, err := ParseIdentity(i.String()); err != nil || got != i {
		t.Errorf("%v, %v", got, err)
	}
	for _, bad := range []string{
		"", "dfs://abc/client/ws1/1", "http://0000000000000abc/client/ws1/1", "dfs://0000000000000abc/king/ws1/1", "dfs://0000000000000abc/client/WS1/1",
		"dfs://0000000000000abc/client//1", "dfs://0000000000000abc/client/ws1", "dfs://0000000000000abc/client/ws1/x", "dfs://0000000000000abc/client/ws1/1?a",
		"dfs://u@0000000000000abc/client/ws1/1", "dfs://0000000000000abc/client/a%2fb/1", "dfs://0000000000000abc/client/ws1/01",
	} {
		if got, err := ParseIdentity(bad); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("%q: %v, %v", bad, got, err)
		}
	}
}

func TestToken(t *testing.T) {
	ends := time.Unix(1_800_000_000, 0)
	token := NewToken(Client, newCA(t, 1).KeyHash(), ends)
	text := token.String()
	if !strings.HasPrefix(text, "dfs1-client-") || len(text) != len("dfs1-client-")+93 {
		t.Errorf("%q", text)
	}
	half := len(text) / 2
	for name, pasted := range map[string]string{
		"as printed": text, "with a line end": text + "\r\n", "broken over lines": text[:half] + "\n  " + text[half:], "in quotes": `"` + text + `"`,
		"in capitals": strings.ToUpper(text), "with a byte order mark": "\ufeff" + text,
		"in its command": "dfs login dfs1-master-a,dfs1-master-b " + text + "\n", "between notes": "For ws1:\n" + text + "\nIt ends soon",
		"in JSON":     `{"command":"dfs login m ` + text + `","token":"` + text + `"}`,
		"in UTF-16LE": "\xff\xfe" + strings.Join(strings.Split(text+"\r\n", ""), "\x00") + "\x00",
		"in UTF-16BE": "\x00" + strings.Join(strings.Split(text, ""), "\x00"),
	} {
		if got, err := ParseToken(pasted); err != nil || got != token {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
	other := byte('a')
	if text[half] == other {
		other = 'b'
	}
	for name, bad := range map[string]string{
		"empty": "", "other text": "hello", "cut": text[:len(text)-1], "longer": text + "a", "one letter changed": text[:half] + string(other) + text[half+1:],
		"another role": strings.Replace(text, "client", "admin", 1), "no role": strings.Replace(text, "client", "machine", 1),
		"two tokens": text + "\n" + NewToken(Admin, token.CA, ends).String(),
	} {
		if _, err := ParseToken(bad); !errors.Is(err, dfserr.ErrInvalid) || len(bad) > 20 && strings.Contains(err.Error(), bad[20:]) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add(NewToken(Admin, KeyHash{1}, time.Unix(5, 0)).String())
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil {
			if again, err := ParseToken(token.String()); err != nil || again != token {
				t.Errorf("%v, %v", again, err)
			}
		}
	})
}

// TestFiles: what is written of a holder and a CA comes back, and what is not whole is refused.
func TestFiles(t *testing.T) {
	ca := newCA(t, 1)
	text, err := ca.Marshal()
	must(t, err)
	again, err := ParseCA(text)
	must(t, err)
	if again.KeyHash() != ca.KeyHash() {
		t.Error("another CA")
	}
	h := holder(t, again, Identity{1, Client, "ws1", 1, "", false}, time.Now(), time.Hour)
	saved, err := h.Marshal()
	must(t, err)
	if got, err := ParseHolder(saved); err != nil || got.Identity() != h.Identity() {
		t.Errorf("%v", err)
	}
	foreign, err := holder(t, newCA(t, 1), h.Identity(), time.Now(), time.Hour).Marshal()
	must(t, err)
	cut := strings.Index(string(saved), "-----END CERTIFICATE")
	for name, bad := range map[string][]byte{
		"empty": nil, "cut": saved[:cut], "a CA": text, "another's key": append(foreign[:strings.Index(string(foreign), "-----BEGIN CERT")],
			saved[strings.Index(string(saved), "-----BEGIN CERT"):]...),
	} {
		if _, err := ParseHolder(bad); !errors.Is(err, dfserr.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := ParseCA(saved); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("a holder as CA: %v", err)
	}
}

// handshake connects both ends, and returns what the server knows of the client then.
func handshake(t *testing.T, server, client *tls.Config) (tls.ConnectionState, error) {
	t.Helper()
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	deadline := time.Now().Add(10 * time.Second)
	must(t, errors.Join(a.SetDeadline(deadline), b.SetDeadline(deadline)))
	s := tls.Server(a, server)
	done := make(chan error, 1)
	go func() {
		err := s.Handshake()
		if err == nil {
			_, err = s.Write([]byte{1})
		}
		if err != nil {
			a.Close()
		}
		done <- err
	}()
	c := tls.Client(b, client)
	_, err := c.Read(make([]byte, 1)) // the server's verdict on the client's certificate comes after the handshake
	if err != nil {
		b.Close()
	}
	return s.ConnectionState(), errors.Join(err, <-done)
}

func TestHandshakes(t *testing.T) {
	now, life := time.Now(), time.Hour
	ca, foreign := newCA(t, 1), newCA(t, 1)
	master := holder(t, ca, Identity{1, Master, "m1", 1, "", false}, now, life)
	server := holder(t, ca, Identity{1, Chunkserver, "00000000000000aa", 1, "", false}, now, life)
	client := holder(t, ca, Identity{1, Client, "ws1", 2, "", false}, now, life)
	expired := holder(t, ca, Identity{1, Client, "old", 1, "", false}, now.Add(-48*time.Hour), life)
	early := holder(t, ca, Identity{1, Client, "early", 1, "", false}, now.Add(48*time.Hour), life)
	stranger := holder(t, foreign, client.Identity(), now, life)
	plain := &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}
	old := client.Client(MasterName)
	old.MinVersion, old.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	for _, c := range []struct {
		name           string
		server, client *tls.Config
		peer           Identity
		refused        bool   // in the handshake
		says           string // to calls
	}{
		{name: "client to master", server: master.Server(), client: client.Client(MasterName), peer: client.Identity()},
		{name: "client to one master", server: master.Server(), client: client.Client("m1.master"), peer: client.Identity()},
		{name: "chunkserver to master", server: master.Server(), client: server.Client(MasterName), peer: server.Identity()},
		{name: "master to chunkserver", server: server.Server(), client: master.Client("00000000000000aa.chunkserver"), peer: master.Identity()},
		{name: "another chunkserver has the address", server: server.Server(), client: master.Client("00000000000000bb.chunkserver"), refused: true},
		{name: "a chunkserver as master", server: server.Server(), client: client.Client(MasterName), refused: true},
		{name: "a client as master", server: client.Server(), client: server.Client(MasterName), refused: true},
		{name: "a foreign client", server: master.Server(), client: stranger.Client(MasterName), refused: true}, // it does not know the master
		{
			name: "a foreign certificate", server: master.Server(),
			client: &tls.Config{InsecureSkipVerify: true, GetClientCertificate: stranger.Client("").GetClientCertificate},
			says:   "another cluster",
		},
		{name: "a foreign master", server: holder(t, foreign, master.Identity(), now, life).Server(), client: client.Client(MasterName), refused: true},
		{
			name: "an expired master", server: holder(t, ca, master.Identity(), now.Add(-48*time.Hour), life).Server(),
			client: client.Client(MasterName), refused: true,
		},
		{name: "an old protocol", server: master.Server(), client: old, refused: true},
		{name: "no certificate", server: master.Server(), client: plain, says: "dfs login"},
		{name: "an expired client", server: master.Server(), client: expired.Client(MasterName), peer: expired.Identity(), says: "dfs admin token client old"},
		{name: "a clock ahead", server: master.Server(), client: early.Client(MasterName), peer: early.Identity(), says: "clocks"},
		{name: "a newcomer", server: master.Server(), client: Newcomer(ca.KeyHash()), says: "dfs login"},
		{
			name: "a newcomer, by an expired master", server: holder(t, ca, master.Identity(), now.Add(-48*time.Hour), life).Server(),
			client: Newcomer(ca.KeyHash()), says: "dfs login",
		},
		{name: "a newcomer at another cluster", server: master.Server(), client: Newcomer(foreign.KeyHash()), refused: true},
		{name: "a newcomer at a chunkserver", server: server.Server(), client: Newcomer(ca.KeyHash()), refused: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			state, err := handshake(t, c.server, c.client)
			if c.refused || err != nil {
				if !c.refused || err == nil {
					t.Errorf("handshake: %v", err)
				}
				return
			}
			p := NewGuard(master, false).Greet(&state, nil).(*Peer)
			peer, err := p.Identity, p.known(now)
			if peer != c.peer || (err != nil) != (c.says != "") ||
				err != nil && (!errors.Is(err, dfserr.ErrNoAccess) || !strings.Contains(err.Error(), c.says)) {
				t.Errorf("peer %v, %v", peer, err)
			}
		})
	}
}

// TestReplace: an existing listener presents the renewed certificate.
func TestReplace(t *testing.T) {
	ca, now := newCA(t, 1), time.Now()
	master := holder(t, ca, Identity{1, Master, "m1", 1, "", false}, now.Add(-48*time.Hour), time.Hour)
	client := holder(t, ca, Identity{1, Client, "ws1", 1, "", false}, now, time.Hour)
	listening := master.Server()
	if _, err := handshake(t, listening, client.Client(MasterName)); err == nil {
		t.Fatal("an expired master was believed")
	}
	must(t, master.Replace(holder(t, ca, master.Identity(), now, time.Hour)))
	if _, err := handshake(t, listening, client.Client(MasterName)); err != nil {
		t.Error(err)
	}
	if err := master.Replace(client); !errors.Is(err, dfserr.ErrInvalid) {
		t.Errorf("another identity: %v", err)
	}
}
