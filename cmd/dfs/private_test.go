package main

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// permAt returns the permissions of a path in the cluster, or of a local one with file://.
func (r *rig) permAt(operand string) fs.FileMode {
	r.t.Helper()
	if path, local := strings.CutPrefix(operand, "file://"); local {
		return must(os.Lstat(path)).Mode().Perm()
	}
	return must(r.root().Lstat(r.t.Context(), operand)).Mode().Perm()
}

// wantPerms checks the permissions of the names below a directory.
func (r *rig) wantPerms(dir string, want map[string]fs.FileMode) {
	r.t.Helper()
	for name, perm := range want {
		if got := r.permAt(dir + "/" + name); got != perm {
			r.t.Errorf("%s/%s has the mode %o, want %o", dir, name, got, perm)
		}
	}
}

// newPrivacyRig returns a rig whose user has the group of this process, and works in r.dir.
func newPrivacyRig(t *testing.T) *rig {
	r := newRig(t)
	r.env.IDs.GID = uint32(os.Getegid())
	t.Chdir(r.dir)
	return r
}

// put, cp and get gave every file the mode 644, and every directory 755.
func TestCopiesStayPrivate(t *testing.T) {
	r := newPrivacyRig(t)
	want := map[string]fs.FileMode{"key": 0o600, "large": 0o600, "team": 0o640, "open": 0o644, "ssh": 0o700, "ssh/config": 0o644, "drop": 0o711}
	for _, name := range []string{"key", "team", "open", "ssh/config", "drop/f"} {
		r.local("home/"+name, name)
	}
	r.local("home/large", strings.Repeat("x", dfs.InlineMax+1))
	for name, perm := range want {
		r.succeed(os.Chmod("home/"+name, perm))
	}
	r.okAll("put home /put", "cp /put /cp", "get /cp got")
	for _, copied := range []string{"/put", "/cp", "file://got"} {
		r.wantPerms(copied, want)
	}
	r.okAll("getmerge /put/open /put/key merged", "getmerge /put/ssh inside", "getmerge /put/open public", "append home/open home/key /appended")
	r.wantPerms("file://.", map[string]fs.FileMode{"merged": 0o600, "inside": 0o600, "public": 0o644})
	r.wantPerms("", map[string]fs.FileMode{"appended": 0o600})

	// A directory that exists hides nothing.
	r.okAll("mkdir -p /wide/ssh", "put home/ssh /wide")
	r.local("wide/ssh/other", "")
	r.ok("get", "/put/ssh", "wide")
	r.wantPerms("/wide/ssh", map[string]fs.FileMode{".": 0o755, "config": 0o600})
	r.wantPerms("file://wide/ssh", map[string]fs.FileMode{"config": 0o600})

	r.changesNothing("/put",
		typed{"append home/key /put/open", 1, "more users can read"},
		typed{"concat /put/open /put/drop/f /put/key", 1, "more users can read"},
	)
}

// A private file became public when it was passed as standard input.
func TestRedirectedInputStaysPrivate(t *testing.T) {
	r := newPrivacyRig(t)
	r.placeAll("/open")
	key := must(os.CreateTemp(".", "key"))
	defer key.Close()
	r.env.In = key
	r.okAll("put - /put", "append - /appended")
	r.changesNothing("/open", typed{"append - /open", 1, "more users can read"})

	r.succeed(os.Remove(key.Name())) // as a shell does for a here-document
	r.okAll("put - /document", "append - /open")
	r.wantPerms("", map[string]fs.FileMode{"put": 0o600, "appended": 0o600, "document": 0o644})
}

// The owner of a target could read what others had appended to it.
func TestAppendsGiveTheTargetsOwnerNothing(t *testing.T) {
	r := newPrivacyRig(t)
	r.succeed(os.Chmod(r.local("key", "key"), 0o600))
	r.placeAll("/d/bobs", "/d/alices", "/d/teams", "/d/empty", "/d/roots")
	r.okAll("chmod 600 /d/bobs /d/alices /d/roots", "chmod 660 /d/teams", "chown bob /d/bobs", "chown alice /d/alices /d/teams")
	r.changesNothing("/d",
		typed{"append key /d/bobs", 1, "more users can read"},
		typed{"concat /d/bobs /d/empty /d/alices", 1, "more users can read"},
	)
	r.okAll("append key /d/roots", "concat /d/bobs /d/empty /d/teams")
}

