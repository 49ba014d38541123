package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxTokens bounds the number of stored join tokens.
const maxTokens = 10_000

// maxProvisionerTokens bounds the stored tokens of one provisioner, so that it cannot use up
// maxTokens.
const maxProvisionerTokens = 100

// maxUsersText bounds a token's role, name and users, in bytes. A user can be in thousands of
// groups.
const maxUsersText = 64 << 10

// tokenRetention is how long an expired token is kept, so that the error can say why it is invalid.
const tokenRetention = 30 * 24 * time.Hour

// TokenEnded reports whether a join token was revoked, or has expired at a time.
func TokenEnded(t *dfsv1.TokenRecord, nowNs int64) bool {
	return t.GetRevoked() || nowNs > t.GetEndsNs()
}

// token stores a new join token and deletes old ones. ErrNoAccess means that the member that
// requested it was expelled in the meantime.
func (o op) token(r *dfsv1.TokenCommand) (*dfsv1.Result, error) {
	most := MaxClientText
	if o.t.rules.manyGroups {
		most = maxUsersText
	}
	if t := r.GetToken(); len(r.GetSecretHash()) != 32 || t.GetRole() == "" || t.GetJoins() == 0 || len(t.GetRole())+len(t.GetName())+len(t.GetNamePrefix())+len(t.GetUsers()) > most {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "token for %.100q %.100q with %d uses", t.GetRole(), t.GetName(), t.GetJoins())
	}
	maker, err := o.t.member(append(bytes.Clone(schema.KeyMembers), r.GetToken().GetMaker()...))
	if err != nil {
		return nil, err
	}
	if r.GetToken().GetMakerAdmission() < MinAdmission(maker) {
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "%s was expelled or has joined again", r.GetToken().GetMaker())
	}
	var old [][]byte
	type stored struct {
		key    []byte
		endsNs int64
	}
	var own []stored // if the maker is a provisioner
	count := 0
	err = o.t.scan(schema.KeyTokens, nil, func(suffix []byte, v any) bool {
		count++
		switch t := v.(*dfsv1.TokenRecord); {
		case t.GetEndsNs() < o.env.Now-int64(tokenRetention) && !r.GetKeepExpired():
			old = append(old, slices.Concat(schema.KeyTokens, suffix))
		case maker.GetProvisioner() && t.GetMaker() == r.GetToken().GetMaker():
			own = append(own, stored{slices.Concat(schema.KeyTokens, suffix), t.GetEndsNs()})
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	if len(own) >= maxProvisionerTokens {
		old = append(old, slices.MinFunc(own, func(a, b stored) int { return cmp.Compare(a.endsNs, b.endsNs) }).key)
	}
	if count-len(old) >= maxTokens {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "%d tokens, the limit is %d", count, maxTokens)
	}
	for _, key := range old {
		o.t.dirty.set(key, nil)
	}
	o.t.dirty.set(append(bytes.Clone(schema.KeyTokens), r.GetSecretHash()...), proto.CloneOf(r.GetToken()))
	return &dfsv1.Result{}, nil
}

// join admits the bearer of a token as a member. Errors wrap ErrNoAccess and say what is wrong with
// the token.
func (o op) join(r *dfsv1.JoinCommand) (*dfsv1.Result, error) {
	refuse := func(format string, args ...any) (*dfsv1.Result, error) {
		another := "dfs admin token " + r.GetRole()
		if r.GetRole() != "chunkserver" && r.GetRole() != "master" {
			another += " NAME"
		}
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "%s. Ask an administrator for a new one ('%s')",
			fmt.Sprintf(format, args...), another)
	}
	if len(r.GetSecretHash()) != 32 || len(r.GetKeyHash()) != 32 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "join: hashes of %d and %d bytes", len(r.GetSecretHash()), len(r.GetKeyHash()))
	}
	key := append(bytes.Clone(schema.KeyTokens), r.GetSecretHash()...)
	v, err := o.t.load(key)
	if err != nil {
		return nil, err
	}
	token, _ := v.(*dfsv1.TokenRecord)
	if token == nil || token.GetRole() != r.GetRole() {
		return refuse("This token is unknown; it may have expired long ago")
	}
	name, err := nameFor(token, r.GetName())
	if err != nil {
		return nil, err
	}
	memberKey := schema.AppendMemberKey(nil, r.GetRole(), name)
	known, err := o.t.member(memberKey)
	if err != nil {
		return nil, err
	}
	for _, j := range token.GetJoined() {
		if j.GetName() == name && bytes.Equal(j.GetKeyHash(), r.GetKeyHash()) && j.GetAdmission() == known.GetAdmission() && !known.GetExpelled() {
			return &dfsv1.Result{Admission: known.GetAdmission(), Name: name, Users: known.GetUsers(), Provisioner: known.GetProvisioner()}, nil // a retry after a lost reply
		}
	}
	switch {
	case TokenEnded(token, o.env.Now):
		return refuse("This token expired on %s", time.Unix(0, token.GetEndsNs()).UTC().Format("2006-01-02 15:04 MST"))
	case len(token.GetJoined()) >= int(token.GetJoins()) && token.GetNamePrefix() != "":
		return refuse("This token has reached its limit of uses (%d)", token.GetJoins())
	case len(token.GetJoined()) >= int(token.GetJoins()):
		names := make([]string, len(token.GetJoined()))
		for i, j := range token.GetJoined() {
			names[i] = j.GetName()
		}
		return refuse("This token has reached its limit of uses (%d); it was used by %s", token.GetJoins(), strings.Join(names, ", "))
	case !mayDisplace(token, known):
		return nil, dfserr.Errorf(dfserr.ErrNoAccess,
			"the name %s belongs to a member that did not join with a token like this one: choose another name, or expel that member", name)
	}
	if known.GetProvisioner() { // the new admission may be confined to another directory
		if err := o.revokeIf(func(t *dfsv1.TokenRecord) bool { return t.GetMaker() == dfs.MemberName(r.GetRole(), name) }); err != nil {
			return nil, err
		}
	}
	next := &dfsv1.MemberRecord{
		Admission: known.GetAdmission() + 1, SinceNs: o.env.Now, Users: token.GetUsers(), AdmittedBy: token.GetMaker(),
		Provisioner: token.GetProvisioner(), NamePrefix: token.GetNamePrefix(), Mirror: token.GetMirror(),
	}
	if o.t.rules.keeping && token.GetKeepKeys() && known != nil && !known.GetExpelled() {
		next.EarlierUsers = append(slices.Clone(known.GetEarlierUsers()), known.GetUsers())
	}
	token = proto.CloneOf(token)
	token.Joined = append(token.Joined, &dfsv1.TokenRecord_Joined{Name: name, KeyHash: r.GetKeyHash(), Admission: next.GetAdmission()})
	o.t.dirty.set(key, token)
	o.t.dirty.set(memberKey, next)
	return &dfsv1.Result{Admission: next.GetAdmission(), Name: name, Users: next.GetUsers(), Provisioner: next.GetProvisioner(), Created: true}, nil
}

