package auth

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"slices"

	"dfs/internal/dfserr"
)

func (c *credential) certificate() *tls.Certificate {
	return &tls.Certificate{Certificate: [][]byte{c.cert.Raw, c.ca.Raw}, PrivateKey: c.key, Leaf: c.cert}
}

// Server returns what a listener needs. The handshake turns nobody away, so that the answer to a
// call can say what is wrong: see Guard.
func (h *Holder) Server() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		ClientAuth:             tls.RequestClientCert,
		SessionTicketsDisabled: true, // connections last
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return h.current.Load().certificate(), nil },
	}
}

// Client returns what is needed to dial once the server that has a name: MasterName, or a
// chunkserver's "ID.chunkserver".
func (h *Holder) Client(name string) *tls.Config {
	c := h.current.Load()
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: name, RootCAs: c.roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.certificate(), nil },
	}
}

// checkIssued returns an error unless the CA has made the certificate for a use, whenever it counts.
func checkIssued(ca, cert *x509.Certificate, use x509.ExtKeyUsage) error {
	if err := cert.CheckSignatureFrom(ca); err != nil {
		return dfserr.Errorf(dfserr.ErrNoAccess, "the certificate of %q is of another cluster: %v", cert.Subject.CommonName, err)
	}
	if !slices.Contains(cert.ExtKeyUsage, use) {
		return dfserr.Errorf(dfserr.ErrNoAccess, "the certificate of %q is not made for this", cert.Subject.CommonName)
	}
	return nil
}

// Newcomer returns what is needed to dial a master before one has a certificate. The master must be
// of the cluster whose CA has the hash: its chain, which it sends with the handshake, ends there.
func Newcomer(ca KeyHash) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: MasterName,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it: there is no CA to compare with yet, only its hash
		VerifyConnection:   func(s tls.ConnectionState) error { return checkMaster(s.PeerCertificates, ca) },
	}
}

// checkMaster returns an error unless certs is the chain of a master, whenever it counts: a
// newcomer's clock may be wrong.
func checkMaster(certs []*x509.Certificate, ca KeyHash) error {
	if len(certs) != 2 || sha256.Sum256(certs[1].RawSubjectPublicKeyInfo) != ca {
		return dfserr.Errorf(dfserr.ErrNoAccess, "whoever answers is not of the cluster that made the token: check the address")
	}
	if err := checkIssued(certs[1], certs[0], x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	if err := certs[0].VerifyHostname(MasterName); err != nil {
		return dfserr.Errorf(dfserr.ErrNoAccess, "whoever answers is no master: %v", err)
	}
	return nil
}
