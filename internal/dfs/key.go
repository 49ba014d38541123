package dfs

import (
	"encoding/base32"
	"encoding/binary"
	"strings"
)

// The ids and secrets of keys are capitals and digits, so that they pass every protocol, form and
// shell as they are. A token is its id with its secret behind it.
const (
	keyPrefix    = "DFS"
	KeyIDLen     = len(keyPrefix) + 16
	KeySecretLen = 40
)

// KeyID returns the id of a user's key that has a salt of at least six bytes. It has the user in
// it, mixed with the salt so that no two ids end alike.
func KeyID(uid uint32, salt []byte) string {
	return keyPrefix + base32.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(salt[:6:6], uid^binary.BigEndian.Uint32(salt)))
}

// KeyUser returns whose key has an id; false: it is no id.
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

// KeySecret returns at least 25 secret bytes as a key's secret.
func KeySecret(b []byte) string { return base32.StdEncoding.EncodeToString(b[:KeySecretLen*5/8]) }

// KeyText returns an id, secret or token as it was made, from how people have pasted or typed it.
func KeyText(typed string) string { return strings.ToUpper(strings.TrimSpace(typed)) }
