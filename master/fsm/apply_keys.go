package fsm

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxKeys bounds the keys, tokens and codes of one user. Making one looks at them all.
const maxKeys = 1000

// keysOf returns the prefix of a user's keys.
func keysOf(uid uint32) []byte { return binary.BigEndian.AppendUint32(bytes.Clone(keyKeys), uid) }

// keyKey returns where the key with an id is; nil: it is no id.
func keyKey(id string) []byte {
	uid, ok := dfs.KeyUser(id)
	if !ok {
		return nil
	}
	return append(keysOf(uid), id...)
}

// Key returns the record with an id, whether or not it still counts; nil: there is none. It is
// shared.
func (r *reader) Key(id string) (*dfsv1.KeyRecord, error) {
	key := keyKey(id)
	if key == nil {
		return nil, nil
	}
	v, err := r.load(key)
	k, _ := v.(*dfsv1.KeyRecord)
	return k, err
}

// KeyEnded says why a key does not count at a time, as in "it has ended"; "": it counts. k may be
// nil.
func (r *reader) KeyEnded(k *dfsv1.KeyRecord, nowNs int64) (why string, err error) {
	switch {
	case k == nil:
		return "it was removed", nil
	case nowNs >= k.GetEndsNs():
		return "it has ended on " + time.Unix(0, k.GetEndsNs()).UTC().Format("2006-01-02 15:04 MST"), nil
	case k.GetOf() != "":
		of, err := r.Key(k.GetOf())
		if err != nil || of == nil {
			return "its key was removed", err
		}
	}
	if role, name, ok := strings.Cut(k.GetMaker(), "/"); ok {
		maker, err := r.Member(role, name)
		if err != nil || k.GetMakerAdmission() < LeastAdmission(maker) {
			return "it was made on " + role + " " + name + ", which was expelled or has logged in anew", err
		}
	}
	return "", nil
}

// Keys calls fn with the records of a user, or of all if uid is nil, until it returns false.
func (r *reader) Keys(uid *uint32, fn func(id string, k *dfsv1.KeyRecord) bool) error {
	prefix := keyKeys
	if uid != nil {
		prefix = keysOf(*uid)
	}
	return r.scan(prefix, nil, func(suffix []byte, v any) bool {
		return fn(string(suffix[max(0, len(suffix)-dfs.KeyIDLen):]), v.(*dfsv1.KeyRecord))
	})
}

// makeKey notes a key, and forgets those of its user that count no more. ErrNoAccess: what it
// comes from has ended meanwhile.
func (o op) makeKey(r *dfsv1.KeyCommand) (*dfsv1.Result, error) {
	k := r.GetKey()
	if len(k.GetSalt()) != 32 || len(k.GetSecretHash()) != 32 || len(k.GetName())+len(k.GetUsers())+len(k.GetMaker()) > maxUsersText {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "key %.100q of user %d", k.GetName(), k.GetUid())
	}
	id := dfs.KeyID(k.GetUid(), k.GetSalt())
	records := map[string]*dfsv1.KeyRecord{}
	var ids []string
	if err := o.t.Keys(&k.Uid, func(id string, k *dfsv1.KeyRecord) bool {
		records[id], ids = k, append(ids, id)
		return true
	}); err != nil {
		return nil, err
	}
	if known := records[id]; known != nil {
		if !bytes.Equal(known.GetSalt(), k.GetSalt()) {
			return nil, dfserr.Errorf(dfserr.ErrExist, "key %s", id)
		}
		return &dfsv1.Result{}, nil // the answer was lost on the way
	}
	var gone []string
	for _, id := range ids {
		why, err := o.t.KeyEnded(records[id], o.env.Now)
		if err != nil {
			return nil, err
		}
		if why != "" {
			gone = append(gone, id)
		}
	}
	switch why, err := o.t.KeyEnded(k, o.env.Now); {
	case err != nil:
		return nil, err
	case why != "":
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "the key would not count: %s", why)
	}
	if code := r.GetCode(); code != "" {
		if records[code] == nil || slices.Contains(gone, code) {
			return nil, dfserr.Errorf(dfserr.ErrNoAccess, "the link was used, or has ended")
		}
		gone = append(gone, code)
	}
	if len(ids)-len(gone) >= maxKeys {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "user %d has %d keys and tokens, which is the limit: 'dfs key list --tokens' shows them, 'dfs key remove' takes them away", k.GetUid(), maxKeys)
	}
	for _, id := range gone {
		o.t.dirty.set(keyKey(id), nil)
	}
	o.t.dirty.set(keyKey(id), proto.CloneOf(k))
	return &dfsv1.Result{}, nil
}

// removeKey forgets a key. The tokens that stand for it count no more, and go when their user makes
// another.
func (o op) removeKey(r *dfsv1.RemoveKeyCommand) (*dfsv1.Result, error) {
	k, err := o.t.Key(r.GetId())
	if k != nil {
		o.t.dirty.set(keyKey(r.GetId()), nil)
	}
	return &dfsv1.Result{}, err
}
