package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Member is a machine, a person or a program that has, or had, a certificate of the cluster.
type Member struct {
	Role     string // master, chunkserver, client, admin or monitor
	Name     string // for a chunkserver, its id
	Since    time.Time
	Expelled bool
	Users    Users // the users for which a client may act
	// AdmittedBy is the member whose token admitted this one, by role and name, as in "admin ann".
	// It is "master" if a master created the token, as for 'dfs init', and "ca-key" if the token
	// was created with the certificate authority's key. It is "" if an older master did not record
	// it.
	AdmittedBy string

	Provisioner bool   // as in the TokenOptions of its token
	NamePrefix  string // likewise
	Mirror      bool   // likewise
}

// Token describes a join token, current or past, without its secret.
type Token struct {
	ID      string
	Role    string
	Name    string // the name that the new member gets; "" for chunkservers, and with NamePrefix
	Users   Users  // the users for which a client may act
	Ends    time.Time
	Left    int      // remaining uses
	MadeBy  string   // as Member.AdmittedBy
	Members []string // names of the members that have joined with it

	Provisioner bool   // as in TokenOptions
	NamePrefix  string // likewise
	Mirror      bool   // likewise
}

// Users says for which users a client may act, and with which restrictions. Any other user is
// mapped to the user nobody (uid and gid 65534). The zero value allows all users, as does any range
// that includes root.
type Users struct {
	First, Last uint32  // inclusive range of user ids
	Only        *Caller // if set, all users are mapped to this one
	// Groups lists the group ids that count for these users, as in "1000-1999,100". Empty means the
	// same range as the users.
	Groups   string
	ReadOnly bool // the client may change nothing
	// Path is the directory to which the client is confined, even as root; "" means none. Paths
	// stay those of the cluster: the client can traverse the directories above Path, but sees only
	// the entries that lead to it.
	Path    string
	Gateway bool // the client may check keys, as 'dfs gateway' does
}

// AllButRoot returns the default for clients: all users except root.
func AllButRoot() Users {
	u := auth.AllButRoot()
	return Users{First: u.First, Last: u.Last}
}

func (u Users) internal() (auth.Users, error) {
	path, err := dfs.CleanLimit(u.Path)
	in := auth.Users{First: u.First, Last: u.Last, ReadOnly: u.ReadOnly, Path: path, Gateway: u.Gateway}
	switch {
	case err != nil:
	case u.Only != nil:
		in.First, in.Last, in.Groups = u.Only.UID, u.Only.UID, append([]uint32{u.Only.GID}, u.Only.Groups...)
	case u.Groups != "":
		in.Within, err = auth.ParseRanges(u.Groups)
	}
	return in, err
}

// String describes the users in a few words.
func (u Users) String() string {
	text := fmt.Sprintf("users %d to %d", u.First, u.Last)
	all := auth.AllButRoot()
	switch {
	case u.Only != nil && u.Only.UID != 0:
		text = fmt.Sprintf("user %d", u.Only.UID)
	case u.Only != nil || u.First == 0:
		text = "everybody"
	case u.First == all.First && u.Last == all.Last:
		text = "everybody but root"
	}
	switch u.Groups {
	case "", auth.Range{First: u.First, Last: u.Last}.String():
	case auth.Range{First: all.First, Last: all.Last}.String():
		text += " in any group"
	default:
		text += " in groups " + u.Groups
	}
	if u.ReadOnly {
		text += ", to read only"
	}
	if u.Path != "" {
		text += fmt.Sprintf(", below %q", u.Path)
	}
	if u.Gateway {
		text += ", as a gateway"
	}
	return text
}

// usersOf parses the leader's description of a member's users.
func usersOf(text string) (Users, error) {
	in, err := auth.ParseUsers(text)
	u := Users{First: in.First, Last: in.Last, ReadOnly: in.ReadOnly, Path: in.Path, Gateway: in.Gateway}
	switch all := auth.AllButRoot(); {
	case in.Groups != nil:
		u.First, u.Last, u.Only = 0, 0, &Caller{UID: in.First, GID: in.Groups[0], Groups: in.Groups[1:]}
	case in.Within != nil:
		u.Groups = auth.FormatRanges(in.Within)
	case in.AnyGroup():
		u.Groups = auth.Range{First: all.First, Last: all.Last}.String()
	}
	return u, err
}

