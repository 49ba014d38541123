package main

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// expect runs a command line, and checks its exit status and a part of what it prints. Runs of
// blanks count as one.
func (r *rig) expect(line string, wantCode int, want string) {
	r.t.Helper()
	code, out, errOut := r.run(strings.Fields(line)...)
	if got := strings.Join(strings.Fields(out+errOut), " "); code != wantCode || !strings.Contains(got, strings.Join(strings.Fields(want), " ")) || want == "" && got != "" {
		r.t.Errorf("dfs %s: exit %d, want %d and %q\n%s%s", line, code, wantCode, want, out, errOut)
	}
}

func TestQuotaCommands(t *testing.T) {
	r := newRig(t)
	t.Chdir(r.dir)
	r.place("/q/sub/", "", recordedAt)
	r.place("/other", "abc", recordedAt)
	r.local("big", strings.Repeat("x", 4<<20))
	r.local("medium", strings.Repeat("x", 100<<10))
	const names = "The NameSpace quota (directories and files) of directory /q is exceeded: quota=3 file count=4"
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"quota ls", 0, "No directory has a quota"},
		{"dfsadmin -setQuota 3 /q", 0, ""},
		{"dfsadmin -setSpaceQuota 10m /q", 0, ""},
		{"-count -q /q", 0, "3 1 10485760 10485760 2 0 0 /q"},
		{"-count -u -h /q /other", 0, "3 1 10 M 10 M /q none inf none inf /other"},
		{"-count -q -t ssd,disk -v /q", 0, "SSD_QUOTA REM_SSD_QUOTA DISK_QUOTA REM_DISK_QUOTA PATHNAME none inf none inf /q"},
		{"-count -t -e -s -x /other", 0, "0 1 3 Replicated 0 0 0 0 /other"},
		{"count --json /q", 0, `"name_limit":3,"names_used":2`},
		{"put big /q/sub", 1, "put: The DiskSpace quota of /q is exceeded: quota = 10485760 B = 10 MB but diskspace consumed = 12582912 B = 12 MB"},
		{"put -D dfs.replication=2 big /q/sub", 0, ""},
		{"mkdir /q/1", 1, "mkdir: " + names},
		{"mv /other /q", 1, "mv: " + names},
		{"put medium /q", 1, "put: " + names},
		{"quota ls", 0, "SPACE LIMIT USE% NAMES LIMIT USE% PATH 8 MiB 10 MiB 80% 3 3 100% /q"},
		{"quota ls /q/sub /q /", 0, "PATH 8 MiB 10 MiB 80% 3 3 100% /q - none - - none - /"},
		{"--json quota ls /q/sub", 0, `{"inherited":[{"counting":false,"name_limit":3,"names_used":3,"path":"/q",`},
		{"quota set --space 10 GB /q", 1, "no quota was changed"},
		{"dfsadmin -setQuota 1 000 000 /q", 1, "no quota was changed"},
		{"quota clear /q /other", 1, "no quota was changed"},
		{"quota ls /q", 0, "8 MiB 10 MiB 80% 3 3 100% /q"},
		{"dfsadmin -clrQuota /q", 0, ""},
		{"quota set /q --space 1.5MB", 0, "/q already uses 8 MiB"},
		{"put medium /q", 1, "put: The DiskSpace quota of /q is exceeded: quota = 1572864 B"},
		{"appendToFile medium /q/sub/big", 1, "appendToFile: The DiskSpace quota of /q is exceeded"},
		{"quota set --space 10T /q", 0, ""},
		{"quota set /q", 255, "Specify a limit"},
		{"quota set --space -1 /q", 255, "must not be negative"},
		{"dfsadmin -setSpaceQuota -5g /q", 255, "must not be negative"},
		{"quota set --space 8E /q", 255, "too large"},
		{"quota set --space 99999999999999999999 /q", 255, "too large"},
		{"quota set --space 1,5g /q", 255, "is not a size"},
		{"quota set --space= /q", 255, "is not a size"},
		{"dfsadmin -setQuota 0 /q", 255, "at least 1"},
		{"quota set --names 99999999999999999999 /q", 255, "too large"},
		{"dfsadmin -setSpaceQuota 1 -storageType SSD /q", 255, "no quotas by storage type"},
		{"quota set --names 5 /other", 1, "quota set: `/other': Is not a directory"},
		{"--json quota ls", 0, `{"counting":false,"name_limit":-1,"names_used":3,"path":"/q","space_limit_bytes":10995116277760,"space_used_bytes":8388608}`},
		{"quota clear /q", 0, ""},
		{"-count -u /q", 0, "none inf none inf /q"},
	} {
		r.expect(c.line, c.code, c.want)
	}
}