// A private file became public when a copy replaced it.
func TestReplacedFilesStayPrivate(t *testing.T) {
	r := newPrivacyRig(t)
	r.placeAll("/open", "/put", "/cp", "/kept", "/tree/dir/f")
	r.okAll("chmod 600 /put /cp /kept /tree/dir/f")
	r.local("dir/f", "f")
	r.succeed(os.Chmod(r.local("got", ""), 0o600), os.Chmod(r.local("merged", ""), 0o600))
	r.okAll("put -f dir/f /put", "put -f dir /tree", "cp -f /open /cp", "cp -f -p /open /kept", "get -f /open got", "getmerge /open merged")
	r.wantPerms("", map[string]fs.FileMode{"put": 0o600, "tree/dir/f": 0o600, "cp": 0o600, "kept": 0o644})
	r.wantPerms("file://.", map[string]fs.FileMode{"got": 0o600, "merged": 0o600})

	// The group of a replaced file is not locked out of a public source.
	r.okAll("chmod 640 /cp", "chgrp crew /cp", "cp -f /open /cp")
	r.wantPerms("", map[string]fs.FileMode{"cp": 0o644})
}

// A team silently lost its access to a file that a member had downloaded and uploaded.
func TestUploadsSayWhomTheyLockOut(t *testing.T) {
	r := newPrivacyRig(t)
	r.placeAll("/team/doc")
	r.okAll("chgrp -R crew /team", "chmod 2770 /team", "chmod 660 /team/doc", "get /team/doc doc")
	r.expect("put -f doc /team/doc", 0, "`/team/doc' is only for its owner")
	r.warnsOfNothing("put doc /team/new", "put -f doc /team/new")
	r.succeed(os.Chmod("doc", 0o660))
	r.expect("put doc /team/other", 0, "`/team/other' is only for its owner")
	r.warnsOfNothing("put -p doc /team/kept")
}

// getmerge took the permissions of a link for those of the file behind it.
func TestMergeThroughLinks(t *testing.T) {
	r := newPrivacyRig(t)
	r.placeAll("/key", "/open", "/private/", "/public/", "/theirs/")
	r.okAll("chmod 600 /key", "chmod 777 /theirs", "ln -s /key /private/link", "ln -s /open /public/link")
	r.succeed(r.root().As(client.Caller{UID: 1001}).Symlink(t.Context(), "/open", "/theirs/link"))
	r.okAll("getmerge /private private", "getmerge /public public", "getmerge /theirs theirs")
	r.wantPerms("file://.", map[string]fs.FileMode{"private": 0o600, "public": 0o644, "theirs": 0o600})
}

// Downloads had the permissions of the umask, although a default ACL kept other users out.
func TestDownloadsFollowADefaultACL(t *testing.T) {
	suite.Need(t, "setfacl")
	r := newPrivacyRig(t)
	r.placeAll("/dir/f")
	r.succeed(os.Mkdir("team", 0o755), exec.Command("setfacl", "-m", "d:u::rwx,d:g::rwx,d:o::-", "team").Run())
	r.okAll("get /dir/f team", "get /dir team", "getmerge /dir team/merged")
	r.wantPerms("file://team", map[string]fs.FileMode{"f": 0o660, "dir": 0o770, "dir/f": 0o660, "merged": 0o660})
}

