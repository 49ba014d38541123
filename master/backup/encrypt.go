package backup

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"

	"filippo.io/age"

	"dfs/internal/agekey"
	"dfs/internal/dfserr"
)

const (
	ageMagic    = "age-encryption.org/v1\n"
	ageSuffix   = ".age"
	stanzaType  = "dfs-backup"
	stanzaStart = ageMagic + "-> " + stanzaType + " "
)

// WriteFor is Write, but encrypts the backup if there are recipients. If one of them is invalid, it
// writes nothing.
func WriteFor(to agekey.Recipients, w io.Writer, h Header, state func(w io.Writer) error) error {
	if !to.Encrypts() {
		return Write(w, h, state)
	}
	keys, err := to.Parse()
	if err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "backup_recipients: %v", err)
	}
	keys[0] = withHeader{keys[0], h}
	enc, err := age.Encrypt(w, keys...)
	if err != nil {
		return err
	}
	if err := Write(enc, h, state); err != nil {
		return err // without Close, so that age finds the output truncated
	}
	return enc.Close()
}

// withHeader puts a copy of the backup's header before a recipient's stanza, for programs that
// store the backup and have no private key. age ignores stanzas of unknown types.
type withHeader struct {
	age.Recipient
	header Header
}

// WrapWithLabels is what age calls in place of Wrap.
func (r withHeader) WrapWithLabels(fileKey []byte) (stanzas []*age.Stanza, labels []string, err error) {
	if labeled, ok := r.Recipient.(age.RecipientWithLabels); ok {
		stanzas, labels, err = labeled.WrapWithLabels(fileKey)
	} else {
		stanzas, err = r.Wrap(fileKey)
	}
	return append([]*age.Stanza{{Type: stanzaType, Args: []string{hex.EncodeToString(r.header.encode())}}}, stanzas...), labels, err
}

// parseStanza returns the header that follows stanzaStart.
func parseStanza(b []byte) (Header, error) {
	line, _, _ := bytes.Cut(b, []byte("\n"))
	text, _ := hex.AppendDecode(nil, line) // parseHeader notices what is missing
	h, err := parseHeader(text)
	h.Encrypted = true
	return h, err
}

// Decrypt returns the plain form of a backup, or the input if that is not encrypted. keyFile is
// the text of a file with private keys, or nil. Errors are worded like those of Open, and wrap
// ErrInvalid if the key is missing or wrong. A read of a damaged part fails.
func Decrypt(in *io.SectionReader, keyFile []byte) (*io.SectionReader, error) {
	head, err := io.ReadAll(io.NewSectionReader(in, 0, int64(len(ageMagic))))
	if err != nil {
		return nil, unreadable(err)
	}
	if string(head) != ageMagic {
		return in, nil
	}
	if keyFile == nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "it is encrypted; name the file of its private key with --identity")
	}
	keys, err := agekey.Identities(string(keyFile))
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "%v", err)
	}
	plain, size, err := age.DecryptReaderAt(in, in.Size(), keys...)
	if errors.Is(err, age.ErrIncorrectIdentity) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "it was not encrypted for any intact key in the key file")
	}
	if err != nil {
		return nil, unreadable(err)
	}
	return io.NewSectionReader(plain, 0, size), nil
}
