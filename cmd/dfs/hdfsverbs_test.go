package main

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

func TestConcatMoreThanOneBatch(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	want := seqText(2000)
	r.place("/all", want, recordedAt)
	for i := range client.MaxBatch + 1 {
		r.place(fmt.Sprintf("/part%03d", i), fmt.Sprintln(i), recordedAt)
		want += fmt.Sprintln(i)
	}
	r.ok("concat", "/all", "/part*")
	if got, _ := r.content("/all"); got != want || len(r.names()) != 1 {
		t.Errorf("the target has %d bytes, want %d; %d names are left", len(got), len(want), len(r.names()))
	}
}

// Whatever happens before or at the removal, each byte is still in a source or in the target.
func TestConcatFailures(t *testing.T) {
	big := seqText(2000)
	for name, c := range map[string]struct {
		op           string // the call before which fault runs
		fault        func(r *rig) error
		want, target string
	}{
		"a source changes": {"Batch", func(r *rig) error {
			return r.root().WriteFile(r.t.Context(), "/b", []byte("new"), 0o644)
		}, "a source has changed", "head"},
		"the removal is denied":      {"Batch", func(*rig) error { return dfserr.ErrPermission }, "Permission denied", "head"},
		"the outcome is not known":   {"Batch", func(*rig) error { return dfserr.ErrNoSpace }, "those from /a on may still exist", "head" + big + "tail"},
		"the target is replaced":     {"Batch", func(r *rig) error { return r.root().Rename(r.t.Context(), "/other", "/t") }, "no source was removed", "other"},
		"the target cannot be grown": {"AddChunk", func(*rig) error { return dfserr.ErrNoSpace }, "No space left", "head"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			for path, content := range map[string]string{"/t": "head", "/a": big, "/b": "tail", "/other": "other"} {
				r.place(path, content, recordedAt)
			}
			r.hook = func(op, _ string) error {
				if op != c.op {
					return nil
				}
				return c.fault(r)
			}
			r.expect("concat /t /a /b", 1, c.want)
			target, _ := r.content("/t")
			a, _ := r.content("/a")
			if _, hasB := r.content("/b"); target != c.target || a != big || !hasB {
				t.Errorf("the target has %d bytes, want %d; /a has %d; /b exists: %t", len(target), len(c.target), len(a), hasB)
			}
		})
	}
}

// A writer that takes no lock can overwrite the copied bytes, so the sources must stay.
func TestConcatMeetsAWriter(t *testing.T) {
	r := newRig(t)
	big := seqText(2000)
	for path, content := range map[string]string{"/t": "head", "/a": big, "/b": "tail"} {
		r.place(path, content, recordedAt)
	}
	other := r.root()
	open := sync.OnceValue(func() error {
		f, err := other.OpenFile(t.Context(), "/t", os.O_WRONLY, 0)
		if err == nil {
			t.Cleanup(func() { _ = f.Close() })
		}
		return err
	})
	r.hook = func(op, _ string) error {
		if op != "AddChunk" {
			return nil
		}
		return open()
	}
	r.expect("concat /t /a /b", 1, "no source was removed")
	if a, _ := r.content("/a"); a != big {
		t.Errorf("/a has %d bytes, want %d", len(a), len(big))
	}
}

func TestManualSafeMode(t *testing.T) {
	r := newRig(t)
	r.env.WrapAdmin = nil
	large := r.local("large", seqText(2000))
	r.place("/f", "text", recordedAt)
	f, err := r.root().OpenFile(t.Context(), "/open", os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	r.expect("admin safemode ENTER", 0, "Safe mode is ON")
	for _, line := range []string{
		"mkdir /d", "rm /f", "mv /f /g", "ln /f /g", "chmod 600 /f", "truncate 0 /f", "setfattr -n user.k /f", "put " + large + " /g", "append " + large + " /f",
	} {
		r.expect(line, 1, "in safe mode")
	}
	r.expect("cat /f", 0, "text")
	if _, out, _ := r.run("admin", "health"); !strings.Contains(out, "an administrator has made the cluster refuse changes") {
		t.Errorf("health printed %s", out)
	}
	if out := r.ok("fsck", "/", "-openforwrite"); !strings.Contains(out, "\n/open 0 bytes, OPENFORWRITE") || strings.Count(out, "OPENFORWRITE") != 1 {
		t.Errorf("fsck -openforwrite printed\n%s", out)
	}
	if _, err := f.WriteString(seqText(2000)); err != nil {
		t.Error(err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
	r.expect("stat %b /open", 0, "8893")
	r.expect("admin safemode leave", 0, "Safe mode is OFF")
	r.ok("mkdir", "/d")
}

// These options are in Hadoop's documentation, but not in the recordings.
func TestOtherHDFSOptions(t *testing.T) {
	r := newRig(t)
	t.Chdir(r.dir)
	r.local("a", "hello\n")
	r.local("more", "world\n")
	r.ok("chmod", "777", "/")
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"-mkdir /d", 0, ""},
		{"-put -f -l -d -t 2 -q 2048 a /d/a", 0, ""},
		{"-appendToFile -n more /d/a", 0, ""},
		{"-get -ignoreCrc -t 2 -q 2048 /d/a b", 0, ""},
		{"-get -crc /d/a c", 255, "Illegal option -crc"},
		{"-moveFromLocal -l -d b /d/b", 0, ""},
		{"-setfattr -n USER.bin -v 0XFF00 /d/a", 0, ""},
		{`-setfattr -n user.text -v "0x" /d/a`, 0, ""},
		{"-setfattr -n user.bad -v 0xZ /d/a", 255, "Cannot decode"},
		{"-setfacl -m user:bob:r-- /d/a", 0, ""},
		{"-setfacl -m default:user:bob:r-x /d", 0, ""},
		{"-chmod 444 /d/a", 0, ""},
		{"-cp -d -q 1 -pax /d /e", 0, ""},
		{"-getfattr -d /e/a", 0, "# file: /e/a\nuser.bin=0s/wA=\nuser.text=\"0x\"\n"},
		{"-getfattr -d -e rot13 /e/a", 255, "unsupported encoding"},
		{"-getfacl /e/a", 0, "user::r--\nuser:bob:r--\n"},
		{"-getfacl /e", 0, "default:user:bob:r-x"},
		{"-find /d -name a -and -iname A -a -print", 0, "/d/a\n"},
		{"-D dfs.checksum.combine.mode=MD5MD5CRC -checksum /d/b", 0, "\tMD5-of-0MD5-of-512CRC32C\t000002000000000000000000b531592739cbcbef39dd0674cdf19918\n"},
		{"-D dfs.checksum.combine.mode=SHA1 -checksum /d/b", 1, "expected COMPOSITE_CRC or MD5MD5CRC"},
		{"getconf -D a=b -confKey a", 0, "b\n"},
		{"getconf -confKey fs.default.name", 0, "dfs://127.0.0.1:7400\n"},
		{"getconf -confKey nope", 255, "Configuration nope is missing."},
		{"dfsadmin -refreshNodes", 0, "Refresh nodes successful"},
	} {
		r.expect(c.line, c.code, c.want)
	}
}
