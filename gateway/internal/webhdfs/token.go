package webhdfs

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"math/bits"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/hadoop"
)

// Hadoop decodes a token, modifies it and encodes it again, so the gateway wraps its own token in
// Hadoop's format: four length-prefixed parts (identifier, password, kind and service) in base64.
// The gateway's token is the password, which Hadoop keeps out of its logs.

// Token unwraps a token from GETDELEGATIONTOKEN. It returns any other string unchanged.
func Token(urlString string) string {
	if _, bare := dfs.KeyUser(client.TokenProof(urlString).ID); bare {
		return urlString // its random letters may happen to have Hadoop's format
	}
	rest, err := hadoop.DecodeBase64(urlString)
	var parts [4][]byte
	ok := err == nil
	for i := 0; ok && i < len(parts); i++ {
		parts[i], rest, ok = cutPart(rest)
	}
	if !ok || len(rest) > 0 {
		return urlString
	}
	return string(parts[1])
}

// appendNumber encodes a number as Hadoop's WritableUtils.writeVLong does. A value up to 127 is one
// byte. A larger one follows a length byte: 0x8F for one byte, 0x8E for two, and so on.
func appendNumber(b []byte, n uint64) []byte {
	if n < 0x80 {
		return append(b, byte(n))
	}
	size := (bits.Len64(n) + 7) / 8
	for b = append(b, byte(0x90-size)); size > 0; size-- {
		b = append(b, byte(n>>(8*(size-1))))
	}
	return b
}

func appendParts(b []byte, parts ...string) []byte {
	for _, part := range parts {
		b = append(appendNumber(b, uint64(len(part))), part...)
	}
	return b
}

// cutPart splits off a length-prefixed part of less than 64 KiB.
func cutPart(b []byte) (part, rest []byte, ok bool) {
	var n int
	switch {
	case len(b) > 0 && b[0] < 0x80:
		n, b = int(b[0]), b[1:]
	case len(b) > 1 && b[0] == 0x8F:
		n, b = int(b[1]), b[2:]
	case len(b) > 2 && b[0] == 0x8E:
		n, b = int(b[1])<<8|int(b[2]), b[3:]
	default:
		return nil, nil, false
	}
	if n > len(b) {
		return nil, nil, false
	}
	return b[:n], b[n:], true
}

// newToken issues a delegation token. It returns a null token to a client that uses OAuth 2 and so
// already presents a token with every request. Hadoop asks if Kerberos is enabled, and takes null
// to mean that it needs none.
func (q *request) newToken(ctx context.Context) error {
	if scheme, _, _ := strings.Cut(q.r.Header.Get("Authorization"), " "); q.Tokens == nil || strings.EqualFold(scheme, "Bearer") {
		return q.reply(object{"Token": nil})
	}
	for _, name := range []string{"renewer", "kind", "service"} {
		if len(q.params.Get(name)) > 1024 {
			return invalid(name, "it is longer than 1024 bytes")
		}
	}
	token, ends, err := q.Tokens.New(ctx)
	switch {
	case errors.Is(err, client.ErrPermission):
		return accessDenied.errorf("%v", err)
	case err != nil:
		return err
	}
	kind := "WEBHDFS delegation"
	if q.Base.Scheme == "https" {
		kind = "SWEBHDFS delegation"
	}
	// YARN and Spark parse the identifier: version, owner, renewer, real user, issue time, expiry
	// time, and two numbers that the gateway does not use.
	id := appendParts([]byte{0}, q.userName(), q.params.Get("renewer"), "")
	id = append(appendNumber(appendNumber(id, uint64(time.Now().UnixMilli())), uint64(ends.UnixMilli())), 0, 0)
	whole := appendParts(nil, string(id), token, cmp.Or(q.params.Get("kind"), kind), cmp.Or(q.params.Get("service"), q.Base.Host))
	return q.reply(object{"Token": object{"urlString": base64.RawURLEncoding.EncodeToString(whole)}})
}

// renewToken reports when a token expires, without extending it.
func (q *request) renewToken(ctx context.Context) error {
	token := q.tokenParam()
	if q.paramErr != nil {
		return q.paramErr
	}
	ends, err := q.Tokens.Ends(ctx, token)
	if err != nil {
		return tokenError(err)
	}
	return q.reply(object{"long": ends.UnixMilli()})
}

func (q *request) cancelToken(ctx context.Context) error {
	token := q.tokenParam()
	if q.paramErr != nil {
		return q.paramErr
	}
	return q.done(tokenError(q.Tokens.Cancel(ctx, token)))
}

func (q *request) tokenParam() string {
	token := Token(q.required("token"))
	if q.Tokens == nil {
		q.refuse(invalidToken.errorf("Token operations require authentication with a single user's key"))
	}
	return token
}

func tokenError(err error) error {
	if errors.Is(err, client.ErrPermission) {
		return invalidToken.errorf("%v", err)
	}
	return err
}
