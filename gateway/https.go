package gateway

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
)

// HTTPS says which certificate a gateway shows.
type HTTPS struct {
	// CertFile and KeyFile are in PEM, and are read anew when they change.
	CertFile, KeyFile string
	// Dir is where a gateway without them keeps a certificate that it has signed itself: clients
	// are given OwnCertificate of it. The cluster's authority signs none, for whoever trusted that
	// would trust it for every name.
	Dir string
}

// OwnCertificate returns the file in HTTPS.Dir that clients are to trust.
func OwnCertificate(dir string) string { return filepath.Join(dir, "gateway.crt") }

const (
	// selfSignedLife is the longest that Apple's systems accept.
	selfSignedLife = 820 * 24 * time.Hour
	// reloadEvery is how often the files are read, as long as connections come.
	reloadEvery = time.Second
)

// certificates has the certificate that is in two files.
type certificates struct {
	certFile, keyFile string
	name              string // that people are told
	log               hclog.Logger

	mu         sync.Mutex
	reloadedAt time.Time        // guarded by mu
	read       []byte           // guarded by mu: what the files had then
	good       *tls.Certificate // guarded by mu: the last that they had
}

func (h *HTTPS) open(names []string, log hclog.Logger) (*certificates, error) {
	c := &certificates{certFile: h.CertFile, keyFile: h.KeyFile, name: names[0], log: log}
	if (h.CertFile == "") != (h.KeyFile == "") {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "a certificate for HTTPS takes both cert and key")
	}
	if h.CertFile != "" {
		return c, c.loadLocked()
	}
	c.certFile, c.keyFile = OwnCertificate(h.Dir), filepath.Join(h.Dir, "gateway.key")
	log.Info("shows a certificate that it has signed itself: browsers warn of it, and programs are given a copy of the file; cert and key name one of your own", "file", c.certFile)
	if kept, err := tls.LoadX509KeyPair(c.certFile, c.keyFile); err != nil || !fits(kept.Leaf, names) {
		if err := c.selfSign(names, selfSignedLife); err != nil {
			return nil, fmt.Errorf("a certificate for HTTPS: %w", err)
		}
	}
	return c, c.loadLocked()
}

// fits reports whether a certificate is for all names, and for another month.
func fits(cert *x509.Certificate, names []string) bool {
	return time.Until(cert.NotAfter) > 30*24*time.Hour && !slices.ContainsFunc(names, func(name string) bool { return cert.VerifyHostname(name) != nil })
}

// loadLocked reads the files, and takes what they have if that has changed.
func (c *certificates) loadLocked() error {
	cert, certErr := os.ReadFile(c.certFile)
	key, keyErr := os.ReadFile(c.keyFile)
	read := slices.Concat(cert, key)
	if c.good != nil && bytes.Equal(read, c.read) {
		return nil
	}
	c.read = read
	if err := errors.Join(certErr, keyErr); err != nil {
		return fmt.Errorf("the certificate for HTTPS: %w", err)
	}
	if bytes.Contains(key, []byte("ENCRYPTED")) {
		return dfserr.Errorf(dfserr.ErrInvalid, "%s has a passphrase, which nobody is there to type: 'openssl pkey' writes the key without", c.keyFile)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("the certificate for HTTPS, %s with %s: %w", c.certFile, c.keyFile, err)
	}
	switch now, ends := time.Now(), pair.Leaf.NotAfter; {
	case now.After(ends) && c.good != nil && now.Before(c.good.Leaf.NotAfter):
		return dfserr.Errorf(dfserr.ErrInvalid, "the certificate in %s has ended on %s", c.certFile, ends.Format(time.DateOnly))
	case now.After(ends):
		c.log.Warn("the certificate for HTTPS has ended: clients refuse it", "file", c.certFile, "on", ends)
	case pair.Leaf.VerifyHostname(c.name) != nil:
		c.log.Warn("the certificate for HTTPS is not for the name that people are told: url sets that", "name", c.name, "for", pair.Leaf.DNSNames)
	}
	c.good = &pair
	return nil
}

// current is for tls.Config.GetCertificate. While the files do not fit together, as when only one
// has been replaced, the certificate of before is shown.
func (c *certificates) current(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.reloadedAt) >= reloadEvery {
		c.reloadedAt = time.Now()
		before := c.good
		if err := c.loadLocked(); err != nil {
			c.log.Warn("goes on with the certificate of before", "error", err)
		} else if c.good != before {
			c.log.Info("has read a new certificate for HTTPS", "until", c.good.Leaf.NotAfter)
		}
	}
	return c.good, nil
}

// selfSign writes a certificate for names that can vouch for nothing else. After a crash in between
// the files do not fit together, and the next start writes others.
func (c *certificates) selfSign(names []string, life time.Duration) error {
	key, _, err := auth.NewKey()
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "dfs gateway " + rand.Text()[:8]}, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-24 * time.Hour), NotAfter: time.Now().Add(life), // clocks differ
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(c.keyFile), 0o755)
	}
	if err == nil {
		err = os.WriteFile(c.keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600)
	}
	if err == nil {
		err = os.WriteFile(c.certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o644)
	}
	return err
}
