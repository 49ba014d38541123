package dfs

import (
	"encoding/base32"
	"encoding/binary"
	"strings"
)

// Key ids and secrets consist of capital letters and digits, so that no protocol, form or shell
// needs to escape them. A token is its id followed by its secret.
const (
	keyPrefix    = "DFS"
	KeyIDLen     = len(keyPrefix) + 16
	KeySecretLen = 40
)

// KeyID returns the id of a user's key. salt must have at least six bytes. The id encodes the uid,
// mixed with the salt so that a user's ids do not all end alike.
func KeyID(uid uint32, salt []byte) string {
	return keyPrefix + base32.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(salt[:6:6], uid^binary.BigEndian.Uint32(salt)))
}

// KeyUser returns the user that a key id belongs to. ok is false if id is malformed.
func KeyUser(id string) (uid uint32, ok bool) {
	text, ok := strings.CutPrefix(id, keyPrefix)
	if !ok || len(id) != KeyIDLen {
		return 0, false
	}
	b, err := base32.StdEncoding.DecodeString(text)
	if err != nil || len(b) != 10 {
		return 0, false
	}
	return binary.BigEndian.Uint32(b[6:]) ^ binary.BigEndian.Uint32(b), true
}

// KeySecret encodes the first 25 bytes of b, which must have that many, as a key's secret.
func KeySecret(b []byte) string { return base32.StdEncoding.EncodeToString(b[:KeySecretLen*5/8]) }

// KeyText normalizes an id, secret or token that a user has typed or pasted.
func KeyText(typed string) string { return strings.ToUpper(strings.TrimSpace(typed)) }
