package master

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"dfs/internal/conf"
	"dfs/internal/dfserr"
	"dfs/master/restore"
)

func newBackupKey(t *testing.T) (private []byte, public string) {
	t.Helper()
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	return []byte(key.String()), key.Recipient().String()
}

func TestEveryBackupIsEncrypted(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		private, public := newBackupKey(t)
		other, _ := newBackupKey(t)
		w.fill(200_000) // several of age's chunks
		w.set("backup_recipients=" + public)
		var taken, salvaged bytes.Buffer
		dir := t.TempDir()
		_, err := w.m.backupIfDue(t.Context(), dir)
		w.check(nil, errors.Join(err, w.takeBackup(&taken), w.m.Close()))
		lacks, err := restore.Salvage(t.Context(), w.cfg.Dir, t.TempDir(), "test", restore.Recipients{}, &salvaged)
		w.check(nil, errors.Join(lacks, err))
		files, err := os.ReadDir(dir)
		w.check(files, err)
		hourly, err := os.ReadFile(filepath.Join(dir, files[0].Name()))
		w.check(hourly, err)

		restore := func(what string, data, key []byte, want error) {
			file := filepath.Join(dir, "copy")
			w.check(nil, errors.Join(os.WriteFile(file, data, 0o600), os.RemoveAll(w.cfg.Dir)))
			_, err := Restore(t.Context(), RestoreConfig{Dir: w.cfg.Dir, File: file, Identity: key})
			if _, absent := os.Stat(w.cfg.Dir); !errors.Is(err, want) || want != nil && absent == nil {
				t.Errorf("%s: got %v, want %v; the directory: %v", what, err, want, absent)
			}
		}
		flipped := bytes.Clone(hourly)
		flipped[len(flipped)/2] ^= 1
		restore("a flipped bit", flipped, private, dfserr.ErrCorrupt)
		restore("a truncated header", hourly[:100], private, dfserr.ErrCorrupt)
		restore("a truncated state", hourly[:len(hourly)-1], private, dfserr.ErrCorrupt)
		restore("another key", hourly, other, dfserr.ErrInvalid)
		for what, data := range map[string][]byte{"hourly": hourly, "fetched": taken.Bytes(), "salvaged": salvaged.Bytes()} {
			restore(what+", without a key", data, nil, dfserr.ErrInvalid)
			restore(what, data, private, nil)
		}
		w.start()
		if w.setting("backup_recipients").GetValue() != public {
			t.Error("the restored cluster has lost the setting")
		}
	})
}

func TestBackupRecipientsAreRefused(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	private, public := newBackupKey(t)
	inBubble(t, func(t *testing.T, w *world) {
		for value, want := range map[string]string{string(private): "private key", public[:60]: "key 1"} {
			if got := w.set("backup_recipients=" + value); !strings.Contains(got, want) {
				t.Errorf("the refusal is %q, want %q", got, want)
			}
		}
	}, func(c *Config) { c.AuditLog = log })
	if text, err := os.ReadFile(log); !bytes.Contains(text, []byte("cmd=settings")) || bytes.Contains(text, private) {
		t.Errorf("the audit log has %s, %v", text, err)
	}
}

// A group of masters does not record the settings of its configuration files.
func TestConfiguredRecipientsApplyWithoutARecord(t *testing.T) {
	_, public := newBackupKey(t)
	inBubble(t, func(t *testing.T, w *world) {
		w.set("backup_recipients=")
		var b bytes.Buffer
		if err := w.takeBackup(&b); err != nil || !strings.HasPrefix(b.String(), "age-") {
			t.Errorf("got %.20q, %v", b.String(), err)
		}
	}, func(c *Config) {
		c.Configured = []conf.Given{{Name: "backup_recipients", Value: public, Origin: "master.toml"}}
	})
}

func TestEarlierPlainBackupsAreReported(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		dir := t.TempDir()
		expect := func(when string, want int64) {
			for range 2 { // the second check lists what the first has written
				w.check(w.m.backupIfDue(t.Context(), dir))
			}
			if got := w.report().GetBackup().GetUnencrypted(); got != want {
				t.Errorf("%s, the report has %d unencrypted backups", when, got)
			}
		}
		expect("without keys", 0)
		_, public := newBackupKey(t)
		w.set("backup_recipients=" + public)
		expect("with keys", 1)
		w.check(nil, os.RemoveAll(dir))
		expect("after their removal", 0)
	})
}
