package main

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/cmd/dfs/internal/setup"
	"dfs/internal/suite"
)

// shortCertLife is the certificate lifetime in the binary from buildWithShortCerts.
const shortCertLife = 24 * time.Second

// buildWithShortCerts builds a dfs whose certificates last for seconds. The lifetime is not a
// setting, so a build overlay replaces the constants.
func buildWithShortCerts(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	overlay := map[string]string{}
	for file, change := range map[string][]string{
		"internal/auth/ca.go":                     {"backdated = time.Hour", "backdated = time.Second"},
		"internal/join/join.go":                   {"lookEvery = 10 * time.Second", "lookEvery = time.Second", "retryAfter = time.Hour", "retryAfter = time.Second", "retryExpiredAfter = time.Minute", "retryExpiredAfter = time.Second"},
		"internal/onclient/health/servers.go":     {"certificateSoon = 14 * 24 * time.Hour", "certificateSoon = 0"},
		"master/internal/access/pki/authority.go": {"CertificateLife = 90 * 24 * time.Hour", fmt.Sprintf("CertificateLife = %d", shortCertLife), "certificateCheckEvery = 10 * time.Second", "certificateCheckEvery = time.Second"},
	} {
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(change); i += 2 {
			if !strings.Contains(string(text), change[i]) {
				t.Fatalf("%s has no %q any more", file, change[i])
			}
		}
		path := filepath.Join(dir, strings.ReplaceAll(file, "/", "-"))
		if err := os.WriteFile(path, []byte(strings.NewReplacer(change...).Replace(string(text))), 0o600); err != nil {
			t.Fatal(err)
		}
		overlay[filepath.Join(root, file)] = path
	}
	list, err := json.Marshal(map[string]any{"Replace": overlay})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "overlay.json"), list, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "dfs")
	if out, err := exec.Command("go", "build", "-overlay", filepath.Join(dir, "overlay.json"), "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return program
}

// TestRenewal: every certificate is renewed and its predecessor expires while programs write and
// read files. The programs see no error.
func TestRenewal(t *testing.T) {
	suite.Soak(t)
	program := buildWithShortCerts(t)
	hosts := newHosts(t, 4, ipv4)
	for _, h := range hosts {
		h.program = program
	}
	first, user := hosts[0], hosts[3]
	newCluster(t, hosts[:3])
	user.login(first)
	l := beginWorkload(user.mount())
	began := time.Now()
	first.staysHealthy(func() bool { return time.Since(began) > shortCertLife*5/4 })
	l.end()
	for _, h := range hosts[:3] {
		inside(t, h.ns, func() error {
			conn, err := tls.Dial("tcp", net.JoinHostPort(h.addr, setup.ChunkserverPort), &tls.Config{InsecureSkipVerify: true}) // the test only inspects the certificate
			if err != nil {
				return err
			}
			if cert := conn.ConnectionState().PeerCertificates[0]; time.Now().After(cert.NotAfter) {
				t.Errorf("the chunkserver on %s shows a certificate that ended at %v", h.addr, cert.NotAfter)
			}
			return conn.Close()
		})
	}
}
