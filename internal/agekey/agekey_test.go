package agekey

import (
	"errors"
	"strings"
	"testing"

	"filippo.io/age"
)

func TestKeysAsPeopleGiveThem(t *testing.T) {
	//lint:ignore SA1019 older age programs make these
	classic, err1 := age.GenerateX25519Identity()
	hybrid, err2 := age.GenerateHybridIdentity()
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	public, private, pq := classic.Recipient().String(), classic.String(), hybrid.Recipient().String()
	refused := func(err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(strings.ToUpper(err.Error()), private[20:40]) {
			t.Errorf("got %v, want %q and no key", err, want)
		}
	}
	for text, want := range map[string]string{
		"": "", "None": "none", pq: pq, strings.ToUpper(public): public,
		"\ufeff# Ann, at home\r\n" + public + " # old\r\n\r\n" + public + ",": public + "," + public,
	} {
		var r Recipients
		if err := r.UnmarshalText([]byte(text)); err != nil || string(r) != want {
			t.Errorf("%q gives %q, %v", text, r, err)
		}
	}
	for text, want := range map[string]string{
		"# " + public: "no recipients", public + "," + public[:50]: "key 2", "none," + public: "key 1", public + "," + pq: "mix",
		private: "private key", private[1:]: "key 1", "ssh-ed25519 AAAA ann@home": "SSH",
	} {
		refused(new(Recipients).UnmarshalText([]byte(text)), want)
	}
	if keys, err := Identities("# caf\xe9\r\n" + public + "\r\n  " + strings.ToLower(private) + " \r\n\ufeff" + hybrid.String()); len(keys) != 2 {
		t.Errorf("got %d keys, %v", len(keys), err)
	}
	for text, want := range map[string]string{
		"": "no intact", public: "public", private[:60]: "no intact", "ssh-ed25519 AAAA": "SSH",
		"age-encryption.org/v1\n-> scrypt": "passphrase", "-----BEGIN AGE ENCRYPTED FILE-----": "passphrase",
	} {
		_, err := Identities(text)
		refused(err, want)
	}
}