// nameFor returns the name that the bearer of a token gets if it asks for one. Errors wrap
// ErrInvalid.
func nameFor(token *dfsv1.TokenRecord, asked string) (string, error) {
	prefix := token.GetNamePrefix()
	switch room := dfs.MaxMemberName - len(prefix) - len("-"); {
	case prefix == "":
		return cmp.Or(token.GetName(), asked), nil
	case asked == "" || len(asked) > room:
		return "", dfserr.Errorf(dfserr.ErrInvalid,
			"this token admits members named %s-NAME: choose a NAME of 1 to %d characters with 'dfs login --name NAME'", prefix, room)
	}
	return prefix + "-" + asked, nil
}

// mayDisplace reports whether the bearer of a token may take the name of a known member, which then
// loses its access. A bearer that chooses its own name may displace only a member that has joined
// with the same prefix. If a provisioner made the token, it must also have admitted that member.
func mayDisplace(token *dfsv1.TokenRecord, known *dfsv1.MemberRecord) bool {
	if token.GetNamePrefix() == "" || known == nil || known.GetExpelled() {
		return true
	}
	byProvisioner := token.GetMaker() == dfs.MemberName("client", token.GetNamePrefix())
	return known.GetNamePrefix() == token.GetNamePrefix() && (!byProvisioner || known.GetAdmittedBy() == token.GetMaker())
}

// expel invalidates a member's certificates. A master that was restored from a backup may not know
// a member that joined later, or may know too low an admission number. Therefore any name can be
// expelled, and admission numbers continue from the current time, which exceeds all of them. It
// returns ErrInvalid for the last administrator.
func (o op) expel(r *dfsv1.ExpelCommand) (*dfsv1.Result, error) {
	if r.GetRole() == "" || r.GetName() == "" || len(r.GetRole())+len(r.GetName()) > MaxClientText {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "expel %.100q %.100q", r.GetRole(), r.GetName())
	}
	if r.GetRole() == "admin" {
		if err := o.checkOtherAdmin(r.GetName()); err != nil {
			return nil, err
		}
	}
	key := schema.AppendMemberKey(nil, r.GetRole(), r.GetName())
	known, err := o.t.member(key)
	if err != nil {
		return nil, err
	}
	next := &dfsv1.MemberRecord{SinceNs: known.GetSinceNs(), Admission: max(known.GetAdmission(), uint64(o.env.Now)), Expelled: true}
	o.t.dirty.set(key, next)
	if o.t.rules.expelEndsTokens {
		err = o.endTokens(r.GetRole(), r.GetName(), known.GetNamePrefix())
	}
	return &dfsv1.Result{}, err
}

// endTokens revokes the tokens that a member created, and the tokens for its name. If it has joined
// with a prefix, it may still have such a token, so those end too.
func (o op) endTokens(role, name, prefix string) error {
	return o.revokeIf(func(t *dfsv1.TokenRecord) bool {
		return t.GetMaker() == role+"/"+name || t.GetRole() == role && t.GetName() == name || prefix != "" && t.GetNamePrefix() == prefix
	})
}

