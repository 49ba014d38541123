package fusefs_test

import (
	"errors"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// The attribute user.s3 describes a file as long as it names the file's size and time.
func TestObjectRecordOnAMount(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "rsync")
	mount, _ := mountOf(t, masters(t))
	describes := func(path string) bool {
		var stat unix.Stat_t
		value := make([]byte, 200)
		n, err := unix.Getxattr(path, "user.s3", value)
		must(t, errors.Join(err, unix.Stat(path, &stat)))
		return strings.Contains(string(value[:n]), "&mtime="+strconv.FormatInt(stat.Mtim.Nano(), 10)+"&")
	}
	for _, size := range []string{"100", "20000", "3000000"} {
		dir := freshDir(t, mount)
		run := func(command string) {
			cmd := exec.Command("sh", "-ec", command)
			cmd.Dir = dir
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", command, err, out)
			}
		}
		run("head -c " + size + " /dev/urandom >object && touch -d @1000 object")
		must(t, unix.Setxattr(dir+"/object", "user.s3", []byte("etag=ab&mtime=1000000000000&size="+size), 0))
		for _, step := range []struct {
			command, file string
			want          bool
		}{
			{"touch object", "object", true},
			{"cp -a object copy", "copy", true},
			{"touch copy", "copy", true},
			{"cp -a object copy", "copy", true},
			{"rsync -aX object synced", "synced", true},
			{"tar -c --xattrs --format=posix object | tar -x --xattrs --transform s/object/unpacked/", "unpacked", true},
			{"printf x | dd of=copy conv=notrunc && touch -r object copy", "copy", false},
			{"cp -a copy second", "second", false},
			{"rsync -aXI --inplace object copy", "copy", true},
			{"cp -a object new && printf x | dd of=new conv=notrunc && touch -r object new", "new", false},
			{"cp -a object kept && cp --preserve=timestamps second kept", "kept", false},
		} {
			run(step.command)
			if got := describes(dir + "/" + step.file); got != step.want {
				t.Errorf("%s bytes, after %q: the record describes the file: %v", size, step.command, got)
			}
		}
	}
}
