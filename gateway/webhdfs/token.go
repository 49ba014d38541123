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
)

// Hadoop decodes a token, changes it and encodes it again. So ours travels inside one of its form:
// four parts, each behind its length, in base64. They are identifier, password, kind and service.
// Ours is the password, which Hadoop keeps out of its logs.

// Token returns the gateway's own token, given that or one that GETDELEGATIONTOKEN has made of it.
func Token(urlString string) string {
	rest, err := decodeBase64(urlString)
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

// appendNumber adds a number that is not negative as Hadoop's WritableUtils.writeVLong does: one up
// to 127 as it is, a larger one behind a byte that counts its bytes, from 0x8F for one downwards.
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

// cutPart takes off a part of less than 64 KiB.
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

// newToken has none for a client that shows one of OAuth 2, as Hadoop's does with every request. It
// asks if Kerberos is switched on, and takes this answer for "you need none".
func (q *request) newToken(ctx context.Context) error {
	if scheme, _, _ := strings.Cut(q.r.Header.Get("Authorization"), " "); q.Tokens == nil || strings.EqualFold(scheme, "Bearer") {
		return q.reply(object{"Token": nil})
	}
	for _, name := range []string{"renewer", "kind", "service"} {
		if len(q.params.Get(name)) > 1024 {
			return invalid(name, "it has more than 1024 bytes")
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
	// YARN and Spark read the identifier: a version, owner, renewer, real user, when it was made
	// and when it ends, and two numbers that mean nothing here.
	id := appendParts([]byte{0}, q.userName(), q.params.Get("renewer"), "")
	id = append(appendNumber(appendNumber(id, uint64(time.Now().UnixMilli())), uint64(ends.UnixMilli())), 0, 0)
	whole := appendParts(nil, string(id), token, cmp.Or(q.params.Get("kind"), kind), cmp.Or(q.params.Get("service"), q.Base.Host))
	return q.reply(object{"Token": object{"urlString": base64.RawURLEncoding.EncodeToString(whole)}})
}

// renewToken says when a token ends, which it does not put off.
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
		q.refuse(invalidToken.errorf("There are no tokens without a key of one user"))
	}
	return token
}

func tokenError(err error) error {
	if errors.Is(err, client.ErrPermission) {
		return invalidToken.errorf("%v", err)
	}
	return err
}
