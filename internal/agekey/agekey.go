// Package agekey parses the keys of encrypted backups, in the forms that age-keygen writes. Its
// errors never quote the input, because a private key may be where a public one belongs.
package agekey

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
)

// Recipients is a list of public keys, separated by commas, or None. It is empty if it is not set.
type Recipients string

// None turns encryption off deliberately.
const None Recipients = "none"

// Encrypts reports whether r asks for encryption.
func (r Recipients) Encrypts() bool { return r != "" && r != None }

// UnmarshalText accepts a valid list, or the text of a file of recipients.
func (r *Recipients) UnmarshalText(text []byte) error {
	list := Recipients(strings.ToLower(strings.Join(words(string(text)), ",")))
	if len(text) > 0 && list != None {
		if _, err := Recipients(text).Parse(); err != nil {
			return err
		}
	}
	*r = list
	return nil
}

// Parse returns at least one key, and only keys that age can use together.
func (r Recipients) Parse() ([]age.Recipient, error) {
	if HasPrivate(string(r)) {
		return nil, ErrPrivate
	}
	var keys []age.Recipient
	for i, word := range words(strings.ToLower(string(r))) {
		//lint:ignore SA1019 older age programs have only X25519 keys
		key, err := age.ParseRecipients(strings.NewReader(word))
		if err != nil {
			return nil, fmt.Errorf("key %d is mistyped, or is not a public key from age-keygen (age1...); SSH and plugin keys are not supported", i+1)
		}
		keys = append(keys, key...)
	}
	_, err := age.Encrypt(io.Discard, keys...)
	return keys, err
}

// ErrPrivate refuses a setting for which HasPrivate is true.
var ErrPrivate = errors.New("a setting must not contain a private key; 'age-keygen -y FILE' prints the public key")

// HasPrivate reports whether text seems to contain a private key, and so must not be shown.
func HasPrivate(text string) bool {
	upper := strings.ToUpper(text)
	return strings.Contains(upper, "AGE-SECRET-KEY-1") || strings.Contains(upper, "AGE-SECRET-KEY-PQ-1") || strings.Contains(text, "PRIVATE KEY--")
}

// Identities returns the private keys in the text of a key file, and ignores all else in it.
func Identities(text string) ([]age.Identity, error) {
	var keys []age.Identity
	for _, word := range words(strings.ToUpper(text)) {
		if key, err := age.ParseIdentities(strings.NewReader(word)); err == nil {
			keys = append(keys, key...)
		}
	}
	switch {
	case len(keys) > 0:
		return keys, nil
	case strings.HasPrefix(text, "age-encryption.org/"), strings.Contains(text, "BEGIN AGE ENCRYPTED FILE"):
		return nil, errors.New("the key file is itself encrypted; if it has a passphrase, use --identity <(age -d KEYFILE)")
	}
	return nil, errors.New("the key file has no intact private key from age-keygen (AGE-SECRET-KEY-...); public, SSH and plugin keys do not work")
}

// words splits text at commas and white space, and drops comments and byte order marks.
func words(text string) (all []string) {
	separators := strings.NewReplacer(",", " ", "\ufeff", " ")
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		all = append(all, strings.Fields(separators.Replace(line))...)
	}
	return all
}