// revokeIf revokes the tokens that match.
func (o op) revokeIf(match func(*dfsv1.TokenRecord) bool) error {
	var ended [][]byte
	err := o.t.scan(schema.KeyTokens, nil, func(suffix []byte, v any) bool {
		if match(v.(*dfsv1.TokenRecord)) {
			ended = append(ended, bytes.Clone(suffix))
		}
		return true
	})
	for _, hash := range ended {
		if err == nil {
			_, err = o.revoke(&dfsv1.RevokeCommand{SecretHash: hash})
		}
	}
	return err
}

// revoke makes a token expire. The record stays, so that a member that joined with the token and
// lost the reply gets it on a retry.
func (o op) revoke(r *dfsv1.RevokeCommand) (*dfsv1.Result, error) {
	key := append(bytes.Clone(schema.KeyTokens), r.GetSecretHash()...)
	v, err := o.t.load(key)
	if err != nil {
		return nil, err
	}
	token, _ := v.(*dfsv1.TokenRecord)
	if token == nil {
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "token to be revoked")
	}
	if (o.t.rules.marksRevoked && !token.GetRevoked() || !TokenEnded(token, o.env.Now)) && len(token.GetJoined()) < int(token.GetJoins()) {
		token = proto.CloneOf(token)
		token.EndsNs, token.Revoked = min(token.GetEndsNs(), o.env.Now-1), o.t.rules.marksRevoked
		o.t.dirty.set(key, token)
	}
	return &dfsv1.Result{}, nil
}

// checkOtherAdmin returns an error if name is the only administrator left to admit members.
func (o op) checkOtherAdmin(name string) error {
	found := false
	err := o.t.scan(schema.AppendMemberKey(nil, "admin", ""), nil, func(suffix []byte, v any) bool {
		found = string(suffix) != name && !v.(*dfsv1.MemberRecord).GetExpelled()
		return !found
	})
	if err == nil && !found {
		err = dfserr.Errorf(dfserr.ErrInvalid,
			"this would leave the cluster without an administrator. Add another one first: "+
				"run 'dfs admin token admin NAME', then 'dfs login' with that token")
	}
	return err
}

// Admits reports whether a JoinCommand with this token would admit the holder of a key, or already
// has.
func (v *View) Admits(secretHash, keyHash []byte, role string, now time.Time) (bool, error) {
	value, err := v.load(append(bytes.Clone(schema.KeyTokens), secretHash...))
	token, _ := value.(*dfsv1.TokenRecord)
	if err != nil || token == nil || token.GetRole() != role {
		return false, err
	}
	again := slices.ContainsFunc(token.GetJoined(), func(j *dfsv1.TokenRecord_Joined) bool { return bytes.Equal(j.GetKeyHash(), keyHash) })
	return again || !TokenEnded(token, now.UnixNano()) && len(token.GetJoined()) < int(token.GetJoins()), nil
}

// CheckJoin returns the error that a JoinCommand would produce now.
func (v *View) CheckJoin(r *dfsv1.JoinCommand, now time.Time) error {
	t := &txn{reader: v.reader}
	t.dirty = &changes{pos: map[string]int{}} // never committed
	_, err := op{t: t, env: namespace.Env{Now: now.UnixNano()}}.join(r)
	return err
}

// Tokens calls fn with all tokens, by the SHA-256 of their secrets, until it returns false. The
// records are shared.
func (v *View) Tokens(fn func(secretHash []byte, t *dfsv1.TokenRecord) bool) error {
	return v.scan(schema.KeyTokens, nil, func(suffix []byte, value any) bool { return fn(suffix, value.(*dfsv1.TokenRecord)) })
}

// MinAdmission returns the lowest admission number for which a member's certificates are valid.
func MinAdmission(m *dfsv1.MemberRecord) uint64 {
	if m.GetExpelled() {
		return m.GetAdmission() + 1
	}
	return m.GetAdmission()
}

// UsersSince returns the limits that a member has had after one of its admissions, if it has kept
// the keys of that admission.
func UsersSince(m *dfsv1.MemberRecord, admission uint64) (users []string, kept bool) {
	if admission >= MinAdmission(m) {
		return nil, true
	}
	earlier := m.GetEarlierUsers()
	logins := MinAdmission(m) - admission
	if logins > uint64(len(earlier)) {
		return nil, false
	}
	return append(slices.Clone(earlier[len(earlier)-int(logins)+1:]), m.GetUsers()), true
}

func (r *reader) member(key []byte) (*dfsv1.MemberRecord, error) {
	return typed[*dfsv1.MemberRecord](r.load(key))
}

// Member returns the record of the member with a role and name, or nil if there never was one. The
// record is shared.
func (r *reader) Member(role, name string) (*dfsv1.MemberRecord, error) {
	return r.member(schema.AppendMemberKey(nil, role, name))
}

// Members calls fn with all members, by role and name, until it returns false. The records are
// shared.
func (v *View) Members(fn func(role, name string, m *dfsv1.MemberRecord) bool) error {
	return v.scan(schema.KeyMembers, nil, func(suffix []byte, value any) bool {
		role, name, _ := strings.Cut(string(suffix), "/")
		return fn(role, name, value.(*dfsv1.MemberRecord))
	})
}
