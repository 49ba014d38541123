package auth

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Role is the function of a member in the cluster.
type Role string

// The roles. Masters and chunkservers both serve and dial; the others only dial.
const (
	Master      Role = "master"
	Chunkserver Role = "chunkserver"
	Client      Role = "client"  // mounts, the shell, programs
	Admin       Role = "admin"   // a client that may also change the cluster
	Monitor     Role = "monitor" // may only read metrics
)

// Roles returns all roles.
func Roles() []Role { return []Role{Master, Chunkserver, Client, Admin, Monitor} }

// Numbered reports whether members with this role have their own ids, as opposed to names that
// their tokens assign.
func (r Role) Numbered() bool { return r.serves() }

func (r Role) serves() bool { return r == Master || r == Chunkserver }

// Identity identifies the holder of a certificate.
type Identity struct {
	Cluster dfs.ClusterID
	Role    Role
	// ID is the name within the role: a chunkserver's ServerID, otherwise a word (CheckName).
	ID string
	// Admission counts how often the name has been admitted. Certificates with a lower number are
	// rejected. Renewal keeps the number.
	Admission uint64
	// Users lists the users for which a client may act, and its limits, in the format of
	// ParseUsers. It is fixed for an admission: changing it takes a new one.
	Users string
	// Provisioner lets a client manage the quotas, snapshots and members of its subtree. It too is
	// fixed for an admission. It is not part of the identity's text.
	Provisioner bool
}

// SamePerson reports whether two identity strings name the same machine, or the same user of one
// machine, regardless of admission. Logging in again, or a change of a user's groups, makes no
// difference. Strings from Peer.Holder must also have the same subtree.
func SamePerson(a, b string) bool { return a == b || person(a) == person(b) }

// person returns the part of an identity string that stays the same across admissions.
func person(identity string) string {
	identity, path, below := strings.Cut(identity, "#")
	who, users, _ := strings.Cut(identity, "?"+usersQuery)
	if i := strings.LastIndexByte(who, '/'); i >= 0 {
		who = who[:i+1]
	}
	if uid, _, one := strings.Cut(users, ":"); one {
		who += uid
	}
	if below {
		who += "#" + path
	}
	return who
}

// String returns the identity in the form of a certificate's URI, which chunkservers compare. It
// omits what Users.Plain omits.
func (i Identity) String() string { return i.url().String() }

func (i Identity) url() *url.URL {
	u := &url.URL{Scheme: "dfs", Host: i.Cluster.String(), Path: strings.Join([]string{"", string(i.Role), i.ID, strconv.FormatUint(i.Admission, 10)}, "/")}
	users := i.Users
	if may, err := ParseUsers(users); err == nil {
		users = may.Plain().String()
	}
	if users != "" {
		u.RawQuery = usersQuery + users
	}
	return u
}

// usersQuery begins the part of an identity's URL that names Users.
const usersQuery = "users="

// CheckName returns nil if name can be the ID of an identity: up to 48 lower-case letters, digits
// and "-", as in a host name. Errors wrap ErrInvalid.
func CheckName(name string) error {
	allowed := func(r rune) bool { return r == '-' || r >= 'a' && r <= 'z' || r >= '0' && r <= '9' }
	if name == "" || len(name) > dfs.MaxMemberName || strings.ContainsFunc(name, func(r rune) bool { return !allowed(r) }) || strings.Trim(name, "-") != name {
		return dfserr.Errorf(dfserr.ErrInvalid, "invalid name %.100q: use 1 to %d lowercase letters, digits and \"-\", as in a host name",
			name, dfs.MaxMemberName)
	}
	return nil
}

// ParseIdentity reads what String returns. Errors wrap ErrInvalid.
func ParseIdentity(text string) (Identity, error) {
	u, err := url.Parse(text)
	if err != nil {
		return Identity{}, dfserr.Errorf(dfserr.ErrInvalid, "identity %.200q: %v", text, err)
	}
	parts := strings.Split(u.Path, "/")
	if u.Scheme == "dfs" && len(parts) == 4 {
		cluster, err1 := strconv.ParseUint(u.Host, 16, 64)
		admission, err2 := strconv.ParseUint(parts[3], 10, 64)
		users, err3 := ParseUsers(strings.TrimPrefix(u.RawQuery, usersQuery))
		i := Identity{Cluster: dfs.ClusterID(cluster), Role: Role(parts[1]), ID: parts[2], Admission: admission, Users: users.String()}
		if err1 == nil && err2 == nil && err3 == nil && slices.Contains(Roles(), i.Role) && CheckName(i.ID) == nil && i.String() == text {
			return i, nil
		}
	}
	return Identity{}, dfserr.Errorf(dfserr.ErrInvalid,
		"invalid identity %.200q: expected dfs://CLUSTER/ROLE/ID/ADMISSION, optionally with ?users=", text)
}

// IdentityOf returns the identity in a certificate.
func IdentityOf(cert *x509.Certificate) (Identity, error) {
	if len(cert.URIs) != 1 {
		return Identity{}, dfserr.Errorf(dfserr.ErrInvalid, "the certificate of %q is not a dfs certificate", cert.Subject)
	}
	i, err := ParseIdentity(cert.URIs[0].String())
	if err != nil {
		return Identity{}, err
	}
	for _, e := range cert.Extensions {
		if e.Id.Equal(provisionerExtension()) {
			i.Provisioner = true
		}
		if !e.Id.Equal(usersExtension()) {
			continue
		}
		uri := i.String()
		if _, err := asn1.Unmarshal(e.Value, &i.Users); err != nil {
			return Identity{}, dfserr.Errorf(dfserr.ErrInvalid, "the users in the certificate of %s: %v", uri, err)
		}
		if _, err := ParseUsers(i.Users); err != nil {
			return Identity{}, err
		}
		if i.String() != uri {
			return Identity{}, dfserr.Errorf(dfserr.ErrInvalid, "the certificate of %s has an invalid list of users %.100q", uri, i.Users)
		}
	}
	return i, nil
}

// usersExtension is the OID of the extension that holds the full Users when the URI has only a
// part. Chunkservers of older releases ignore it.
func usersExtension() asn1.ObjectIdentifier { return asn1.ObjectIdentifier{2, 25, 0x64667331} }

// provisionerExtension is the OID of the extension that marks a provisioner. The mark is not an
// option of Users, because chunkservers of older releases reject options that they do not know.
func provisionerExtension() asn1.ObjectIdentifier { return asn1.ObjectIdentifier{2, 25, 0x64667332} }

// extensions returns the extensions that the identity needs in addition to the URI.
func (i Identity) extensions() (list []pkix.Extension, err error) {
	if i.Provisioner {
		list = append(list, pkix.Extension{Id: provisionerExtension(), Value: asn1.NullBytes})
	}
	may, err := ParseUsers(i.Users)
	text := may.String()
	if err != nil || may.Plain().String() == text {
		return list, err
	}
	value, err := asn1.Marshal(text)
	return append(list, pkix.Extension{Id: usersExtension(), Value: value}), err
}

// MasterName is the TLS server name of every master.
const MasterName = "master"

// serverNames returns the DNS names for a server's certificate.
func (i Identity) serverNames() []string {
	switch i.Role {
	case Master:
		return []string{MasterName, i.ID + "." + MasterName}
	case Chunkserver:
		return []string{i.ID + "." + string(Chunkserver)}
	}
	return nil
}
