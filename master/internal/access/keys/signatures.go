package keys

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"strings"

	"dfs/internal/auth"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// CheckSignature verifies the signature of an S3 request for a gateway. It derives the key's secret
// again, and returns only the signing key for the request's scope.
//
// Unlike CheckKey, it reveals whether an id exists, because S3 clients have separate errors for a
// wrong id and a wrong secret.
func (s *Service) CheckSignature(ctx context.Context, r *dfsv1.CheckSignatureRequest) (*dfsv1.CheckSignatureReply, error) {
	if err := CheckGateway(ctx); err != nil {
		return nil, err
	}
	if r.GetScope() != "" && !isS3Scope(r.GetScope()) {
		return &dfsv1.CheckSignatureReply{Refusal: "the scope must have the form DATE/REGION/s3/aws4_request"}, nil
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	record, err := v.Key(r.GetId())
	switch {
	case err != nil:
		return nil, err
	case record == nil:
		return &dfsv1.CheckSignatureReply{Refusal: "the key does not exist, or was removed"}, nil
	case record.GetKind() != dfsv1.KeyKind_KEY_KIND_KEY || record.GetProxy():
		return &dfsv1.CheckSignatureReply{Refusal: "tokens and proxy keys cannot sign S3 requests; create a key with 'dfs key new'"}, nil
	}
	secret, err := s.derivedSecret(record.GetSalt())
	if err != nil {
		return nil, err
	}
	if !isSecretOf(record, secret) {
		return &dfsv1.CheckSignatureReply{Refusal: "the masters cannot verify signatures with this key, because it is older than their " +
			"support for S3, their certificate authority, or a restore; create a new key with 'dfs key new'"}, nil
	}
	var signingKey, want []byte
	if text := string(r.GetStringToSign()); r.GetScope() == "" {
		want = auth.AWSSignV2(secret, text)
	} else {
		signingKey = auth.AWSSigningKey(secret, r.GetScope())
		want = auth.AWSSignV4(signingKey, text)
	}
	if !hmac.Equal(want, r.GetSignature()) {
		return &dfsv1.CheckSignatureReply{Refusal: "the signature is wrong", Mismatch: true}, nil
	}
	k, refusal, err := s.usableKey(ctx, v, r.GetId())
	if err != nil || refusal != "" {
		return &dfsv1.CheckSignatureReply{Refusal: refusal}, err
	}
	return &dfsv1.CheckSignatureReply{Key: s.infoAt(pki.PeerUsers(ctx), k), SigningKey: signingKey}, nil
}

// isS3Scope reports whether a scope is complete. Each part of a scope is signed with the key of the
// parts before it, so a gateway could otherwise trade a signing key for that of a shorter scope.
func isS3Scope(scope string) bool {
	return strings.Count(scope, "/") == 3 && strings.HasSuffix(scope, "/s3/aws4_request")
}

func isSecretOf(record *dfsv1.KeyRecord, secret string) bool {
	hash := sha256.Sum256([]byte(secret))
	return hmac.Equal(hash[:], record.GetSecretHash())
}
