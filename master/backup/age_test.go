package backup

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"filippo.io/age"
)

// The age command must not report success for the output of a backup that has failed.
func TestFailedBackupDoesNotDecrypt(t *testing.T) {
	key, public := newKey(t)
	var out bytes.Buffer
	if err := WriteFor(public, &out, header(1), func(io.Writer) error { return io.ErrClosedPipe }); !errors.Is(err, io.ErrClosedPipe) {
		t.Fatalf("got %v", err)
	}
	r, err := age.Decrypt(&out, key)
	if err == nil {
		_, err = io.ReadAll(r)
	}
	if err == nil {
		t.Error("age accepts the output")
	}
}
