package logfile

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"dfs/internal/suite"

	"github.com/hashicorp/go-hclog"
)

// count returns how many event lines a log has, and how many it reports as missing. Every line must
// be complete.
func count(t *testing.T, name string) (there, missing int64) {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		_, lost, _ := strings.Cut(line, "\tmissing=")
		if n, err := strconv.ParseInt(strings.TrimSuffix(lost, "\n"), 10, 64); err == nil && strings.Count(line, "time=") == 1 {
			missing += n
		} else if strings.Count(line, "time=") == 1 && strings.HasSuffix(line, "\tend=null\n") {
			there++
		} else {
			t.Errorf("neither an event nor a count: %q", line)
		}
	}
	return there, missing
}

// lines returns n lines.
func lines(n int) []byte {
	var b []byte
	for i := range n {
		b = AppendField(AppendTime(b, time.Time{}), "src", fmt.Appendf(nil, "/%s/%d", strings.Repeat("d", 60), i))
		b = append(AppendField(b, "end", nil), '\n')
	}
	return b
}

func start(t *testing.T, name string, said *bytes.Buffer) *File {
	t.Helper()
	f, err := Open("audit log", name, hclog.New(&hclog.LoggerOptions{Output: said, Level: hclog.Info}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

func TestRotation(t *testing.T) {
	var said bytes.Buffer
	name := filepath.Join(t.TempDir(), "audit.log")
	f := start(t, name, &said)
	f.Write(lines(1), 1)
	if err := os.Rename(name, name+".1"); err != nil {
		t.Fatal(err)
	}
	f.Write(lines(2), 2)
	f.Write(lines(2), 2)
	if is, err := os.Stat(name); err != nil || is.Mode() != 0o600 {
		t.Errorf("the new file: %v, %v", is.Mode(), err)
	}
	old, _ := count(t, name+".1")
	if now, missing := count(t, name); old != 1 || now != 4 || missing != 0 {
		t.Errorf("%d lines in the old file, %d in the new one, %d missing", old, now, missing)
	}
	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
	f.Write(lines(3), 3)
	if now, missing := count(t, name); now != 3 || missing != 0 {
		t.Errorf("%d lines after the file was removed, %d missing", now, missing)
	}
	// logrotate's copytruncate.
	if err := os.Truncate(name, 0); err != nil {
		t.Fatal(err)
	}
	f.Write(lines(1), 1)
	if now, missing := count(t, name); now != 1 || missing != 0 {
		t.Errorf("%d lines after the file was emptied, %d missing", now, missing)
	}
	if said.Len() > 0 {
		t.Errorf("rotation is said in the master's log: %s", said.String())
	}
}

// TestFullDisk: a full disk is logged once, and the file reports the missing lines once there is
// space again.
func TestFullDisk(t *testing.T) {
	suite.Need(t, "/dev/full")
	var said bytes.Buffer
	dir := t.TempDir()
	name, real := filepath.Join(dir, "audit.log"), filepath.Join(dir, "real")
	if err := os.Symlink("/dev/full", name); err != nil {
		t.Fatal(err)
	}
	f := start(t, name, &said)
	f.Write(lines(3), 3)
	f.Write(lines(4), 4)
	f.Lost(10)
	if got := said.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "no space left") {
		t.Errorf("not said once: %q", got)
	}
	said.Reset()
	if err := errors.Join(os.Remove(name), os.Symlink(real, name)); err != nil {
		t.Fatal(err)
	}
	f.Write(lines(2), 2)
	if there, missing := count(t, name); there != 2 || missing != 17 {
		t.Errorf("%d lines, %d missing", there, missing)
	}
	if f.LogRecovery(time.Now()); said.Len() > 0 {
		t.Errorf("said to be over at once: %q", said.String())
	}
	for range 2 {
		f.LogRecovery(time.Now().Add(recoveredAfter))
	}
	if got := said.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "writable again") {
		t.Errorf("not said once that it is over: %q", got)
	}
}

// smallDisk is a file on a disk with limited free space.
type smallDisk struct {
	file
	room *int
}

func (d smallDisk) Write(p []byte) (int, error) {
	n, err := d.file.Write(p[:min(len(p), *d.room)])
	*d.room -= n
	if err == nil && n < len(p) {
		err = iotest.ErrTimeout
	}
	return n, err
}

// TestFullAtEveryOffset: at whatever offset the disk fills up, the file has only complete lines,
// and written plus missing lines add up to the total.
func TestFullAtEveryOffset(t *testing.T) {
	three := lines(3)
	for room := range 2*len(three) + 2 {
		name := filepath.Join(t.TempDir(), "audit.log")
		f := start(t, name, &bytes.Buffer{})
		left := room
		f.file = smallDisk{f.file, &left}
		for range 3 {
			f.Write(three, 3)
		}
		before, _ := count(t, name)
		if want := int64(min(room*3/len(three), 6)); before > want || before < want-1 {
			t.Errorf("with room for %d bytes: %d lines", room, before)
		}
		left = 1 << 20
		f.Lost(0)
		if there, missing := count(t, name); there != before || there+missing != 9 {
			t.Errorf("with room for %d bytes: %d lines, %d missing", room, there, missing)
		}
	}
}