// TokenOptions describe a join token.
type TokenOptions struct {
	Role, Name string        // as in Member; Name is "" for chunkservers
	Life       time.Duration // how long the token is valid, from a second to 30 days
	Joins      int           // how many members it admits, at least 1
	Users      *Users        // the limits of a client; nil means all users but root
	// KeepKeys keeps the keys that were created under Name, as far as the new limits allow them.
	// Otherwise a login with the token revokes them.
	KeepKeys bool
	// Provisioner lets a client, as root, set the quotas and manage the snapshots of the
	// directories below Users.Path, and create tokens for that path with its own name as
	// NamePrefix. Users must allow root, and Name can have 16 characters.
	Provisioner bool
	// NamePrefix, in place of Name, admits up to 1,000 clients. Each one's name is the prefix, "-"
	// and what it passes to 'dfs login --name'. The prefix can have 16 characters.
	NamePrefix string
	// Mirror lets a client take and delete two snapshots of Users.Path, for a mirror in another
	// cluster. Users must allow root and be ReadOnly.
	Mirror bool
}

// CreateJoinToken returns a token with which 'dfs login' or 'dfs join' admits new members. The
// error is ErrUnsupported if the cluster has no certificates.
func (a Admin) CreateJoinToken(ctx context.Context, o TokenOptions) (token string, err error) {
	req := &dfsv1.MakeTokenRequest{
		Role: o.Role, Name: o.Name, LifeMs: o.Life.Milliseconds(), Joins: uint32(max(o.Joins, 0)), KeepKeys: o.KeepKeys,
		Provisioner: o.Provisioner, NamePrefix: o.NamePrefix, Mirror: o.Mirror,
	}
	if o.Users != nil {
		in, err := o.Users.internal()
		if err != nil {
			return "", err
		}
		req.Users = cmp.Or(in.String(), "0-0") // be explicit, so that the leader does not apply its default
	}
	r, err := ask(ctx, a.c, dfsv1.MasterClient.MakeToken, req)
	return r.GetToken(), err
}

// JoinTokens returns the join tokens that are still usable, in order of expiry. A provisioner gets
// only its own.
func (a Admin) JoinTokens(ctx context.Context) (tokens []Token, err error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.ListTokens, &dfsv1.ListTokensRequest{})
	for _, x := range r.GetTokens() {
		t, terr := tokenOf(x)
		err = errors.Join(err, terr)
		tokens = append(tokens, t)
	}
	return tokens, err
}

// RevokeJoinToken revokes a join token and returns it. Members that have joined with it stay. An
// unknown id gives ErrNotExist.
func (a Admin) RevokeJoinToken(ctx context.Context, id string) (token Token, err error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.RevokeToken, &dfsv1.RevokeTokenRequest{Id: id})
	if err != nil {
		return Token{}, err
	}
	return tokenOf(r.GetToken())
}

func tokenOf(x *dfsv1.TokenInfo) (Token, error) {
	users, err := usersOf(x.GetUsers())
	return Token{
		ID: x.GetId(), Role: x.GetRole(), Name: x.GetName(), Users: users, Ends: time.Unix(0, x.GetEndsNs()),
		Left: int(x.GetLeft()), MadeBy: displayName(x.GetMaker()), Members: x.GetJoined(),
		Provisioner: x.GetProvisioner(), NamePrefix: x.GetNamePrefix(), Mirror: x.GetMirror(),
	}, err
}

// displayName turns "admin/ann", as masters store it, into "admin ann".
func displayName(member string) string { return strings.Replace(member, "/", " ", 1) }

// Members returns all members, by role and name.
func (a Admin) Members(ctx context.Context) (members []Member, err error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.ListMembers, &dfsv1.ListMembersRequest{})
	for _, x := range r.GetMembers() {
		users, uerr := usersOf(x.GetMay())
		err = errors.Join(err, uerr)
		members = append(members, Member{
			Role: x.GetRole(), Name: x.GetName(), Since: time.Unix(0, x.GetSinceNs()),
			Expelled: x.GetExpelled(), Users: users, AdmittedBy: displayName(x.GetAdmittedBy()),
			Provisioner: x.GetProvisioner(), NamePrefix: x.GetNamePrefix(), Mirror: x.GetMirror(),
		})
	}
	return members, err
}

// RevokeMember immediately revokes the certificates of a member and of its users, the tokens that
// it has created, and the tokens for its name or its NamePrefix. It works even for a name that the
// leader does not know, because a restored master may have forgotten the members that joined after
// the backup. Revoking the last administrator gives ErrInvalid. The command for it is 'dfs admin
// expel'.
func (a Admin) RevokeMember(ctx context.Context, role, name string) error {
	_, err := ask(ctx, a.c, dfsv1.MasterClient.Expel, &dfsv1.ExpelRequest{Role: role, Name: name})
	return err
}
