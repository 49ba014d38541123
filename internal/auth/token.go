package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"
	"time"
	"unicode"

	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Token lets its bearer join a cluster. It identifies the cluster and contains a secret whose hash
// the masters store.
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

// TokenRoles returns the roles that a token can grant.
func TokenRoles() []Role { return []Role{Client, Monitor, Admin, Chunkserver, Master} }

// letters returns the encoding of a token's bytes.
func letters() *base32.Encoding { return base32.StdEncoding.WithPadding(base32.NoPadding) }

// NewToken generates a token for a CA's cluster.
func NewToken(role Role, ca KeyHash, ends time.Time) Token {
	t := Token{Role: role, CA: ca, Ends: ends.Truncate(time.Second)}
	_, _ = rand.Read(t.Secret[:]) // never fails (crypto/rand)
	return t
}

// SecretHash returns the hash that the masters store in place of the secret.
func (t Token) SecretHash() [sha256.Size]byte { return sha256.Sum256(t.Secret[:]) }

// ID returns the id under which the masters list the token.
func (t Token) ID() string {
	hash := t.SecretHash()
	return TokenID(hash[:])
}

// TokenID is Token.ID for the hash of a secret. The id reveals nothing of the secret.
func TokenID(secretHash []byte) string { return hex.EncodeToString(secretHash[:6]) }

// String returns the token's text form: dfs1-ROLE- and 93 letters and digits.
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
	return dfs.UpdateCRC(dfs.CRC([]byte(role)), b)
}

// ParseToken finds the token in a pasted or saved text, such as the command that 'dfs admin token'
// prints. It ignores white space and case, and accepts the encodings of conf.PlainText. Errors wrap
// ErrInvalid and do not contain the token.
func ParseToken(text string) (Token, error) {
	plain, err := conf.PlainText([]byte(text))
	if err != nil {
		return Token{}, dfserr.Errorf(dfserr.ErrInvalid, "this is not a token: %v", err)
	}
	err = dfserr.Errorf(dfserr.ErrInvalid, "this is not a token: expected %s-…, as printed by 'dfs admin token'", tokenPrefix)
	var found Token
	for _, rest := range strings.Split(strings.ToLower(string(plain)), tokenPrefix+"-")[1:] { // A host's name may begin so too.
		name, rest, _ := strings.Cut(rest, "-")
		role := Role(strings.Join(strings.Fields(name), ""))
		if !slices.Contains(TokenRoles(), role) {
			continue
		}
		var t Token
		if t, err = decodeToken(role, leadingLetters(rest)); err != nil {
			continue
		}
		if found.Role != "" && found != t {
			return Token{}, dfserr.Errorf(dfserr.ErrInvalid, "the text has several tokens; pass only one")
		}
		found = t
	}
	if found.Role == "" {
		return Token{}, err
	}
	return found, nil
}

// leadingLetters joins the first words of a text until they have the length of a token's letters.
func leadingLetters(text string) (joined string) {
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }) {
		if joined += word; len(joined) >= letters().EncodedLen(tokenBytes) {
			break
		}
	}
	return joined
}

func decodeToken(role Role, encoded string) (Token, error) {
	b, err := letters().DecodeString(strings.ToUpper(encoded))
	if err != nil || len(b) != tokenBytes || tokenSum(role, b[:tokenBytes-4]) != binary.BigEndian.Uint32(b[tokenBytes-4:]) {
		return Token{}, dfserr.Errorf(dfserr.ErrInvalid, "the token is damaged: part of it is missing or was changed; copy it again")
	}
	if b[0] != tokenFormat {
		return Token{}, dfserr.Errorf(dfserr.ErrInvalid, "the token has format %d, which requires a newer version of dfs", b[0])
	}
	t := Token{Role: role}
	b = b[1+copy(t.CA[:], b[1:]):]
	t.Ends = time.Unix(int64(binary.BigEndian.Uint64(append(make([]byte, 3), b[:5]...))), 0)
	copy(t.Secret[:], b[5:])
	return t, nil
}
