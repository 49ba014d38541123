package backup

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"filippo.io/age"

	"dfs/internal/agekey"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func newKey(t *testing.T) (age.Identity, agekey.Recipients) {
	t.Helper()
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	return key, agekey.Recipients(key.Recipient().String())
}

func TestEachRecipientDecryptsWithAge(t *testing.T) {
	first, a := newKey(t)
	second, b := newKey(t)
	var out bytes.Buffer
	if err := WriteFor(a+","+b, &out, header(7), stateOf("state")); err != nil {
		t.Fatal(err)
	}
	for _, key := range []age.Identity{first, second} {
		r, err := age.Decrypt(bytes.NewReader(out.Bytes()), key)
		if err != nil {
			t.Fatal(err)
		}
		if plain, err := io.ReadAll(r); err != nil || !bytes.Equal(plain, encode(t, header(7), "state")) {
			t.Errorf("got %q, %v", plain, err)
		}
	}
	if _, err := openBytes(out.Bytes()); err == nil {
		t.Error("Open accepts a backup that it cannot verify")
	}
}

func TestKeeperEncrypts(t *testing.T) {
	_, public := newKey(t)
	k := &Keeper{FS: vfstest.NewMem(), Cluster: header(1).Cluster, Keep: 1}
	for i, step := range []struct {
		to      agekey.Recipients
		refused bool
		suffix  string // of the only file afterwards
	}{
		{"", false, ".backup"},
		{public, false, ".backup.age"},
		{public, false, ".backup.age"},
		{"", true, ".backup.age"},
		{"age1ofalaterrelease", true, ".backup.age"},
		{agekey.None, false, ".backup"},
	} {
		k.Recipients = step.to
		_, err := k.Add(header(dfs.Index(i+1)), stateOf("state"))
		files, _ := k.FS.ReadDir(".")
		if (err != nil) != step.refused || len(files) != 1 || !strings.HasSuffix(files[0].Name(), step.suffix) {
			t.Fatalf("step %d: %v, with the files %v", i, err, files)
		}
	}
}

// A later release may have stored a kind of key that this one does not know.
func TestInvalidRecipientGetsNoBackup(t *testing.T) {
	_, public := newKey(t)
	for i, to := range []agekey.Recipients{"age1ofalaterrelease", public + ",age1ofalaterrelease"} {
		var out bytes.Buffer
		if err := WriteFor(to, &out, header(1), stateOf("state")); !errors.Is(err, dfserr.ErrInvalid) || out.Len() > 0 {
			t.Errorf("case %d: wrote %d bytes: %v", i, out.Len(), err)
		}
	}
}

func TestNewestBackupDecidesWhetherAPlainOneMayFollow(t *testing.T) {
	_, public := newKey(t)
	for name, c := range map[string]struct {
		earlier []agekey.Recipients
		want    error
		backups int
	}{
		"encryption was turned on":  {[]agekey.Recipients{"", public}, dfserr.ErrInvalid, 2},
		"encryption was turned off": {[]agekey.Recipients{public, agekey.None}, nil, 3},
	} {
		k := &Keeper{FS: vfstest.NewMem(), Cluster: header(1).Cluster, Keep: 3}
		for i, to := range c.earlier {
			k.Recipients = to
			if _, err := k.Add(header(dfs.Index(i+1)), stateOf("state")); err != nil {
				t.Fatal(err)
			}
		}
		k.Recipients = ""
		_, err := k.Add(header(3), stateOf("state"))
		if list, _ := k.List(); !errors.Is(err, c.want) || len(list) != c.backups {
			t.Errorf("%s: got %v and %d backups, want %v and %d", name, err, len(list), c.want, c.backups)
		}
	}
}

// flippingFile changes the last byte of each write.
type flippingFile struct {
	vfs.File
	data []byte
}

func (*flippingFile) Truncate(int64) error { return nil }
func (*flippingFile) Sync() error          { return nil }

func (f *flippingFile) ReadAt(p []byte, off int64) (int, error) { return copy(p, f.data[off:]), nil }

func (f *flippingFile) WriteAt(p []byte, _ int64) (int, error) {
	f.data = append(f.data, p...)
	f.data[len(f.data)-1] ^= 1
	return len(p), nil
}

func TestEncryptedBackupIsReadBack(t *testing.T) {
	_, public := newKey(t)
	_, err := fill(&flippingFile{}, "b", func(w io.Writer) error { return WriteFor(public, w, header(1), stateOf("state")) })
	if !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

func TestAgeNameTakesNoPlainText(t *testing.T) {
	f := &flippingFile{}
	_, err := fill(f, "b.age", func(w io.Writer) error { return Write(w, header(1), stateOf("state")) })
	if !errors.Is(err, dfserr.ErrInvalid) || len(f.data) > 0 {
		t.Errorf("wrote %d bytes: %v", len(f.data), err)
	}
}

func TestOtherFormsOfAgeGetAdvice(t *testing.T) {
	for start, want := range map[string]string{
		"-----BEGIN AGE ENCRYPTED FILE-----\n": "age -d", ageMagic: "age -d", "age-encryption.org/v1\r\n": "as text",
	} {
		if _, err := openBytes([]byte(start + strings.Repeat("x", 200))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", start, err, want)
		}
	}
}