// With -p, an ACL on either side silently locked the source's group out.
func TestPreservingCopiesKeepTheReaders(t *testing.T) {
	suite.Need(t, suite.Root, "setfacl")
	r := newPrivacyRig(t)
	r.placeAll("/src/team", "/src/named", "/src/open", "/shared/")
	r.okAll("chmod 660 /src/team", "setfacl -m user:bob:--- /src/named", "setfacl -m default:user:alice:rwx /shared")
	r.succeed(os.Mkdir("shared", 0o755), exec.Command("setfacl", "-m", "d:u:1001:rwx", "shared").Run())
	r.okAll("cp -p /src /shared/cp", "get -p /src shared/got", "put -p shared/got /shared/put")
	for _, copied := range []string{"/shared/cp", "file://shared/got", "/shared/put"} {
		r.wantPerms(copied, map[string]fs.FileMode{"team": 0o660, "named": 0o644, "open": 0o644})
	}
	for _, name := range []string{"team", "named"} {
		if got, want := must(r.root().Lstat(t.Context(), "/shared/put/"+name)), must(r.root().Lstat(t.Context(), "/src/"+name)); got.Attr.ACL != want.Attr.ACL {
			t.Errorf("%s has the ACL %v, want %v", name, got.Attr.ACL.Entries(), want.Attr.ACL.Entries())
		}
	}
	r.expect("getfacl /shared/cp/open", 0, "alice")
	r.okAll("setfacl -m default:other::--- /shared", "cp -p /src/open /shared/p", "cp -pp /src/open /shared/pp")
	r.wantPerms("/shared", map[string]fs.FileMode{"p": 0o644, "pp": 0o644})
}

// A copy that could not keep its owner lost its group too.
func TestPreservingCopiesKeepTheGroupAlone(t *testing.T) {
	r := newRig(t)
	r.placeAll("/team/f")
	r.okAll("chmod 2777 /team", "chown alice:crew /team/f", "chmod 640 /team/f")
	r.env.IDs = cli.Identity{UID: 1002, GID: 2002}
	r.expectAll(typed{"cp -p /team/f /team/g", 1, "changing ownership"}, typed{"stat %g:%a /team/g", 0, "crew:640"})
}

// A sync into a private home opened the files that were there.
func TestSyncKeepsOtherFilesPrivate(t *testing.T) {
	r := newPrivacyRig(t)
	r.placeAll("/src/sub/f", "/home/diary", "/home/sub/key", "/empty/", "/group/diary", "/crews/")
	r.okAll("chmod 700 /home /home/sub /empty", "sync /src /empty", "chmod 750 /group /crews", "chgrp crew /crews")
	for range 2 {
		r.expect("sync /src /home", 0, "keeps narrower permissions")
		r.expect("sync -p /crews /group", 0, "keeps narrower permissions")
		r.wantPerms("", map[string]fs.FileMode{"home": 0o700, "home/sub": 0o700, "empty": 0o755, "group": 0o700})
	}
	r.okAll("sync --delete /src /home")
	r.wantPerms("", map[string]fs.FileMode{"home": 0o755})
}

func TestCopiesOfPublicFilesFollowTheUmask(t *testing.T) {
	r := newPrivacyRig(t)
	r.env.Umask = 0o002
	r.local("src/f", "f")
	r.env.In = strings.NewReader("piped")
	r.okAll("put src /src", "put - /src/piped", "get /src got")
	r.wantPerms("/src", map[string]fs.FileMode{".": 0o775, "f": 0o664, "piped": 0o664})
	r.wantPerms("file://got", map[string]fs.FileMode{"f": 0o664})
}