// A user got the name of an RPC instead of the quota.
func TestUsersSeeTheirQuotas(t *testing.T) {
	r := newRig(t)
	r.logIn(auth.Admin, "admin", auth.Users{})
	r.place("/user/root/work/", "", recordedAt)
	r.ok("quota", "set", "--names", "50", "/user")
	r.ok("quota", "set", "--space", "1G", "/user/root")
	r.logIn(auth.Client, "laptop", auth.Users{})
	r.expect("quota ls", 0, "0 B 1 GiB 0% 2 none - /user/root 0 B none - 3 50 6% /user")
	r.logIn(auth.Client, "confined", auth.Users{Path: "/user/root"})
	r.expect("quota ls work", 0, "2 none - /user/root 0 B none - 0 47 0% /user/root")
}

func TestSummaryWalksOnlyIfItMust(t *testing.T) {
	r := newRig(t)
	r.place("/d/a/b/", "", recordedAt)
	r.place("/d/a/f", "12345", recordedAt)
	r.ok("ln", "-s", "a", "/d/link")
	r.ok("quota", "set", "--names", "9", "/d")
	refuse := func(refused string, err error) {
		r.hook = func(op, _ string) error {
			if op == refused {
				return err
			}
			return nil
		}
	}
	refuse("ReadDir", dfserr.ErrInvalid)
	r.expect("count /d", 0, "3 2 5 /d")
	r.hook = nil
	r.ok("ln", "/d/a/f", "/d/a/b/g")
	r.expect("du -s -x /d", 0, "5 15 /d")
	r.expect("count -q /d", 0, "9 3 none inf 3 2 5 /d")

	r.tamper = func(reply proto.Message) {
		if s, ok := reply.(*dfsv1.SummaryReply); ok {
			s.Quota.Counting, s.Quota.Names = true, 1
		}
	}
	r.expect("count -u /d", 0, "9 4 none inf /d")
	r.expect("quota ls /d", 0, "counting 9 - /d")
	r.tamper = nil

	r.ok("chmod", "744", "/d/a")
	r.env.IDs.UID = 1000
	r.expect("du -s /d", 1, `access=READ_EXECUTE, inode="/d/a"`)
}

// A repeated call has only the sentinel's text, and a master may not answer the check of put.
func TestQuotaErrorsWithoutDetails(t *testing.T) {
	r := newRig(t)
	r.hook = func(op, path string) error {
		switch {
		case op == "StatFs":
			return dfserr.ErrInvalid
		case op == "Create" && path == "d":
			return dfserr.ErrNameQuota
		}
		return nil
	}
	r.expect("mkdir /d", 1, "mkdir: `/d': Name quota exceeded")
	r.ok("put", r.local("big", strings.Repeat("x", 1<<20)), "/big")
}

// Totals beyond 63 bits used to be too small, or negative.
func TestTotalsOfHugeFiles(t *testing.T) {
	r := newRig(t)
	r.place("/d/", "", recordedAt)
	r.ok("quota", "set", "--names", "99", "/d")
	for n := 1; n < 16; n++ {
		name := fmt.Sprint("/d/", n)
		r.place(name, "", recordedAt)
		r.succeed(r.root().Truncate(t.Context(), name, dfs.MaxFileLength))
		if n < 3 {
			r.expect("du -s /d", 0, fmt.Sprint(n<<60, 3*n<<60, " /d"))
			continue
		}
		for _, line := range []string{"count /d", "count -u /d", "du -s /d", "du /"} {
			r.expect(line, 1, "8 EiB or more")
		}
		r.expect("--json quota ls", 0, "9223372036854775807")
	}
	r.ok("setrep", "16", "/d/1")
	r.expect("du /d/1", 1, "8 EiB or more")
}

// The space of the second file is 2^64, so the sums look plausible.
func TestTotalsOfHugeFilesWithManyReplicas(t *testing.T) {
	r := newRig(t)
	r.placeAll("/d/a", "/d/b")
	r.ok("setrep", "16", "/d/b")
	for _, name := range []string{"/d/a", "/d/b"} {
		r.succeed(r.root().Truncate(t.Context(), name, dfs.MaxFileLength))
	}
	r.expect("du -s /d", 1, "8 EiB or more")
}

// The lengths add up to 2^64, so the sums are 0.
func TestTotalsThatWrapAround(t *testing.T) {
	r := newRig(t)
	r.placeAll("/other/f")
	for n := range 16 {
		name := fmt.Sprint("/d/", n)
		r.placeAll(name)
		r.succeed(r.root().Truncate(t.Context(), name, dfs.MaxFileLength))
	}
	r.expectAll(typed{"count /d", 1, "8 EiB or more"}, typed{"mv /d /other", 0, ""}, typed{"count /other", 1, "8 EiB or more"})
	r.expectAll(typed{"rm -r /other/d", 0, "Deleted"}, typed{"count /other", 0, "1 1 8 /other"})
}
