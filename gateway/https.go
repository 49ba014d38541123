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
	"dfs/internal/conf"
	"dfs/internal/dfserr"
)

// HTTPS configures the certificate that a gateway presents.
type HTTPS struct {
	// CertFile and KeyFile are PEM files. The gateway reloads them when they change.
	CertFile, KeyFile string
	// Dir holds a self-signed certificate if CertFile and KeyFile are empty. Clients need a copy of
	// OwnCertificate(Dir). The cluster's certificate authority does not sign it, because a client
	// that trusted the authority would trust it for every host name.
	Dir string
}

// OwnCertificate returns the path of the self-signed certificate in HTTPS.Dir, which clients must
// trust.
func OwnCertificate(dir string) string { return filepath.Join(dir, "gateway.crt") }

const (
	// selfSignedLife stays within the longest validity that Apple's systems accept.
	selfSignedLife = 820 * 24 * time.Hour
	// reloadEvery is how often the files are read, as long as new connections arrive.
	reloadEvery = time.Second
)

// certificates serves the key pair in two files, and reloads it when they change.
type certificates struct {
	certFile, keyFile string
	name              string // the advertised host name
	log               hclog.Logger

	mu         sync.Mutex
	reloadedAt time.Time        // guarded by mu
	read       []byte           // guarded by mu: the files' contents at that time
	good       *tls.Certificate // guarded by mu: the last valid pair
}

func (h *HTTPS) open(names []string, log hclog.Logger) (*certificates, error) {
	c := &certificates{certFile: h.CertFile, keyFile: h.KeyFile, name: names[0], log: log}
	if (h.CertFile == "") != (h.KeyFile == "") {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "set both cert and key for HTTPS, or neither")
	}
	if h.CertFile != "" {
		return c, c.loadLocked()
	}
	c.certFile, c.keyFile = OwnCertificate(h.Dir), filepath.Join(h.Dir, "gateway.key")
	log.Info("using a self-signed HTTPS certificate; give clients a copy of the file, or set cert and key to use your own", "file", c.certFile)
	if kept, err := tls.LoadX509KeyPair(c.certFile, c.keyFile); err != nil || !fits(kept.Leaf, names) {
		if err := c.selfSign(names, selfSignedLife); err != nil {
			return nil, fmt.Errorf("creating a self-signed HTTPS certificate: %w", err)
		}
	}
	return c, c.loadLocked()
}

// fits reports whether a certificate covers all names and is valid for another month.
func fits(cert *x509.Certificate, names []string) bool {
	return time.Until(cert.NotAfter) > 30*24*time.Hour && !slices.ContainsFunc(names, func(name string) bool { return cert.VerifyHostname(name) != nil })
}

// readPEM reads a file that an editor may have saved in UTF-16, or with a byte order mark.
func readPEM(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if text, notText := conf.PlainText(data); notText == nil { // PEM allows any bytes between its blocks.
		data = text
	}
	return data, err
}

// loadLocked reads the files and installs their key pair if it has changed.
func (c *certificates) loadLocked() error {
	cert, certErr := readPEM(c.certFile)
	key, keyErr := readPEM(c.keyFile)
	read := slices.Concat(cert, key)
	if c.good != nil && bytes.Equal(read, c.read) {
		return nil
	}
	c.read = read
	if err := errors.Join(certErr, keyErr); err != nil {
		return fmt.Errorf("reading the HTTPS certificate: %w", err)
	}
	if bytes.Contains(key, []byte("ENCRYPTED")) {
		return dfserr.Errorf(dfserr.ErrInvalid, "%s is protected by a passphrase, which the gateway does not support; remove it with 'openssl pkey'", c.keyFile)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("loading the HTTPS certificate %s with the key %s: %w", c.certFile, c.keyFile, err)
	}
	switch now, ends := time.Now(), pair.Leaf.NotAfter; {
	case now.After(ends) && c.good != nil && now.Before(c.good.Leaf.NotAfter):
		return dfserr.Errorf(dfserr.ErrInvalid, "the certificate in %s expired on %s", c.certFile, ends.Format(time.DateOnly))
	case now.After(ends):
		c.log.Warn("HTTPS certificate has expired; clients will reject it", "file", c.certFile, "on", ends)
	case pair.Leaf.VerifyHostname(c.name) != nil:
		c.log.Warn("HTTPS certificate does not cover the gateway's host name; set url to a name that it covers", "name", c.name, "for", pair.Leaf.DNSNames)
	}
	c.good = &pair
	return nil
}

// current implements tls.Config.GetCertificate. While the files do not match, for example because
// only one has been replaced, it returns the previous certificate.
func (c *certificates) current(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.reloadedAt) >= reloadEvery {
		c.reloadedAt = time.Now()
		before := c.good
		if err := c.loadLocked(); err != nil {
			c.log.Warn("cannot reload the HTTPS certificate; keeping the previous one", "error", err)
		} else if c.good != before {
			c.log.Info("reloaded the HTTPS certificate", "until", c.good.Leaf.NotAfter)
		}
	}
	return c.good, nil
}

// selfSign writes a self-signed certificate for names that cannot act as a certificate authority.
// After a crash between the two writes the files do not match, and the next start replaces them.
func (c *certificates) selfSign(names []string, life time.Duration) error {
	key, _, err := auth.NewKey()
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "dfs gateway " + rand.Text()[:8]}, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-24 * time.Hour), NotAfter: time.Now().Add(life), // allows for clock skew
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
