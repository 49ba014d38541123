package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// TestCallsOfTheHadoopAdapter pins the names and formats on which the jar relies.
func TestCallsOfTheHadoopAdapter(t *testing.T) {
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	dir := freshDir(t, a)
	file := dir + "/f"
	must(t, os.WriteFile(file, make([]byte, 1<<20), 0o600))
	want := func(what string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
	attribute := func(path, name string) string {
		t.Helper()
		value := make([]byte, 16<<10)
		n, err := unix.Getxattr(path, "user.dfs."+name, value)
		must(t, err)
		return string(value[:n])
	}

	anchor := "/.dfs/" + strings.Fields(attribute(a+"/.dfs", "mount"))[0]
	want("the mount's anchor", unix.Access(a+anchor+"/../..", unix.F_OK), nil)
	want("another mount's anchor", unix.Access(b+anchor, unix.F_OK), unix.ENOENT)

	mark := fmt.Sprintf("/%-255s", ".dfs-noreplace-1")
	must(t, os.WriteFile(dir+"/g", nil, 0o600))
	want("a marked rename to a taken name", unix.Rename(dir+"/g", dir+mark+"f"), unix.EEXIST)
	want("a marked rename to /.dfs", unix.Rename(dir+"/g", a+mark+".dfs"), unix.EPERM)
	want("a marked rename", unix.Rename(dir+"/g", dir+mark+"h"), nil)
	want("its real name", unix.Access(dir+"/h", unix.F_OK), nil)
	want("creating a marked name", unix.Mkdir(dir+mark+"i", 0o700), unix.ENAMETOOLONG)

	self := fmt.Sprintf("/%-256s/", strings.TrimPrefix(anchor, "/.dfs/"))
	want("the self link", unix.Access(dir+self+"f", unix.F_OK), nil)
	want("another mount's self link", unix.Access(b+self, unix.F_OK), unix.ENAMETOOLONG)

	var stat unix.Stat_t
	must(t, unix.Stat(dir, &stat))
	pinned := fmt.Sprintf("/%-256s/", fmt.Sprint(strings.TrimPrefix(anchor, "/.dfs/"), " ", stat.Ino))
	want("the self link with its directory's inode", unix.Access(dir+pinned+"f", unix.F_OK), nil)
	want("that link in another directory", unix.Access(a+pinned, unix.F_OK), unix.ENOENT)
	want("the anchor's self link", unix.Access(a+anchor+self, unix.F_OK), nil)

	noLink := fmt.Sprintf("/%-255s", ".dfs-nolink-1")
	must(t, os.Symlink("f", dir+"/link"))
	want("a marked chmod", unix.Chmod(dir+noLink+"h", 0o640), nil)
	want("a marked chmod of a link", unix.Chmod(dir+noLink+"link", 0o640), unix.ELOOP)
	for _, name := range []string{".", "..", ".dfs"} {
		want("a marked lookup of "+name, unix.Access(a+noLink+name, unix.F_OK), unix.ENOENT)
	}

	mode := fmt.Sprintf("/%-255s", ".dfs-mode-1777-4-1")
	must(t, unix.Mkdir(dir+mode+"d", 0))
	if must(t, unix.Stat(dir+"/d", &stat)); stat.Mode != unix.S_IFDIR|0o1773 {
		t.Errorf("a marked directory has the mode %o", stat.Mode)
	}
	want("a marked mkdir of a taken name", unix.Mkdir(dir+mode+"f", 0), unix.EEXIST)
	want("a marked mkdir of /.dfs", unix.Mkdir(a+mode+".dfs", 0), unix.ENAMETOOLONG)
	want("a marked open without O_EXCL", os.WriteFile(dir+mode+"f", nil, 0), unix.ENAMETOOLONG)
	want("a mark with setgid", unix.Mkdir(fmt.Sprintf("%s/%-255sj", dir, ".dfs-mode-2777-0-"), 0), unix.ENAMETOOLONG)
	for _, name := range []string{".", "..", strings.Repeat("n", 256)} {
		_, err := unix.Open(dir+mode+name, unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY, 0)
		if err == nil || unix.Mkdir(dir+mode+name, 0) == nil || unix.Rename(dir+"/h", dir+mark+name) == nil {
			t.Errorf("a mark admits the name %q", name)
		}
	}
	if got := attribute(dir, "obstacle"); got != "" {
		t.Errorf("an ordinary directory has the obstacle %q", got)
	}

	if got := attribute(file, "layout"); got != "67108864 3" {
		t.Errorf("the layout is %q", got)
	}
	if got := strings.Split(attribute(file, "hosts.0"), "\n"); strings.Count(got[0], "\t") != 2 || got[1] != "" {
		t.Errorf("the hosts are %q", got)
	}
	if n, err := unix.Listxattr(file, nil); n != 0 || err != nil {
		t.Errorf("the list of attributes has %d bytes: %v", n, err)
	}
	want("setting the hosts", unix.Setxattr(file, "user.dfs.hosts.0", nil, 0), unix.EPERM)
	_, err := unix.Getxattr(file, "user.dfs.hosts.-1", nil)
	want("a negative chunk", err, unix.ENODATA)

	writer, err := os.OpenFile(file, os.O_WRONLY, 0)
	must(t, err)
	defer writer.Close()
	lock := &unix.Flock_t{Type: unix.F_WRLCK, Start: 0x6466732d6c6f636b, Len: 1}
	must(t, unix.FcntlFlock(writer.Fd(), unix.F_SETLK, lock))
	for range 2 { // the first close must not release the lock
		second, err := os.OpenFile(file, os.O_WRONLY, 0)
		must(t, err)
		want("a second writer", unix.FcntlFlock(second.Fd(), unix.F_SETLK, lock), unix.EAGAIN)
		must(t, second.Close())
	}
}

// A Hadoop stream whose file was overwritten used to succeed.
func TestSyncOfRemovedStream(t *testing.T) {
	remove := func(s *scene, dir string, restart bool) {
		stream, other := s.open("stream", os.O_CREATE|os.O_WRONLY), s.open("other", os.O_CREATE|os.O_WRONLY)
		s.must(unix.FcntlFlock(stream.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: 0x6466732d6c6f636b, Len: 1}))
		s.must(errors.Join(unix.Flock(int(other.Fd()), unix.LOCK_EX), stream.Sync()))
		if restart {
			s.restart()
		}
		s.must(errors.Join(os.Remove(dir+"/stream"), os.Remove(dir+"/other"), s.open(".", os.O_RDONLY).Sync()))
		if dir == s.there {
			s.wantNames()
		}
		s.want("the stream's sync", stream.Sync(), unix.ENOENT)
		s.want("the sync under an ordinary lock", other.Sync(), nil)
	}
	runScenes(t, map[string]func(*scene){
		"here":            func(s *scene) { remove(s, s.here, false) },
		"after a restart": func(s *scene) { remove(s, s.there, true) },
	})
}

func TestSyncReadsHaveNoReadahead(t *testing.T) {
	suite.Need(t, "Linux 6.6")
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	file := freshDir(t, a) + "/f"
	must(t, os.WriteFile(file, make([]byte, 1<<20), 0o600))
	f, err := os.OpenFile(b+strings.TrimPrefix(file, a), os.O_RDONLY|os.O_SYNC, 0)
	must(t, err)
	defer f.Close()
	_, err = f.Read(make([]byte, 100))
	must(t, err)
	stats, err := os.ReadFile(b + "/.dfs/stats")
	if must(t, err); !strings.Contains(string(stats), "\ndfs_fuse_read_bytes_total 100\n") {
		t.Errorf("the kernel has not read 100 bytes:\n%s", stats)
	}
}
