package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strings"
	"time"
	"unicode"

	"dfs/internal/dfserr"
)

// Token makes its bearer a member of a cluster: it says which one, and has a secret that masters
// know the hash of.
type Token struct {
	Role   Role // one of TokenRoles
	CA     KeyHash
	Ends   time.Time // in whole seconds
	Secret [16]byte
}

const (
	tokenPrefix = "dfs1"
	tokenFormat = 1
	tokenBytes  = 1 + sha256.Size + 5 + 16 + 4 // format, CA, end, secret, CRC32C of them and the role
)

// TokenRoles are what one can become by a token.
func TokenRoles() []Role { return []Role{Client, Monitor, Admin, Chunkserver, Master} }

// letters is how the bytes of a token are written.
func letters() *base32.Encoding { return base32.StdEncoding.WithPadding(base32.NoPadding) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// NewToken draws a token of a CA's cluster.
func NewToken(role Role, ca KeyHash, ends time.Time) Token {
	t := Token{Role: role, CA: ca, Ends: ends.Truncate(time.Second)}
	_, _ = rand.Read(t.Secret[:]) // never fails (crypto/rand)
	return t
}

// SecretHash is what masters keep of the secret.
func (t Token) SecretHash() [sha256.Size]byte { return sha256.Sum256(t.Secret[:]) }

// String returns the token as people pass it on: dfs1-ROLE- and 93 letters and digits.
func (t Token) String() string {
	b := append(make([]byte, 0, tokenBytes), tokenFormat)
	b = append(b, t.CA[:]...)
	var ends [8]byte
	binary.BigEndian.PutUint64(ends[:], uint64(t.Ends.Unix()))
	b = append(b, ends[3:]...)
	b = append(b, t.Secret[:]...)
	b = binary.BigEndian.AppendUint32(b, tokenSum(t.Role, b))
	return tokenPrefix + "-" + string(t.Role) + "-" + strings.ToLower(letters().EncodeToString(b))
}

func tokenSum(role Role, b []byte) uint32 {
	return crc32.Update(crc32.Checksum([]byte(role), castagnoli), castagnoli, b)
}

// ParseToken reads a token as people paste it: with blanks or line ends in it, in quotes, in
// capitals. Errors wrap ErrInvalid and do not have the token in them.
func ParseToken(text string) (Token, error) {
	text = strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || strings.ContainsRune("\"'`\ufeff", r) {
			return -1
		}
		return unicode.ToLower(r)
	}, text)
	parts := strings.Split(text, "-")
	if len(parts) != 3 || parts[0] != tokenPrefix || !slices.Contains(TokenRoles(), Role(parts[1])) {
		return Token{}, dfserr.Errorf(dfserr.ErrInvalid, "this is not a token: want %s-…, as 'dfs admin token' prints it", tokenPrefix)
	}
	b, err := letters().DecodeString(strings.ToUpper(parts[2]))
	role := Role(parts[1])
	if err != nil || len(b) != tokenBytes || tokenSum(role, b[:tokenBytes-4]) != binary.BigEndian.Uint32(b[tokenBytes-4:]) {
		return Token{}, dfserr.Errorf(dfserr.ErrInvalid, "the token is damaged: a part is missing or was changed on the way; copy it again")
	}
	if b[0] != tokenFormat {
		return Token{}, dfserr.Errorf(dfserr.ErrInvalid, "the token has format %d: it takes a newer dfs", b[0])
	}
	t := Token{Role: role}
	b = b[1+copy(t.CA[:], b[1:]):]
	t.Ends = time.Unix(int64(binary.BigEndian.Uint64(append(make([]byte, 3), b[:5]...))), 0)
	copy(t.Secret[:], b[5:])
	return t, nil
}
