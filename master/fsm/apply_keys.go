package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxKeys bounds the keys, tokens and sign-in codes of one user, because creating one scans them
// all. Tokens and child keys have the lower limit maxKeyTokens, so that a program cannot prevent
// its user from creating a key or signing in with a link.
const (
	maxKeys      = 1000
	maxKeyTokens = 900
)

// Key returns the record of a key id, valid or not, or nil if there is none. The record is shared.
func (r *reader) Key(id string) (*dfsv1.KeyRecord, error) {
	key := schema.KeyKey(id)
	if key == nil {
		return nil, nil
	}
	return typed[*dfsv1.KeyRecord](r.load(key))
}

// KeyEnded explains why a key is invalid at a time, for example "it was removed". It returns "" for
// a valid key. k may be nil.
func (r *reader) KeyEnded(k *dfsv1.KeyRecord, nowNs int64) (why string, err error) {
	switch {
	case k == nil:
		return "it was removed", nil
	case nowNs >= k.GetEndsNs():
		return "it expired on " + time.Unix(0, k.GetEndsNs()).UTC().Format("2006-01-02 15:04 MST"), nil
	case k.GetOf() != "":
		of, err := r.Key(k.GetOf())
		if err != nil || of == nil {
			return "its key was removed", err
		}
	}
	for _, id := range k.GetAncestors() { // none of them expires before k
		if ancestor, err := r.Key(id); err != nil || ancestor == nil {
			return "it derives from key " + id + ", which was removed", err
		}
	}
	if role, name, ok := strings.Cut(k.GetMaker(), "/"); ok {
		maker, err := r.Member(role, name)
		if _, kept := UsersSince(maker, k.GetMakerAdmission()); err != nil || !kept {
			return "it was created on " + role + " " + name + ", which was expelled or has logged in again", err
		}
	}
	return "", nil
}

// Keys returns the ids of the valid and the invalid keys at a time, for one user or, if uid is nil,
// for all users.
func (r *reader) Keys(uid *uint32, nowNs int64) (live, ended []string, err error) {
	prefix := schema.KeyKeys
	if uid != nil {
		prefix = schema.KeysOf(*uid)
	}
	var ids []string
	var records []*dfsv1.KeyRecord
	err = r.scan(prefix, nil, func(suffix []byte, v any) bool {
		ids, records = append(ids, string(suffix[max(0, len(suffix)-dfs.KeyIDLen):])), append(records, v.(*dfsv1.KeyRecord))
		return true
	})
	for i := 0; i < len(ids) && err == nil; i++ {
		var why string
		if why, err = r.KeyEnded(records[i], nowNs); why == "" {
			live = append(live, ids[i])
		} else {
			ended = append(ended, ids[i])
		}
	}
	return live, ended, err
}

// makeKey stores a key and deletes the user's invalid keys. ErrNoAccess means that the key, code or
// member from which it derives has become invalid in the meantime.
func (o op) makeKey(r *dfsv1.KeyCommand) (*dfsv1.Result, error) {
	k := r.GetKey()
	if len(k.GetSalt()) != 32 || len(k.GetSecretHash()) != 32 || len(k.GetName())+len(k.GetUsers())+len(k.GetMaker()) > maxUsersText {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "key %.100q of user %d", k.GetName(), k.GetUid())
	}
	id := dfs.KeyID(k.GetUid(), k.GetSalt())
	switch known, err := o.t.Key(id); {
	case err != nil:
		return nil, err
	case bytes.Equal(known.GetSalt(), k.GetSalt()):
		return &dfsv1.Result{}, nil // a retry after a lost reply
	case known != nil:
		return nil, dfserr.Errorf(dfserr.ErrExist, "key %s", id)
	}
	live, gone, err := o.t.Keys(&k.Uid, o.env.Now)
	if err != nil {
		return nil, err
	}
	switch why, err := o.t.KeyEnded(k, o.env.Now); {
	case err != nil:
		return nil, err
	case why != "":
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "the key would not be valid: %s", why)
	}
	if r.GetKeepExpired() {
		gone = o.surplusKeys(gone)
	}
	limit := maxKeys
	if code := r.GetCode(); code != "" {
		if !slices.Contains(live, code) {
			return nil, dfserr.Errorf(dfserr.ErrNoAccess, "the link was used before or has expired")
		}
		gone, limit = append(gone, code), maxKeys+1
	} else if k.GetOf() != "" || len(k.GetAncestors()) > 0 {
		limit = maxKeyTokens
	}
	if len(live) >= limit {
		return nil, dfserr.Errorf(dfserr.ErrTooBig,
			"user %d has reached the limit of %d keys and tokens: "+
				"list them with 'dfs key list --tokens', and remove some with 'dfs key remove'",
			k.GetUid(), limit)
	}
	for _, id := range gone {
		o.t.dirty.set(schema.KeyKey(id), nil)
	}
	o.t.dirty.set(schema.KeyKey(id), proto.CloneOf(k))
	return &dfsv1.Result{}, nil
}

// surplusKeys returns those invalid keys of a user that must go although the time is in doubt,
// because makeKey's scan must stay bounded. They are the ones with the shortest lifetimes.
func (o op) surplusKeys(ended []string) []string {
	if len(ended) <= maxKeys {
		return nil
	}
	life := map[string]int64{}
	for _, id := range ended {
		k, _ := o.t.Key(id) // the transaction keeps the error
		life[id] = k.GetEndsNs() - k.GetMadeNs()
	}
	slices.SortStableFunc(ended, func(a, b string) int { return cmp.Compare(life[b], life[a]) })
	return ended[maxKeys:]
}

// removeKey deletes keys, which invalidates their tokens and child keys.
func (o op) removeKey(r *dfsv1.RemoveKeyCommand) (*dfsv1.Result, error) {
	for _, id := range r.GetIds() {
		if k, err := o.t.Key(id); err != nil {
			return nil, err
		} else if k != nil {
			o.t.dirty.set(schema.KeyKey(id), nil)
			o.t.keyRemoved = o.t.keyRemoved || k.GetKind() == dfsv1.KeyKind_KEY_KIND_KEY
		}
	}
	return &dfsv1.Result{}, nil
}
