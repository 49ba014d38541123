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

// Server returns the TLS configuration for a listener. The handshake rejects no peer, so that the
// reply to a call can explain what is wrong (see Guard).
func (h *Holder) Server() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		ClientAuth:             tls.RequestClientCert,
		SessionTicketsDisabled: true, // connections are long-lived
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return h.current.Load().certificate(), nil },
	}
}

// Client returns the TLS configuration for one connection to the named server: MasterName, or
// "ID.chunkserver".
func (h *Holder) Client(name string) *tls.Config {
	c := h.current.Load()
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: name, RootCAs: c.roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.certificate(), nil },
	}
}

// checkIssued returns an error unless the CA issued the certificate for a use. It ignores the
// validity period.
func checkIssued(ca, cert *x509.Certificate, use x509.ExtKeyUsage) error {
	if err := cert.CheckSignatureFrom(ca); err != nil {
		return dfserr.Errorf(dfserr.ErrNoAccess, "the certificate of %q belongs to another cluster: %v", cert.Subject.CommonName, err)
	}
	if !slices.Contains(cert.ExtKeyUsage, use) {
		return dfserr.Errorf(dfserr.ErrNoAccess, "the certificate of %q is not valid for this purpose", cert.Subject.CommonName)
	}
	return nil
}

// Newcomer returns the TLS configuration for dialing a master without a certificate. The chain that
// the master sends in the handshake must end at the CA with the given hash.
func Newcomer(ca KeyHash) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: MasterName,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it: there is no CA to compare with yet, only its hash
		VerifyConnection:   func(s tls.ConnectionState) error { return checkMaster(s.PeerCertificates, ca) },
	}
}

// checkMaster returns an error unless certs is a master's chain. It ignores the validity period,
// because a joining machine's clock may be wrong.
func checkMaster(certs []*x509.Certificate, ca KeyHash) error {
	if len(certs) != 2 || sha256.Sum256(certs[1].RawSubjectPublicKeyInfo) != ca {
		return dfserr.Errorf(dfserr.ErrNoAccess, "the server does not belong to the cluster that issued the token: check the address")
	}
	if err := checkIssued(certs[1], certs[0], x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	if err := certs[0].VerifyHostname(MasterName); err != nil {
		return dfserr.Errorf(dfserr.ErrNoAccess, "the server is not a master: %v", err)
	}
	return nil
}
