package gateway

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/suite"
)

func testNewCertificate(r *rig) {
	own := func(name string) *certificates {
		c, err := (&HTTPS{Dir: r.TempDir()}).open([]string{name}, hclog.NewNullLogger())
		r.must(err)
		return c
	}
	files, next := own("old.example"), own("new.example")
	c, err := (&HTTPS{CertFile: files.certFile, KeyFile: files.keyFile}).open([]string{"new.example"}, hclog.NewNullLogger())
	r.must(err)
	for _, step := range []struct{ from, to, shown string }{{next.certFile, files.certFile, "old.example"}, {next.keyFile, files.keyFile, "new.example"}} {
		r.must(os.Rename(step.from, step.to))
		c.reloadedAt = time.Time{}
		if shown, err := c.current(&tls.ClientHelloInfo{}); err != nil || shown.Leaf.DNSNames[0] != step.shown {
			r.Errorf("after %s: %v, %v, want %s", step.to, shown.Leaf.DNSNames, err, step.shown)
		}
	}
	r.must(files.selfSign([]string{"ended.example"}, -time.Hour))
	c.reloadedAt = time.Time{}
	if shown, _ := c.current(nil); shown.Leaf.DNSNames[0] != "new.example" {
		r.Error("a certificate that has ended takes the place of a good one")
	}

	// The gateway keeps its self-signed certificate until its names change, because clients have
	// copies.
	h := &HTTPS{Dir: r.TempDir()}
	var made [][]byte
	for _, names := range [][]string{{"a.example", "::1"}, {"a.example"}, {"b.example"}} {
		c, err := h.open(names, hclog.NewNullLogger())
		r.must(err)
		made = append(made, c.good.Leaf.Raw)
		if c.good.Leaf.IsCA || !c.good.Leaf.NotBefore.Before(time.Now().Add(-2*time.Hour)) {
			r.Errorf("an authority, or from %v on", c.good.Leaf.NotBefore)
		}
	}
	if !bytes.Equal(made[0], made[1]) || bytes.Equal(made[1], made[2]) {
		r.Error("the certificate is not kept, or not made anew")
	}
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

// testSlowConnections checks that stalled uploads block no user, including their own, and
// eventually complete.
func testSlowConnections(r *rig) {
	const slow = 20
	machine := r.on("slow", auth.AllButRoot(), ann)
	key := r.key(machine, client.KeyOptions{})
	data := random(2<<20 + 3)
	results := make(chan error)
	var pipes []*io.PipeWriter
	for range slow {
		from, to := io.Pipe()
		pipes = append(pipes, to)
		go func() {
			method, address := write("/slow")
			a, err := r.send(r.Context(), method, address+"&overwrite=true", password(key), body(from))
			if err == nil && (a.Body.Close() != nil || a.StatusCode != http.StatusCreated) {
				err = errors.New(a.Status)
			}
			results <- err
		}()
		_, err := to.Write(data[:8<<10])
		r.must(err)
	}
	r.awaitTransfers(slow)
	for _, who := range []client.Proof{key, r.key(machine.As(client.Caller{UID: bob, GID: bob}), client.KeyOptions{})} { // without and with pipelining
		method, address := write("/quick" + who.ID)
		r.want(http.StatusCreated, method, address, password(who), body(bytes.NewReader(data)))
		method, address = read("/quick" + who.ID)
		if got := r.want(http.StatusOK, method, address+"&offset=70001", password(who)).text; got != string(data[70001:]) {
			r.Errorf("read %d bytes, which are not those that were written", len(got))
		}
	}
	r.must(machine.WriteFile(r.Context(), "/log", nil, 0o644))
	from, to := io.Pipe()
	appended := make(chan answer)
	go func() { appended <- r.ask("POST", "/webhdfs/v1/log?op=APPEND&data=true", password(key), body(from)) }()
	_, err := to.Write(data[:8<<10])
	r.must(err)
	for tick, got := time.Tick(50*time.Millisecond), []byte{}; !bytes.Equal(got, data[:8<<10]); <-tick { // readers see a log while it is being written
		got, err = machine.ReadFile(r.Context(), "/log")
		r.must(err)
	}
	if err := to.Close(); err != nil || (<-appended).StatusCode != http.StatusOK {
		r.Errorf("the APPEND has failed: %v", err)
	}
	for _, to := range pipes {
		r.must(errors.Join(to.Close(), <-results))
	}
	if got, err := machine.ReadFile(r.Context(), "/slow"); err != nil || !bytes.Equal(got, data[:8<<10]) {
		r.Errorf("%d bytes, %v", len(got), err)
	}
}

// TestMastersAway checks that new requests report unavailable masters, and that an upload resumes
// afterwards.
func TestMastersAway(t *testing.T) {
	suite.Long(t)
	t.Parallel()
	r := newRig(t, true)
	machine := r.on("machine", auth.AllButRoot(), ann)
	used, unused := r.key(machine, client.KeyOptions{}), r.key(machine, client.KeyOptions{})
	signed := r.signIn(keyForm(used))
	data := random(3 << 20)
	from, to := io.Pipe()
	uploaded := make(chan answer)
	go func() {
		method, address := write("/f")
		uploaded <- r.ask(method, address, password(used), body(from))
	}()
	_, err := to.Write(data[:1<<20])
	r.must(err)
	r.awaitTransfers(1)
	r.must(r.cluster.KillMaster(t.Context()))
	go func() {
		_, err := to.Write(data[1<<20:])
		to.CloseWithError(err)
	}()
	answers := make(chan answer)
	for _, key := range []client.Proof{used, unused} {
		go func() { answers <- r.ask("GET", "/webhdfs/v1/?op=LISTSTATUS", password(key)) }()
	}
	if a := r.want(http.StatusServiceUnavailable, "POST", "/out", cookie(signed)); !strings.Contains(a.text, "no master could be reached") ||
		a.Cookies()[0].MaxAge >= 0 {
		t.Errorf("signing out: %v %s", a.Cookies(), a.text)
	}
	for range 2 {
		if a := <-answers; a.StatusCode != http.StatusServiceUnavailable || !strings.Contains(a.text, "masters") ||
			!strings.Contains(a.text, "RetriableException") {
			t.Errorf("%d %s", a.StatusCode, a.text)
		}
	}
	r.must(r.cluster.StartMaster(t.Context()))
	if a := <-uploaded; a.StatusCode != http.StatusCreated {
		t.Fatalf("%d %s", a.StatusCode, a.text)
	}
	if got, err := machine.ReadFile(t.Context(), "/f"); err != nil || !bytes.Equal(got, data) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

func TestCertificateInUTF16(t *testing.T) {
	names, log := []string{"gw.example"}, hclog.NewNullLogger()
	r := &rig{T: t}
	own, err := (&HTTPS{Dir: t.TempDir()}).open(names, log)
	r.must(err)
	for _, file := range []string{own.certFile, own.keyFile} {
		text, err := os.ReadFile(file)
		r.must(err)
		wide := []byte{0xff, 0xfe}
		for _, c := range text {
			wide = append(wide, c, 0)
		}
		r.must(os.WriteFile(file, wide, 0o600))
	}
	_, err = (&HTTPS{CertFile: own.certFile, KeyFile: own.keyFile}).open(names, log)
	r.must(err)
}
