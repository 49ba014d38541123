package backup

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"dfs/internal/dfserr"
)

func TestCompressedStateComesBack(t *testing.T) {
	for name, c := range map[string]struct {
		state    string
		maxBytes int
	}{
		"empty":               {"", 200},
		"several windows":     {strings.Repeat("state ", window), window / 100},
		"cannot be condensed": {noise(2 * window), 2*window + 400},
	} {
		b := encode(t, header(7), c.state)
		if len(b) > c.maxBytes || !bytes.HasPrefix(b, []byte("dfs backup\nformat 2\n")) {
			t.Errorf("%s: the backup has %d bytes and begins with %.20q", name, len(b), b)
		}
		f, err := openBytes(b)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for range 2 { // a restore makes several passes
			if got, err := io.ReadAll(f.State()); err != nil || string(got) != c.state {
				t.Errorf("%s: read %d of %d bytes: %v", name, len(got), len(c.state), err)
			}
		}
	}
}

// TestCompressionShowsProgress: both ends give up on a backup that sends nothing for a minute, so
// the encoder must not hold back its output, however small that is.
func TestCompressionShowsProgress(t *testing.T) {
	var out bytes.Buffer
	failed := errors.New("the state cannot be read")
	err := Write(&out, header(7), func(w io.Writer) error {
		for i := range 8 {
			before := out.Len()
			if _, err := w.Write(make([]byte, 256<<10)); err != nil || out.Len() == before {
				t.Errorf("write %d produced no output: %v", i, err)
			}
		}
		return failed
	})
	if _, openErr := openBytes(out.Bytes()); !errors.Is(err, failed) || !errors.Is(openErr, dfserr.ErrCorrupt) {
		t.Errorf("a failed backup returns %v and opens with %v", err, openErr)
	}
}
