package auth

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"dfs/internal/dfs"
)

// A token with a name prefix admits members whose names are the prefix, "-" and a suffix.

// MaxPrefix is the length of the longest prefix, in bytes. It leaves room for any suffix from
// SuffixOf.
const MaxPrefix = 16

const maxSuffix = dfs.MaxMemberName - MaxPrefix - len("-")

// SuffixOf returns a suffix that is valid after any prefix, and stands for a host name. A name that
// must be changed or shortened ends in a hash, so that two hosts do not displace each other.
func SuffixOf(host string) string {
	if CheckName(host) == nil && len(host) <= maxSuffix {
		return host
	}
	sum := sha256.Sum256([]byte(host))
	hash := fmt.Sprintf("-%x", sum[:5])
	words := strings.FieldsFunc(strings.ToLower(host), func(r rune) bool { return CheckName(string(r)) != nil })
	head := strings.Join(words, "-")
	head = strings.TrimSuffix(head[:min(len(head), maxSuffix-len(hash))], "-")
	return strings.TrimPrefix(head+hash, "-")
}