// The permissions of a source's group, and the mask of its ACL, went to whichever group the copy
// had.
func TestCopiesGiveOtherGroupsNothing(t *testing.T) {
	r := newPrivacyRig(t)
	r.placeAll("/src/small", "/src/acl", "/src/dir/f")
	r.place("/src/large", strings.Repeat("x", dfs.InlineMax+1), recordedAt)
	r.okAll("chmod 640 /src/small /src/large", "chmod 750 /src/dir", "chgrp crew /src/small /src/large /src/dir",
		"chmod 600 /src/acl", "setfacl -m user:bob:r-- /src/acl")
	closed := map[string]fs.FileMode{"small": 0o600, "large": 0o600, "acl": 0o600, "dir": 0o700}
	for line, dst := range map[string]string{
		"cp /src /cp": "/cp", "cp -pp /src /modes": "/modes", "get /src got": "file://got",
		"sync /src /synced": "/synced", "sync /src file://synced": "file://synced",
	} {
		r.okAll(line)
		r.wantPerms(dst, closed)
	}
	for _, dst := range []string{"/synced", "file://synced"} {
		if out := r.ok("sync", "-v", "/src", dst); !strings.Contains(out, "updated 0") {
			t.Errorf("the second run to %s printed\n%s", dst, out)
		}
	}
	r.okAll("cp -p /src /owners", "sync -p /src /all")
	r.wantPerms("/owners", map[string]fs.FileMode{"small": 0o640, "large": 0o640, "acl": 0o640, "dir": 0o750})
	r.expect("getfacl /owners/acl", 0, "group::---")
	r.wantPerms("/all", map[string]fs.FileMode{"small": 0o640, "large": 0o640, "acl": 0o640, "dir": 0o750})

	// The default ACL of the destination names more readers.
	r.placeAll("/own", "/shared/")
	r.okAll("chmod 640 /own", fmt.Sprintf("chgrp %d /own", r.env.IDs.GID), "setfacl -m default:user:bob:rwx /shared", "cp /own /shared")
	r.wantPerms("/shared", map[string]fs.FileMode{"own": 0o600})
}

// A copy was readable from its creation until the command had set its owner or mode.
func TestCopiesArePrivateThroughout(t *testing.T) {
	for _, line := range []string{"cp -p /src /dst/new", "sync -p /src /dst/new", "sync /src /dst/old"} {
		r := newRig(t)
		r.placeAll("/src/small", "/src/dir/f", "/dst/old/dir/")
		r.place("/src/large", strings.Repeat("x", dfs.InlineMax+1), recordedAt)
		r.okAll("chmod 640 /src/small /src/large", "chmod 750 /src/dir", "chgrp crew /src/small /src/large /src/dir")
		r.hook = func(string, string) error {
			for _, name := range r.names() {
				info := must(r.root().Lstat(t.Context(), name))
				guards := filepath.Base(name) == "dir" && len(must(r.root().ReadDir(t.Context(), name))) > 0
				secret := strings.Contains(name, "small") || strings.Contains(name, "large")
				if perm := info.Mode().Perm(); (guards || secret) && (perm&0o005 != 0 || perm&0o050 != 0 && info.Attr.GID != 2002) {
					t.Errorf("during %s, %s has the mode %o and the group %d", line, name, perm, info.Attr.GID)
				}
			}
			return nil
		}
		r.okAll(line)
	}
}

// Root's put followed a user's link to a file that only root could reach.
func TestPutFollowsOnlyTrustedLinks(t *testing.T) {
	suite.Need(t, suite.Root)
	r := newPrivacyRig(t)
	secret := r.local("root/secret", "secret")
	r.local("home/f", "f")
	for link, target := range map[string]string{"theirs": secret, "dir": "../root", "own": "f", "chain": "theirs", "through": "dir/secret"} {
		r.succeed(os.Symlink(target, "home/"+link))
	}
	r.succeed(os.Lchown("home/theirs", 1001, 1001), os.Lchown("home/dir", 1001, 1001))
	r.expect("put home /home", 0, "`home/theirs': stored as a symbolic link")
	for _, link := range []string{"theirs", "dir", "chain", "through"} {
		if mode := must(r.root().Lstat(t.Context(), "/home/"+link)).Mode(); mode&fs.ModeSymlink == 0 {
			t.Errorf("%s was stored as %v", link, mode)
		}
	}
	if mode := must(r.root().Lstat(t.Context(), "/home/own")).Mode(); !mode.IsRegular() {
		t.Errorf("root's link was stored as %v", mode)
	}
	r.okAll("mkdir /matched")
	r.expect("put home/th?irs /matched", 0, "`home/theirs': stored as a symbolic link")
	r.expect("put home/d*/secret /matched", 1, "another user's symbolic link")
	r.ok("put", "home/theirs", "/named")
	r.wantContent("/named", "secret")
}

