package auth

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"sync/atomic"
	"time"

	"dfs/internal/dfserr"
)

// Types of blocks in PEM.
const (
	keyBlock         = "PRIVATE KEY"
	certificateBlock = "CERTIFICATE"
)

// credential is a certificate with its key and the CA that issued it.
type credential struct {
	identity Identity
	users    Users // of the identity
	key      *ecdsa.PrivateKey
	cert     *x509.Certificate
	ca       *x509.Certificate
	roots    *x509.CertPool // contains only the CA
}

// Holder holds a member's certificate and key. The certificate can be replaced while it is in use,
// because every handshake fetches the current one. A Holder is safe for concurrent use.
type Holder struct{ current atomic.Pointer[credential] }

// NewHolder returns the Holder of a certificate that belongs to key and was issued by ca. Both
// certificates are in DER. Errors wrap ErrInvalid.
func NewHolder(key *ecdsa.PrivateKey, cert, ca []byte) (*Holder, error) {
	leaf, err := x509.ParseCertificate(cert)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "certificate: %v", err)
	}
	root, err := x509.ParseCertificate(ca)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "certificate of the CA: %v", err)
	}
	return newHolder(key, leaf, root)
}

func newHolder(key *ecdsa.PrivateKey, leaf, root *x509.Certificate) (*Holder, error) {
	identity, err := IdentityOf(leaf)
	if err != nil {
		return nil, err
	}
	users, err := ParseUsers(identity.Users)
	if err != nil {
		return nil, err
	}
	if !key.PublicKey.Equal(leaf.PublicKey) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "the certificate of %s belongs to another key", identity)
	}
	c := &credential{identity: identity, users: users, key: key, cert: leaf, ca: root, roots: x509.NewCertPool()}
	c.roots.AddCert(root)
	if err := leaf.CheckSignatureFrom(root); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "the certificate of %s was not issued by its cluster's CA: %v", identity, err)
	}
	h := &Holder{}
	h.current.Store(c)
	return h, nil
}

// Replace switches to o's certificate. That must be a renewed one or, for a holder that only dials,
// one from another admission to the same cluster. Errors wrap ErrInvalid.
func (h *Holder) Replace(o *Holder) error {
	next, before := o.current.Load(), h.current.Load()
	dials := !next.identity.Role.serves() && !before.identity.Role.serves()
	if next.identity != before.identity && !(dials && next.identity.Cluster == before.identity.Cluster) {
		return dfserr.Errorf(dfserr.ErrInvalid, "got a certificate of %s instead of %s", next.identity, before.identity)
	}
	h.current.Store(next)
	return nil
}

// Same reports whether both have the same certificate.
func (h *Holder) Same(o *Holder) bool { return h.current.Load().cert.Equal(o.current.Load().cert) }

// Held returns a comparable value that changes whenever the certificate is replaced.
func (h *Holder) Held() any { return h.current.Load() }

// Identity returns the identity in the certificate.
func (h *Holder) Identity() Identity { return h.current.Load().identity }

// Users returns the users for which the holder may act, and its limits. The result is shared.
func (h *Holder) Users() Users { return h.current.Load().users }

// Validity returns the certificate's validity period.
func (h *Holder) Validity() (from, until time.Time) {
	c := h.current.Load()
	return c.cert.NotBefore, c.cert.NotAfter
}

// Ends returns when the certificate expires.
func (h *Holder) Ends() time.Time { return h.current.Load().cert.NotAfter }

// Authority returns the hash of the issuing CA's key.
func (h *Holder) Authority() KeyHash {
	return sha256.Sum256(h.current.Load().ca.RawSubjectPublicKeyInfo)
}

// Due reports whether the certificate should be renewed. It is due between half and two thirds of
// its lifetime; share, from 0 to 1, picks the point, so that members do not all renew at once. It
// is also due while it is not yet valid, which means that a clock was wrong when it was issued.
func (h *Holder) Due(now time.Time, share float64) bool {
	from, until := h.Validity()
	life := until.Sub(from)
	return now.Before(from) || !now.Before(from.Add(life/2+time.Duration(float64(life/6)*share)))
}

// Marshal returns the key, the certificate and the CA's certificate as one PEM text, so that a file
// with them can be replaced atomically.
func (h *Holder) Marshal() ([]byte, error) {
	c := h.current.Load()
	key, err := x509.MarshalPKCS8PrivateKey(c.key)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "write the key of %s: %v", c.identity, err)
	}
	var out bytes.Buffer
	for _, b := range []*pem.Block{{Type: keyBlock, Bytes: key}, {Type: certificateBlock, Bytes: c.cert.Raw}, {Type: certificateBlock, Bytes: c.ca.Raw}} {
		out.Write(pem.EncodeToMemory(b))
	}
	return out.Bytes(), nil
}

// ParseHolder reads what Marshal returns. Errors wrap ErrCorrupt.
func ParseHolder(text []byte) (*Holder, error) {
	key, certs, err := parsePEM(text)
	if err != nil {
		return nil, err
	}
	if len(certs) != 2 {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "found %d certificates, expected the holder's and the CA's", len(certs))
	}
	h, err := newHolder(key, certs[0], certs[1])
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "%v", err)
	}
	return h, nil
}

// parsePEM parses one private key and any number of certificates.
func parsePEM(text []byte) (key *ecdsa.PrivateKey, certs []*x509.Certificate, err error) {
	for {
		var b *pem.Block
		if b, text = pem.Decode(text); b == nil {
			break
		}
		switch b.Type {
		case keyBlock:
			parsed, err := x509.ParsePKCS8PrivateKey(b.Bytes)
			if err != nil {
				return nil, nil, dfserr.Errorf(dfserr.ErrCorrupt, "private key: %v", err)
			}
			key, _ = parsed.(*ecdsa.PrivateKey)
		case certificateBlock:
			cert, err := x509.ParseCertificate(b.Bytes)
			if err != nil {
				return nil, nil, dfserr.Errorf(dfserr.ErrCorrupt, "certificate: %v", err)
			}
			certs = append(certs, cert)
		}
	}
	if key == nil {
		return nil, nil, dfserr.Errorf(dfserr.ErrCorrupt, "no ECDSA private key was found")
	}
	return key, certs, nil
}
