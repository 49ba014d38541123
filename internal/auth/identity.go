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

// Role is what somebody does in a cluster.
type Role string

// The roles. A master and a chunkserver serve and dial, the others only dial.
const (
	Master      Role = "master"
	Chunkserver Role = "chunkserver"
	Client      Role = "client"  // mounts, the shell, programs
	Admin       Role = "admin"   // a client that may also change the cluster
	Monitor     Role = "monitor" // sees figures only
)

// Roles are all roles.
func Roles() []Role { return []Role{Master, Chunkserver, Client, Admin, Monitor} }

// Numbered reports whether members with a role are known by ids of their own, and not by names that
// their tokens give them.
func (r Role) Numbered() bool { return r.serves() }

func (r Role) serves() bool { return r == Master || r == Chunkserver }

// Identity says who somebody is.
type Identity struct {
	Cluster dfs.ClusterID
	Role    Role
	// ID is the name in this role: of a chunkserver its ServerID, of others a word (CheckName).
	ID string
	// Admission counts how often the name has been given out. Older certificates of the same name
	// are refused; a renewed one keeps the number.
	Admission uint64
	// Users says on whose behalf a client may ask, and for what, as ParseUsers reads it. It belongs
	// to the admission: who is to speak for others gets a new one.
	Users string
}

// SamePerson reports whether two identities, as text, are of one machine, or of one user of it,
// whatever their admissions: who has logged in anew stays the same, and so does a user who is in
// other groups since. Holders (Visitor.Holder) must also stay below the same directory.
func SamePerson(a, b string) bool { return a == b || person(a) == person(b) }

// person returns the part of an identity, as text, that outlives an admission.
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

// String returns the identity as the URI of a certificate has it, which chunkservers compare:
// without what Users.Plain leaves out.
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

// maxName is the longest name, in bytes: with a role it has to fit into a label of a DNS name.
const maxName = 48

// CheckName returns nil when name can be the ID of an identity: up to 48 small letters, digits and
// "-", as in the names of hosts. Errors wrap ErrInvalid.
func CheckName(name string) error {
	allowed := func(r rune) bool { return r == '-' || r >= 'a' && r <= 'z' || r >= '0' && r <= '9' }
	if name == "" || len(name) > maxName || strings.ContainsFunc(name, func(r rune) bool { return !allowed(r) }) || strings.Trim(name, "-") != name {
		return dfserr.Errorf(dfserr.ErrInvalid, "name %.100q: want 1 to %d small letters, digits and \"-\", as in the name of a host", name, maxName)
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
	return Identity{}, dfserr.Errorf(dfserr.ErrInvalid, "identity %.200q: want dfs://CLUSTER/ROLE/ID/ADMISSION, perhaps with ?users=", text)
}

// IdentityOf returns whom a certificate names.
func IdentityOf(cert *x509.Certificate) (Identity, error) {
	if len(cert.URIs) != 1 {
		return Identity{}, dfserr.Errorf(dfserr.ErrInvalid, "the certificate of %q is not one of dfs", cert.Subject)
	}
	i, err := ParseIdentity(cert.URIs[0].String())
	if err != nil {
		return Identity{}, err
	}
	for _, e := range cert.Extensions {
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
			return Identity{}, dfserr.Errorf(dfserr.ErrInvalid, "the certificate of %s has users %.100q", uri, i.Users)
		}
	}
	return i, nil
}

// usersExtension marks the part of a certificate that has Users where its URI does not say it all.
// Chunkservers of older releases pass over it.
func usersExtension() asn1.ObjectIdentifier { return asn1.ObjectIdentifier{2, 25, 0x64667331} }

// extensions returns what a certificate has beside the URI.
func (i Identity) extensions() ([]pkix.Extension, error) {
	may, err := ParseUsers(i.Users)
	text := may.String()
	if err != nil || may.Plain().String() == text {
		return nil, err
	}
	value, err := asn1.Marshal(text)
	return []pkix.Extension{{Id: usersExtension(), Value: value}}, err
}

// MasterName is the name by which masters are asked for in a handshake.
const MasterName = "master"

// serverNames are the DNS names of who serves.
func (i Identity) serverNames() []string {
	switch i.Role {
	case Master:
		return []string{MasterName, i.ID + "." + MasterName}
	case Chunkserver:
		return []string{i.ID + "." + string(Chunkserver)}
	}
	return nil
}
