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
	Name     string // of a chunkserver its id
	Since    time.Time
	Expelled bool
	Users    Users // on whose behalf a client may ask
	// AdmittedBy is the member, by role and name as in "admin ann", whose token let this one in:
	// "master" if a master has made it, as for 'dfs init', "ca-key" if somebody with the key of the
	// cluster's authority has, and "" if that is not known, as earlier masters did not note it.
	AdmittedBy string
}

// Token is a token by which somebody can become a member, or could: all but its secret.
type Token struct {
	ID      string
	Role    string
	Name    string // that its bearer gets; "" for chunkservers
	Users   Users  // on whose behalf a client may ask
	Ends    time.Time
	Left    int      // how many can still join by it
	MadeBy  string   // as Member.AdmittedBy
	Members []string // names of those who have joined by it
}

// Users says on whose behalf a client may ask, and for what. Whoever is not among them counts as
// nobody there (user and group 65534). The zero value is everybody, as is any range with root in
// it.
type Users struct {
	First, Last uint32  // the users with these ids, and those between them
	Only        *Caller // nil, or the one user as whom everybody counts
	// Groups are those that count of the groups that such users are in, by their ids:
	// "1000-1999,100". Empty: those in the range of the users.
	Groups   string
	ReadOnly bool // the client may change nothing
	// Path is the directory that the client may not leave, root neither; "": none. Paths stay those
	// of the cluster: the client passes through the directories above, and sees only the way down.
	Path    string
	Gateway bool // the client may check keys, as 'dfs gateway' does
}

// AllButRoot is what a client may do unless an administrator says otherwise.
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

// usersOf reads what a master says of a member.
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

// MakeToken returns a token by which newcomers become members ('dfs login', 'dfs join'): as many as
// joins, within life. name is what they are called then, "" for chunkservers. A client may ask on
// behalf of everybody but root (MakeClientToken). ErrUnsupported: the cluster has no certificates.
func (c *Client) MakeToken(ctx context.Context, role, name string, life time.Duration, joins int) (token string, err error) {
	return c.makeToken(ctx, &dfsv1.MakeTokenRequest{Role: role, Name: name, LifeMs: life.Milliseconds(), Joins: uint32(max(joins, 0))})
}

// MakeClientToken returns a token by which one newcomer becomes a client that may ask on behalf of
// users. Errors are as of MakeToken.
func (c *Client) MakeClientToken(ctx context.Context, name string, users Users, life time.Duration) (token string, err error) {
	in, err := users.internal()
	if err != nil {
		return "", err
	}
	text := in.String()
	if text == "" {
		text = "0-0" // said, and not left to the master
	}
	return c.makeToken(ctx, &dfsv1.MakeTokenRequest{Role: string(auth.Client), Name: name, LifeMs: life.Milliseconds(), Joins: 1, Users: text})
}

func (c *Client) makeToken(ctx context.Context, req *dfsv1.MakeTokenRequest) (token string, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.MakeToken, req)
	return r.GetToken(), err
}

// Tokens returns the tokens by which somebody can still join. The first to end comes first.
func (c *Client) Tokens(ctx context.Context) (tokens []Token, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ListTokens, &dfsv1.ListTokensRequest{})
	for _, x := range r.GetTokens() {
		t, terr := tokenOf(x)
		err = errors.Join(err, terr)
		tokens = append(tokens, t)
	}
	return tokens, err
}

// RevokeToken ends a token, which is returned. Who has joined by it stays a member. ErrNotExist: no
// token has the id.
func (c *Client) RevokeToken(ctx context.Context, id string) (token Token, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.RevokeToken, &dfsv1.RevokeTokenRequest{Id: id})
	if err != nil {
		return Token{}, err
	}
	return tokenOf(r.GetToken())
}

func tokenOf(x *dfsv1.TokenInfo) (Token, error) {
	users, err := usersOf(x.GetUsers())
	return Token{
		ID: x.GetId(), Role: x.GetRole(), Name: x.GetName(), Users: users, Ends: time.Unix(0, x.GetEndsNs()), Left: int(x.GetLeft()), MadeBy: displayName(x.GetMaker()), Members: x.GetJoined(),
	}, err
}

// displayName turns "admin/ann", as masters keep it, into "admin ann".
func displayName(member string) string { return strings.Replace(member, "/", " ", 1) }

// Members returns all members, by role and name.
func (c *Client) Members(ctx context.Context) (members []Member, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ListMembers, &dfsv1.ListMembersRequest{})
	for _, x := range r.GetMembers() {
		users, uerr := usersOf(cmp.Or(x.GetMay(), x.GetUsers())) // an older master says less
		err = errors.Join(err, uerr)
		members = append(members, Member{
			Role: x.GetRole(), Name: x.GetName(), Since: time.Unix(0, x.GetSinceNs()), Expelled: x.GetExpelled(), Users: users, AdmittedBy: displayName(x.GetAdmittedBy()),
		})
	}
	return members, err
}

// Expel makes the certificates of a member and of its users worthless at once, ends the tokens that
// it has made and those for its name, and does so for whoever has the name when the master knows
// nobody: a restored one has forgotten who joined after the backup. ErrInvalid: it is the last
// administrator.
func (c *Client) Expel(ctx context.Context, role, name string) error {
	_, err := ask(ctx, c, dfsv1.MasterClient.Expel, &dfsv1.ExpelRequest{Role: role, Name: name})
	return err
}
