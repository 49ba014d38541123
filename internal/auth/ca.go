package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math"
	"math/big"
	"net/url"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

const (
	// caLife is how long the CA's own certificate is valid, both before and after its creation. No
	// member could connect once it expired, or if a clock was ahead on the day of its creation.
	caLife = 100 * 365 * 24 * time.Hour
	// backdated is how long before its creation a certificate becomes valid, to allow for clock
	// skew.
	backdated = time.Hour
)

// clusterName is the prefix of a CA's common name. The cluster's id follows it.
const clusterName = "dfs cluster "

// CA issues certificates. It is safe for concurrent use.
type CA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewCA creates the certificate authority of a new cluster.
func NewCA(cluster dfs.ClusterID, now time.Time) (*CA, error) {
	key, _, err := NewKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: clusterName + cluster.String()},
		NotBefore: now.Add(-caLife), NotAfter: now.Add(caLife),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	cert, err := sign(template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &CA{cert, key}, nil
}

// NewKey generates a private key for a certificate. It also returns the public key, in PKIX form.
func NewKey() (key *ecdsa.PrivateKey, public []byte, err error) {
	key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err == nil {
		public, err = x509.MarshalPKIXPublicKey(key.Public())
	}
	if err != nil {
		return nil, nil, dfserr.Errorf(dfserr.ErrUnsupported, "generate a key: %v", err)
	}
	return key, public, nil
}

// serial returns a random serial number. X.509 requires it to be positive and at most 20 bytes.
func serial() *big.Int {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails (crypto/rand)
	return new(big.Int).SetBytes(b[:])
}

func sign(template, parent *x509.Certificate, public crypto.PublicKey, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "create a certificate: %v", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "create a certificate: %v", err)
	}
	return cert, nil
}

// Certificate returns the authority's own certificate, in DER.
func (ca *CA) Certificate() []byte { return ca.cert.Raw }

// CheckKey returns nil if the CA can issue a certificate for the public key (in PKIX form). Errors
// wrap ErrInvalid.
func CheckKey(public []byte) error {
	_, err := parseKey(public)
	return err
}

func parseKey(public []byte) (*ecdsa.PublicKey, error) {
	key, err := x509.ParsePKIXPublicKey(public)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "public key: %v", err)
	}
	p, ok := key.(*ecdsa.PublicKey)
	if !ok || p.Curve != elliptic.P256() {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "public key must be ECDSA P-256")
	}
	return p, nil
}

// Issue returns a certificate, in DER, for a public key in PKIX form. It is valid until now plus
// life. Errors wrap ErrInvalid.
func (ca *CA) Issue(i Identity, public []byte, now time.Time, life time.Duration) ([]byte, error) {
	return ca.issue(i, i.Role, public, now, life)
}

// userLife is the lifetime of a certificate that a machine obtains for one of its users.
const userLife = 24 * time.Hour

// IssueUser is Issue for a user of a machine. The user is a client, whatever the machine's role.
// The certificate is valid for a day, and only while the machine's admission is.
func (ca *CA) IssueUser(user Identity, machine Role, public []byte, now time.Time) ([]byte, error) {
	return ca.issue(user, machine, public, now, userLife)
}

// issue puts the admitted member into the subject. It cannot go into the other fields, because
// chunkservers of earlier releases read those and do not know users of an administrator's machine.
func (ca *CA) issue(i Identity, admitted Role, public []byte, now time.Time, life time.Duration) ([]byte, error) {
	if _, err := ParseIdentity(i.String()); err != nil {
		return nil, err
	}
	key, err := parseKey(public)
	if err != nil {
		return nil, err
	}
	extensions, err := i.extensions()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: string(admitted) + " " + i.ID},
		NotBefore: now.Add(-backdated), NotAfter: now.Add(life),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true, URIs: []*url.URL{i.url()}, DNSNames: i.serverNames(), ExtraExtensions: extensions,
	}
	if i.Role.serves() {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	cert, err := sign(template, ca.cert, key, ca.key)
	if err != nil {
		return nil, err
	}
	return cert.Raw, nil
}

// admittedBy returns the member on whose admission a certificate depends.
func admittedBy(cert *x509.Certificate, i Identity) Admission {
	if cert.Subject.CommonName == string(Admin)+" "+i.ID {
		return Admission{Admin, i.ID}
	}
	return Admission{i.Role, i.ID}
}

// Admit generates a key and issues a certificate for it, for a caller that has the CA's key. It
// returns the errors of Issue.
func (ca *CA) Admit(i Identity, now time.Time, life time.Duration) (*Holder, error) {
	key, public, err := NewKey()
	if err != nil {
		return nil, err
	}
	cert, err := ca.Issue(i, public, now, life)
	if err != nil {
		return nil, err
	}
	return NewHolder(key, cert, ca.Certificate())
}

// keyHolderLife is the lifetime of a certificate from Administrator, which serves one call.
const keyHolderLife = 5 * time.Minute

// Administrator returns a certificate with which a holder of the CA's key can create an
// administrator's token. It is valid even if a member of that name was expelled.
func (ca *CA) Administrator(name string, now time.Time) (*Holder, error) {
	if err := CheckName(name); err != nil {
		return nil, err
	}
	var cluster uint64
	if _, err := fmt.Sscanf(ca.cert.Subject.CommonName, clusterName+"%x", &cluster); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "the CA of %q is not a dfs CA", ca.cert.Subject.CommonName)
	}
	return ca.Admit(Identity{Cluster: dfs.ClusterID(cluster), Role: Admin, ID: name, Admission: byKey}, now, keyHolderLife)
}

// byKey is the admission number of a holder of the CA's key.
const byKey = math.MaxUint64

// HasKey reports whether the identity comes from CA.Administrator.
func (i Identity) HasKey() bool { return i.Admission == byKey }

// KeyHash is the SHA-256 of a CA's public key. Renewing the certificate does not change it.
type KeyHash [sha256.Size]byte

// KeyHash returns the hash by which tokens name the authority.
func (ca *CA) KeyHash() KeyHash { return sha256.Sum256(ca.cert.RawSubjectPublicKeyInfo) }

// Marshal returns the authority with its key, in PEM.
func (ca *CA) Marshal() ([]byte, error) {
	key, err := x509.MarshalPKCS8PrivateKey(ca.key)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "write the CA's key: %v", err)
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: keyBlock, Bytes: key}),
		pem.EncodeToMemory(&pem.Block{Type: certificateBlock, Bytes: ca.cert.Raw})...), nil
}

// ParseCA reads what Marshal returns. Errors wrap ErrCorrupt.
func ParseCA(text []byte) (*CA, error) {
	key, certs, err := parsePEM(text)
	if err != nil {
		return nil, err
	}
	if len(certs) != 1 || !certs[0].IsCA || !key.PublicKey.Equal(certs[0].PublicKey) {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "expected the key and the certificate of a CA")
	}
	return &CA{certs[0], key}, nil
}