func TestPutMatchesBelowAnEscapedName(t *testing.T) {
	r := newPrivacyRig(t)
	r.local("run[1]/a", "a")
	r.okAll("mkdir /x", `put run\[1\]/* /x`)
	r.wantContent("/x/a", "a")
}

// A user could replace a directory by a link after the walk had examined it.
func TestPutNoticesASwappedDirectory(t *testing.T) {
	r := newPrivacyRig(t)
	r.local("root/secret", "secret")
	r.local("home/dir/f", "f")
	r.hook = func(op, path string) error {
		if op == "Create" && path == "dir" {
			r.succeed(os.Rename("home/dir", "aside"), os.Symlink("../root", "home/dir"))
		}
		return nil
	}
	r.wantFailure("was replaced during the copy", "put", "home", "/home")
	if _, stored := r.content("/home/dir/secret"); stored {
		t.Error("the link was followed")
	}
}

// Files came back into a new directory of their old name, which did not hide them.
func TestRestoreIntoAWiderDirectory(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/private/f")
	r.okAll("chmod 700 /p/private", "snapshot create /p s", "rm -r /p/private", "mkdir /p/private")
	r.expect("undelete /p/private", 0, "only for their owners")
	r.wantPerms("/p/private", map[string]fs.FileMode{"f": 0o600})
}

// The directory stayed with the user whose files had all been refused.
func TestRefusedUndeleteLeavesNoDirectory(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	r.env.WrapAdmin = nil
	r.placeAll("/team/bobs/sub/f")
	r.okAll("chmod 777 /team /team/bobs /team/bobs/sub", "chmod 600 /team/bobs/sub/f", "chown -R bob /team/bobs", "snapshot create /team s", "rm -r /team/bobs")
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.expectAll(typed{"undelete /team/bobs", 1, "Permission denied"}, typed{"undelete /team/bobs/sub/f", 1, "Permission denied"})
	r.env.IDs = cli.Identity{UID: 1002, GID: 2001}
	r.expectAll(typed{"undelete /team/bobs", 0, "Restored"}, typed{"stat %u /team/bobs /team/bobs/sub", 0, "bob bob"})

	r.ok("rm", "-r", "/team/bobs")
	r.env.IDs = cli.Identity{}
	r.expectAll(typed{"mkdir /team/bobs", 0, ""}, typed{"undelete /team/bobs", 0, "`/team/bobs': its owner was not restored"})
}

// A directory came back without its quota and policy, and without a word.
func TestUndeleteRestoresSettings(t *testing.T) {
	r := newRig(t)
	r.env.WrapAdmin = nil
	r.logIn(auth.Admin, "boss", auth.Users{})
	r.placeAll("/p/q/sub/f", "/p/q/g")
	r.okAll("chmod 777 /p", "chown -R alice /p/q", "snapshot create /p s",
		"quota set --names 2 --space 1G /p/q", "policy set --replication 2 /p/q/sub", "expire --after 30d /p/q", "snapshot allow /p/q")
	// The directory is deleted in the first round, and only moved in the second.
	for _, line := range []string{"rm -r /p/q", "mv /p/q /p/aside"} {
		r.okAll(line)
		code, _, errOut := r.run("undelete", "/p/q")
		if code != 0 || !strings.Contains(errOut, "expiry rule") || !strings.Contains(errOut, "snapshots") || strings.Contains(errOut, "quota") {
			t.Errorf("undelete: exit %d\n%s", code, errOut)
		}
		r.expectAll(typed{"count -u /p/q", 0, "2 -2 1073741824"}, typed{"cat /p/q/sub/f", 0, "/p/q/sub/f"})
		if p := must(r.root().Admin().PolicyAt(t.Context(), "/p/q/sub")); p == nil || p.Replication != 2 {
			t.Errorf("the policy is %+v", p)
		}
		r.okAll("expire --after 30d /p/q", "snapshot allow /p/q", "snapshot create /p "+line[:2])
	}
	r.ok("rm", "-r", "/p/q")
	r.logIn(auth.Client, "laptop", auth.Users{})
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.expect("undelete /p/q", 0, "`/p/q': its quota (2 names and 1073741824 bytes) was not restored: only an administrator")
}
