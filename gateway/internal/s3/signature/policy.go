package signature

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/gateway/internal/s3/s3err"
)

// Policy is the signed part of an upload from an HTML form.
type Policy struct {
	conditions  []condition
	least, most int64 // bytes of the file
}

// condition requires a field to have a value, or to begin with it.
type condition struct {
	field, value string
	prefix       bool
}

// ParseForm reads the signature and the policy in the fields of a form, whose names are in lower
// case. The signature expires with the policy. Errors are of type *s3err.Error.
func ParseForm(fields map[string]string) (*Signature, *Policy, error) {
	s := &Signature{StringToSign: fields["policy"], Payload: UnsignedPayload}
	var err error
	switch v4, v2 := fields["x-amz-signature"], fields["signature"]; {
	case s.StringToSign == "" || v4+v2 == "":
		return nil, nil, s3err.New(s3err.AccessDenied, "The form needs a policy and a signature, before the file.")
	case v4 == "":
		s.KeyID = fields["awsaccesskeyid"]
		s.Value, _ = base64.StdEncoding.DecodeString(v2) // A malformed signature matches no key.
	case fields["x-amz-algorithm"] != algorithm:
		return nil, nil, s3err.New(s3err.InvalidArgument, "The field x-amz-algorithm must be AWS4-HMAC-SHA256.")
	default:
		if s.signedAt, err = time.Parse(dateTime, fields["x-amz-date"]); err != nil {
			return nil, nil, s3err.New(s3err.InvalidArgument, "The field x-amz-date must be a time such as 20260131T235959Z.")
		}
		if err := s.setCredential(fields["x-amz-credential"], s3err.InvalidArgument); err != nil {
			return nil, nil, err
		}
		s.Value, _ = hex.DecodeString(v4)
	}
	var document struct {
		Expiration time.Time
		Conditions []json.RawMessage
	}
	text, err := base64.StdEncoding.DecodeString(s.StringToSign)
	if err != nil || json.Unmarshal(text, &document) != nil || document.Expiration.IsZero() {
		return nil, nil, s3err.New(s3err.InvalidPolicyDocument, "The policy must be JSON in base64, with an expiration and a list of conditions.")
	}
	s.expiresAt = document.Expiration
	p := &Policy{most: math.MaxInt64}
	for _, c := range document.Conditions {
		if !p.add(c) {
			return nil, nil, s3err.New(s3err.InvalidPolicyDocument, "The policy has the invalid condition %.200s.", c)
		}
	}
	return s, p, nil
}

// add adds a condition, and reports whether it is valid.
func (p *Policy) add(text json.RawMessage) bool {
	var equal map[string]string
	if json.Unmarshal(text, &equal) == nil {
		for field, value := range equal {
			p.conditions = append(p.conditions, condition{field: strings.ToLower(field), value: value})
		}
		return len(equal) > 0
	}
	var list []json.RawMessage
	if json.Unmarshal(text, &list) != nil || len(list) != 3 {
		return false
	}
	var words [3]string
	for i, item := range list {
		if json.Unmarshal(item, &words[i]) != nil {
			words[i] = string(item) // It may be a number.
		}
	}
	field, named := strings.CutPrefix(strings.ToLower(words[1]), "$")
	switch operator := strings.ToLower(words[0]); operator {
	case "eq", "starts-with":
		p.conditions = append(p.conditions, condition{field, words[2], operator != "eq"})
		return named && list[2][0] == '"'
	case "content-length-range":
		least, leastErr := strconv.ParseInt(words[1], 10, 64)
		most, mostErr := strconv.ParseInt(words[2], 10, 64)
		p.least, p.most = max(p.least, least), min(p.most, most)
		return leastErr == nil && mostErr == nil && 0 <= least && least <= most
	}
	return false
}

func (c condition) holds(value string) bool {
	if !c.prefix {
		return value == c.value
	}
	values := []string{value}
	if c.field == "content-type" { // A browser uses the last type of a list.
		values = strings.Split(value, ",")
	}
	return !slices.ContainsFunc(values, func(v string) bool { return !strings.HasPrefix(v, c.value) })
}

// Check returns an error unless all conditions hold, and there is one for the bucket and for each
// field.
func (p *Policy) Check(bucket string, fields map[string]string) error {
	fields = maps.Clone(fields)
	fields["bucket"] = bucket
	covered := map[string]bool{"policy": true, "signature": true, "x-amz-signature": true, "awsaccesskeyid": true}
	for _, c := range p.conditions {
		if covered[c.field] = true; !c.holds(fields[c.field]) {
			return s3err.New(s3err.AccessDenied, "Invalid according to Policy: the condition on %.100q does not hold.", c.field)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !covered[name] && !strings.HasPrefix(name, "x-ignore-") {
			return s3err.New(s3err.AccessDenied, "Invalid according to Policy: the policy has no condition on %.100q.", name)
		}
	}
	return nil
}

// LimitLength returns a reader of a form's file that fails as soon as the file is too long, or at
// its end if it is too short.
func (p *Policy) LimitLength(file io.Reader) io.Reader { return &lengthReader{file: file, policy: p} }

type lengthReader struct {
	file   io.Reader
	policy *Policy
	read   int64
}

// Read implements io.Reader.
func (r *lengthReader) Read(p []byte) (int, error) {
	n, err := r.file.Read(p)
	switch r.read += int64(n); {
	case r.read > r.policy.most:
		return 0, s3err.New(s3err.EntityTooLarge, "The policy allows a file of at most %d bytes.", r.policy.most)
	case err == io.EOF && r.read < r.policy.least:
		return 0, s3err.New(s3err.EntityTooSmall, "The policy requires a file of at least %d bytes.", r.policy.least)
	}
	return n, err
}
