package webhdfs

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	"dfs/client"
	"dfs/internal/dfs"
)

const (
	yes = `={"boolean":true}`
	no  = `={"boolean":false}`
)

// noise returns bytes without a pattern, so that a wrong offset is noticed.
func noise(n int, seed byte) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return string(b)
}

// The cases share a cluster, and each has a directory of ann's.
func TestFrontEnd(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	for name, test := range map[string]func(*testing.T, *rig, string){
		"create": testCreate, "read": testRead, "tree": testTree, "attributes": testAttributes, "xattrs": testXattrs, "acls": testACLs,
		"rights": testPermissions, "names": testOddNames, "listing": testListing, "layout": testLayout,
		"links": testLinks, "overwrite": testOverwrite, "parents": testParents, "create-moves": testCreateMoves, "append-in-vain": testAppendToLostFile,
		"create-stops": testCreateStops, "create-races": testCreateRaces, "append-stops": testAppendStops, "append-races": testAppendRaces,
		"special-file": testSpecialFile,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			must(t, g.root.Mkdir(t.Context(), "/"+name, 0o755))
			must(t, g.root.Chown(t.Context(), "/"+name, 1000, 1000))
			test(t, g, "/"+name)
		})
	}
}

func testCreate(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		send("PUT ./a/b/f?OP=create&Permission=640&unknown=1&overwrite=", "one", 201),
		do("GET ./a/b/f?op=GETFILESTATUS", 200, `"permission":"640"`, `"owner":"ann"`, `"length":3`),
		send("PUT ./a/b/f?op=CREATE&overwrite=True", "two", 201),
		send("PUT ./a/b/f?op=CREATE&createflag=create,overwrite", "three", 201),
		send("PUT ./a/b/f?op=CREATE&createflag=append", "no", 400, "APPEND is not one of"),
		send("PUT ./a/b/f?op=CREATE&overwrite=perhaps", "no", 400, "Boolean"),
		send("PUT ./a/b/f?op=CREATE&replication=17", "no", 400, "replication = 17"),
		send("PUT ./a/b/f/g?op=CREATE", "no", 403, "ParentNotDirectoryException"),
		send("PUT ./a/b?op=CREATE&overwrite=true", "no", 403, "already exists as a directory"),
		send("PUT /?op=CREATE&overwrite=true", "no", 403, "already exists as a directory"),
		send("PUT ./c/f?op=CREATE&createparent=false", "no", 404, "Parent directory doesn't exist"),
		send("POST ./a/b/f?op=APPEND", ", four", 200),
		send("POST ./a/b/f?op=APPEND", "", 200),
		do("GET ./a/b/f?op=OPEN", 200, "=three, four"),
		send("POST ./none?op=APPEND", "no", 404, "does not exist"),
		send("POST ./none?op=APPEND&data=true", "no", 404, "does not exist"),
		send("POST ./a?op=APPEND&data=true", "no", 404, "not a file"),
		do("POST ./a/b/f?op=TRUNCATE&newlength=12", 400, "larger"),
		do("POST ./a/b/f?op=TRUNCATE", 400, "newlength"),
		do("POST ./a/b/f?op=TRUNCATE&newlength=5", 200, yes),
		do("GET ./a/b/f?op=OPEN", 200, "=three"),
		do("GET .?op=GETCONTENTSUMMARY", 200, `"directoryCount":3`, `"fileCount":1`, `"length":5`),
	)
	must(t, g.root.WriteFile(t.Context(), dir+"/a/behind-its-back", []byte("12"), 0o644))
	g.play(t, dir, do("GET .?op=GETCONTENTSUMMARY", 200, `"fileCount":2`, `"length":7`))
}

func testRead(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		send("PUT ./f?op=CREATE", "0123456789", 201),
		send("PUT ./empty?op=CREATE", "", 201),
		do("GET ./f?op=OPEN&offset=8&length=9223372036854775807", 200, "=89"),
		do("GET ./f?op=OPEN&offset=2&length=0", 200, "="),
		do("GET ./f?op=OPEN&offset=10", 200, "="),
		do("GET ./f?op=OPEN&offset=11", 403, "out of the range"),
		do("GET ./f?op=OPEN&offset=11&data=true", 403, "out of the range"),
		do("GET ./f?op=OPEN&length=-1", 400),
		do("GET ./f?op=OPEN&offset=99999999999999999999", 400),
		do("GET ./f?op=OPEN&offset=%zz", 400, "Cannot parse the query parameters"),
		do("HEAD ./f?op=OPEN", 200, "="),
		do("GET ./empty?op=OPEN", 200, "="),
		do("GET .?op=OPEN", 404, "not a file"),
		do("GET .?op=OPEN&data=true", 404, "not a file"),
		do("GET ./f/below?op=OPEN", 404, "does not exist"),
		do("GET ./f?op=GETFILECHECKSUM", 200, fmt.Sprintf(`={"FileChecksum":{"algorithm":"COMPOSITE-CRC32C","bytes":"%08x","length":4}}`,
			crc32.Checksum([]byte("0123456789"), crc32.MakeTable(crc32.Castagnoli)))),
	)
	g.ask("GET "+dir+"/empty?op=GETFILECHECKSUM", "", "X-Hadoop-Accept-EZ", "true").want(t, "Hadoop's checksum", 200, `"MD5-of-0MD5-of-0CRC32"`, `"length":28`)
	for _, line := range []string{"?op=LISTSTATUS", "?op=GETFILESTATUS", "/none?op=GETFILESTATUS"} {
		if a := g.ask("GET "+dir+line, "", "X-Hadoop-Accept-EZ", "true"); a.header.Get("Content-Type") != "" || a.body == "" {
			t.Errorf("%s: Spark cannot read %+v", line, a)
		}
	}
	g.ask("GET "+dir+"/f?op=GETFILECHECKSUM", "", "X-Hadoop-Accept-EZ", "true", "X-Key", "unconfirmed").want(t, "a checksum by a key in doubt", 503)
	// fsspec would take an error of the second step for the file.
	read(g.http.Transport.RoundTrip(g.request("GET "+dir+"/f?op=OPEN&length=2", nil, "User-Agent", "python-requests/2.34.2"))).want(t, "fsspec", 200, "=01")
}

func testTree(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		do("PUT ./d/e?op=MKDIRS", 200, yes),
		do("PUT ./d/e?op=MKDIRS", 200, yes),
		send("PUT ./f?op=CREATE", "f", 201),
		do("PUT ./f?op=MKDIRS", 403, "FileAlreadyExistsException"),
		do("PUT ./f/g?op=MKDIRS", 403, "ParentNotDirectoryException"),
		do("PUT ./f?op=RENAME&destination=./f", 200, yes),
		do("PUT ./f?op=RENAME&destination=./none/f", 200, no),
		do("PUT ./f?op=RENAME&destination=relative", 400, "slash"),
		do("PUT ./d?op=RENAME&destination=./d/e", 200, no),
		do("PUT /?op=RENAME&destination=./d", 200, no),
		do("PUT ./f?op=RENAME&destination=./d/", 200, yes),
		do("GET ./d/f?op=OPEN", 200, "=f"),
		do("PUT ./d/f?op=RENAME&destination=./d/e&renameoptions=NONE", 403, "FileAlreadyExistsException"),
		do("PUT ./d/f?op=RENAME&destination=./d/e&renameoptions=OVERWRITE", 403, "must both be"),
		do("PUT ./d/f?op=RENAME&destination=./d/f&renameoptions=OVERWRITE", 403, "are the same"),
		do("PUT ./none?op=RENAME&destination=./g&renameoptions=NONE", 404),
		do("PUT ./d/f?op=RENAME&destination=./g&renameoptions=TO_TRASH", 200, "="),
		do("PUT ./l/link?op=CREATESYMLINK&destination=./g", 404),
		do("PUT ./l/link?op=CREATESYMLINK&destination=./g&createParent=true", 200),
		do("GET ./l/link?op=GETLINKTARGET", 200, `={"Path":"`+dir+`/g"}`),
		do("GET ./g?op=GETLINKTARGET", 403, "not a symbolic link"),
		do("GET ./l/link?op=GETFILELINKSTATUS", 200, `"type":"SYMLINK"`, `"symlink":"`+dir+`/g"`),
		do("GET ./l?op=LISTSTATUS", 200, "!SYMLINK"),
		do("GET ./l/link?op=GETFILESTATUS", 200, `"type":"FILE"`),
		do("DELETE ./l/link?op=DELETE&recursive=true", 200, yes),
		do("GET ./g?op=OPEN", 200, "=f"),
		do("DELETE ./g/below?op=DELETE", 200, no),
		do("DELETE ./d?op=DELETE&recursive=True", 200, yes),
		do("DELETE ./d?op=DELETE&recursive=True", 200, no),
		do("GET ./d?op=LISTSTATUS", 404, "does not exist"),
		do("DELETE /?op=DELETE&recursive=true&user.name=root", 200, no),
		do("PUT .?op=DISABLEECPOLICY", 400, "UnsupportedOperationException"),
		do("GET .?op=GETTRASHROOT", 200, `={"Path":"/user/ann/.Trash"}`),
	)
}

func testLinks(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		send("PUT ./d/f?op=CREATE", "bytes", 201),
		do("PUT ./to-f?op=CREATESYMLINK&destination=d/f", 200),
		do("PUT ./to-link?op=CREATESYMLINK&destination=./to-f", 200),
		do("PUT ./to-d?op=CREATESYMLINK&destination=d", 200),
		do("GET ./to-f?op=GETCONTENTSUMMARY", 200, `"fileCount":1`, `"length":5`, `"spaceConsumed":15`),
		do("GET ./to-d?op=GETCONTENTSUMMARY", 200, `"directoryCount":1`, `"fileCount":1`, `"length":5`),
		do("PUT ./to-d?op=RENAME&destination=./to-d", 200, yes),
		do("GET ./to-d?op=GETLINKTARGET", 200),
		do("PUT ./to-link?op=RENAME&destination=./to-f&renameoptions=OVERWRITE", 403, "to its target"),
		do("PUT ./to-link?op=RENAME&destination=./to-d/f&renameoptions=OVERWRITE", 403, "to its target"),
		do("PUT ./to-f?op=RENAME&destination=./d/f&renameoptions=OVERWRITE", 403, "to its target"),
		do("PUT ./to-link?op=RENAME&destination=./to-d", 200, yes),
		do("PUT ./next?op=CREATESYMLINK&destination=d/f", 200),
		do("PUT ./next?op=RENAME&destination=./to-f&renameoptions=OVERWRITE", 200),
		do("GET ./d/to-link?op=OPEN", 200, "=bytes"),
	)
}

func testOverwrite(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		send("PUT ./private?op=CREATE&permission=600", "one", 201),
		send("PUT ./private?op=CREATE&overwrite=true", "two", 201),
		do("GET ./private?op=GETFILESTATUS", 200, `"permission":"600"`),
		send("PUT ./f?op=CREATE", "one", 201),
		do("PUT ./f?op=MODIFYACLENTRIES&aclspec=user:dave:---", 200),
		send("PUT ./f?op=CREATE&overwrite=true", "two", 201),
		do("GET ./f?op=OPEN&user.name=dave", 403),
		send("PUT ./f?op=CREATE&overwrite=true&permission=604", "three", 201),
		do("GET ./f?op=GETFILESTATUS", 200, `"permission":"604"`, "!aclBit"),
	)
}

func testParents(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		do("PUT .?op=SETPERMISSION&permission=1777", 200),
		send("PUT ./private/f?op=CREATE", "", 201),
		do("GET ./private?op=GETFILESTATUS", 200, `"permission":"755"`),
		do("PUT .?op=SETPERMISSION&permission=770", 200),
		send("PUT ./a/b/f?op=CREATE", "", 201),
		do("GET ./a?op=GETFILESTATUS", 200, `"permission":"770"`),
		do("GET ./a/b?op=GETFILESTATUS", 200, `"permission":"770"`),
		do("PUT ./a?op=SETPERMISSION&permission=550", 200),
		do("PUT ./a/c/l?op=CREATESYMLINK&destination=f&createparent=true&user.name=root", 200),
		do("GET ./a/c?op=GETFILESTATUS", 200, `"permission":"750"`),
		do("DELETE ./a?op=DELETE&recursive=true", 403, "AccessControlException", "!may have been deleted"),
	)
}

func testAttributes(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		send("PUT ./f?op=CREATE", "f", 201),
		do("PUT ./f?op=SETTIMES&modificationtime=1234&accesstime=0", 200),
		do("PUT ./f?op=SETTIMES&modificationtime=-1&accesstime=5678", 200),
		do("PUT ./f?op=SETTIMES&modificationtime=9223372036854775807", 400),
		do("PUT ./f?op=SETREPLICATION&replication=2", 200, yes),
		do("PUT ./f?op=SETREPLICATION&replication=0", 400),
		do("PUT .?op=SETREPLICATION&replication=2", 200, no),
		do("PUT ./f?op=SETPERMISSION&permission=4755", 400),
		do("PUT ./f?op=SETOWNER&owner=stranger&user.name=root", 400, "does not exist on the gateway's machine"),
		do("PUT ./f?op=SETOWNER&owner=&group=&user.name=root", 400),
		do("PUT ./f?op=SETOWNER&group=ops&user.name=root", 200),
		do("GET ./f?op=GETFILESTATUS", 200, `"modificationTime":1234`, `"accessTime":5678`, `"replication":2`, `"owner":"ann"`, `"group":"ops"`),
		do("PUT ./f?op=SETOWNER&owner=4242&user.name=root", 200),
		do("GET ./f?op=GETFILESTATUS", 200, `"owner":"4242"`),
	)
	must(t, g.root.Chmod(t.Context(), dir, 0o755|fs.ModeSetgid))
	g.play(t, dir, do("PUT .?op=SETPERMISSION&permission=1770", 200), do("GET .?op=GETFILESTATUS", 200, `"permission":"1770"`))
	if info, err := g.root.Stat(t.Context(), dir); err != nil || info.Mode()&fs.ModeSetgid == 0 {
		t.Errorf("the directory has lost setgid: %v, %v", info, err)
	}
}

func testXattrs(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		do("GET .?op=LISTXATTRS", 200, `={"XAttrNames":"[]"}`),
		do("PUT .?op=SETXATTR&xattr.name=user.a&xattr.value=x&flag=REPLACE", 403, "CREATE flag"),
		do("PUT .?op=SETXATTR&xattr.name=USER.a&xattr.value=%22text%22", 200),
		do("PUT .?op=SETXATTR&xattr.name=user.b&xattr.value=0s/+8=&flag=create,replace", 200),
		do("PUT .?op=SETXATTR&xattr.name=user.c", 200),
		do("PUT .?op=SETXATTR&xattr.name=user.%EE%BF%83%EE%BE%A9", 400, "stand for bytes"),
		do("PUT .?op=SETXATTR&xattr.name=user.d&xattr.value=0xf", 400),
		do("PUT .?op=SETXATTR&xattr.name=system.posix_acl_access&xattr.value=x", 400),
		do("PUT .?op=SETXATTR&xattr.name=trusted.a&xattr.value=x", 403, "AccessControlException"),
		do("PUT .?op=MODIFYACLENTRIES&aclspec=user:dave:r-x", 200),
		do("GET .?op=LISTXATTRS", 200, `={"XAttrNames":"[\"user.a\",\"user.b\",\"user.c\"]"}`),
		do("GET .?op=GETXATTRS&encoding=TEXT", 200, `"\"text\""`, `"0s/+8="`, `"\"\""`),
		do("GET .?op=GETXATTRS&encoding=hex&xattr.name=user.b&xattr.name=user.c", 200, `"0xffef"`, `"0x"`, "!user.a"),
		do("PUT .?op=REMOVEXATTR&xattr.name=user.b", 200),
		do("PUT .?op=REMOVEXATTR&xattr.name=user.b", 403, "No matching"),
		do("GET .?op=GETXATTRS&encoding=hex&xattr.name=user.b", 403, "not found"),
	)
}

func testACLs(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		send("PUT ./f?op=CREATE&permission=600", "f", 201),
		do("PUT ./f?op=MODIFYACLENTRIES&aclspec=user:dave:r--,group:ops:rw-", 200),
		do("GET ./f?op=GETACLSTATUS", 200, `"entries":["user:dave:r--","group::---","group:ops:rw-"]`, `"permission":"660"`),
		do("GET .?op=LISTSTATUS", 200, `"aclBit":true`),
		do("GET ./f?op=OPEN&user.name=dave", 200, "=f"),
		do("GET ./f?op=CHECKACCESS&fsaction=r--&user.name=dave", 200),
		do("GET ./f?op=CHECKACCESS&fsaction=-w-&user.name=dave", 403),
		do("GET ./f?op=CHECKACCESS&fsaction=wr", 400),
		do("PUT ./f?op=REMOVEACLENTRIES&aclspec=user:dave:", 200),
		do("GET ./f?op=OPEN&user.name=dave", 403),
		do("PUT ./f?op=SETACL&aclspec=user:stranger:rwx", 400, "no such user"),
		do("PUT ./f?op=SETACL&aclspec=user:dave:rwx", 400),
		do("PUT ./f?op=MODIFYACLENTRIES&aclspec=default:user:dave:rwx", 403, "only directories"),
		do("PUT ./f?op=REMOVEACL", 200),
		do("GET ./f?op=GETFILESTATUS", 200, `"permission":"600"`, "!aclBit"),
		do("PUT .?op=SETACL&aclspec=user::rwx,group::r-x,other::r-x,default:user:dave:rwx", 200),
		do("GET .?op=GETACLSTATUS", 200, `["default:user::rwx","default:user:dave:rwx","default:group::r-x","default:mask::rwx","default:other::r-x"]`),
		// A default ACL takes the place of the client's umask, also in directories that are made on
		// the way.
		send("PUT ./d/g?op=CREATE&permission=644&unmaskedpermission=666", "g", 201),
		send("POST ./d/g?op=APPEND&user.name=dave", "h", 200),
		do("PUT ./d/e?op=MKDIRS&user.name=dave", 200, yes),
		do("PUT .?op=REMOVEDEFAULTACL", 200),
		send("PUT ./h?op=CREATE&permission=644&unmaskedpermission=666", "h", 201),
		do("GET ./h?op=GETFILESTATUS", 200, `"permission":"644"`, "!aclBit"),
	)
}

func testPermissions(t *testing.T, g *rig, dir string) {
	g.play(t, dir,
		send("PUT ./f?op=CREATE&permission=400", "secret", 201),
		send("PUT ./f?op=CREATE&overwrite=true", "no", 403, "AccessControlException"),
		send("PUT ./unsearchable/f?op=CREATE", "f", 201),
		do("PUT ./unsearchable?op=SETPERMISSION&permission=744", 200),
	)
	for _, line := range []string{
		"GET ./f?op=OPEN", "GET ./f?op=OPEN&data=true", "GET ./f?op=GETFILECHECKSUM&data=true", "GET ./f?op=GETFILEBLOCKLOCATIONS",
		"GET ./unsearchable?op=LISTSTATUS", "GET ./unsearchable?op=GETCONTENTSUMMARY", "PUT ./g?op=CREATE", "PUT ./f?op=CREATE&overwrite=true",
		"POST ./f?op=APPEND&data=true", "POST ./f?op=TRUNCATE&newlength=0", "PUT ./f?op=RENAME&destination=./g", "DELETE ./f?op=DELETE",
		"DELETE ./unsearchable?op=DELETE&recursive=true", "PUT ./f?op=SETPERMISSION&permission=777", "PUT ./f?op=SETREPLICATION&replication=1",
		"PUT ./f?op=SETTIMES&modificationtime=1", "PUT ./f?op=MODIFYACLENTRIES&aclspec=user:dave:rwx", "PUT ./f?op=SETXATTR&xattr.name=user.a",
		"PUT ./l?op=CREATESYMLINK&destination=f", "PUT ./f?op=REMOVEACL", "PUT .?op=REMOVEDEFAULTACL",
	} {
		g.play(t, dir, do(line+"&user.name=dave", 403, "AccessControlException", "user=dave"))
	}
	g.ask("PUT "+dir+"/f?op=REMOVEACL", "", "X-Key", "read-only").want(t, "what alters nothing", 403, "is read-only")
	g.play(t, dir, do("PUT ./f?op=REMOVEACL", 200), do("GET ./f?op=OPEN", 200, "=secret"))
}

type listing struct {
	FileStatuses struct{ FileStatus []fileStatus }
}

// Whatever a mount has made can be listed, and read under the name that is listed.
func testOddNames(t *testing.T, g *rig, dir string) {
	names := []string{
		"<script>&\"'", "a b+c%2F;?#=", "new\nline\x1b[0m\u202e", "\xff\xfe", "\xfe\xff",
		"\uefff\uef3a", "\ufffd", "12:00", "...", strings.Repeat("\xe9", 255),
	}
	for _, name := range names {
		must(t, g.root.WriteFile(t.Context(), dir+"/"+name, []byte(name), 0o666))
	}
	var got []string
	for _, s := range decode[listing](t, g.ask("GET "+dir+"?op=LISTSTATUS", "")).FileStatuses.FileStatus {
		got = append(got, g.ask("GET "+dir+"/"+url.PathEscape(s.PathSuffix)+"?op=OPEN", "").body)
	}
	if slices.Sort(names); !slices.Equal(got, names) {
		t.Errorf("read %q, want %q", got, names)
	}
	g.ask("GET "+dir+"?op=LISTSTATUS", "", "X-Hadoop-Accept-EZ", "true").want(t, "Hadoop's listing", 200, "12\uef3a00", "!12:00")
	g.play(t, dir,
		send("PUT ./14%EE%BC%BA00?op=CREATE", "a copy", 201),
		do("GET ./14:00?op=OPEN", 200, "=a copy"),
		do("GET ./%FF%FE?op=OPEN", 200, "=\xff\xfe"),
		do("GET .///...//?op=OPEN", 200, "=..."),
		do("GET ./../names?op=LISTSTATUS", 400, "InvalidPathException"),
		do("GET ./%2e%2E/names?op=LISTSTATUS", 400, "InvalidPathException"),
		do("GET ././...?op=OPEN", 400, "InvalidPathException"),
		do("PUT ./...?op=RENAME&destination=./../out", 400, "InvalidPathException"),
		do("PUT ./a%2fb?op=MKDIRS", 400, "cannot contain a slash"),
		do("PUT ./a%00b?op=MKDIRS", 400, "NUL"),
		do("PUT ./"+strings.Repeat("n", 256)+"?op=MKDIRS", 403, "limit=255 length=256"),
		do("PUT ."+strings.Repeat("/n", 2048)+"?op=MKDIRS", 400, "the limit is 4096"),
		do("GET x?op=LISTSTATUS", 400, "slash"),
		send("PUT ./12:00?op=CREATE&overwrite=true", "it was there", 201),
		send("PUT ./13:00?op=CREATE", "", 400, "InvalidPathException", "colon"),
		send("PUT ./%EE%BF%83%EE%BE%A9?op=CREATE", "", 400, "stand for bytes"),
		do("PUT ./l?op=CREATESYMLINK&destination=%C3%EE%BE%A9", 400, "stand for bytes"),
		send("PUT ./13:00/f?op=CREATE", "", 400, "InvalidPathException"),
		do("PUT ./...?op=RENAME&destination=./13:00", 400, "InvalidPathException"),
	)
}

func testListing(t *testing.T, g *rig, dir string) {
	var want []string
	for range 5 {
		var b client.Batch
		for range 210 {
			want = append(want, fmt.Sprintf("\xff%04d", len(want)))
			b.WriteFile(dir+"/"+want[len(want)-1], nil, 0o644)
		}
		must(t, g.root.Commit(t.Context(), &b))
	}
	namesOf := func(l listing) (names []string) {
		for _, s := range l.FileStatuses.FileStatus {
			names = append(names, decodeName(s.PathSuffix))
		}
		return names
	}
	if got := namesOf(decode[listing](t, g.ask("GET "+dir+"?op=LISTSTATUS", ""))); !slices.Equal(got, want) {
		t.Errorf("LISTSTATUS has %d of %d names", len(got), len(want))
	}
	after := ""
	for i, part := range [][]string{want[:batchEntries], want[batchEntries:]} {
		batch := decode[struct {
			DirectoryListing struct {
				PartialListing   listing
				RemainingEntries int
			}
		}](t, g.ask("GET "+dir+"?op=LISTSTATUS_BATCH&startAfter="+url.QueryEscape(after), "")).DirectoryListing
		if got := namesOf(batch.PartialListing); !slices.Equal(got, part) || (batch.RemainingEntries > 0) != (i == 0) {
			t.Fatalf("batch %d has %d names, and %d remain", i, len(got), batch.RemainingEntries)
		}
		after = encodeName(part[len(part)-1])
	}
}

func testLayout(t *testing.T, g *rig, dir string) {
	content := noise(dfs.MiB+1000, 1)
	g.play(t, dir,
		send("PUT ./f?op=CREATE&blocksize=1048576&replication=2", content, 201),
		do("GET ./f?op=GETFILESTATUS", 200, `"blockSize":1048576`, `"replication":2`),
		do("GET ./f?op=OPEN", 200, "="+content),
		do("GET ./f?op=OPEN&offset=1048000&length=1000", 200, "="+content[1048000:1049000]),
		do("GET ./f?op=GET_BLOCK_LOCATIONS&offset=1048576", 200, `"fileLength":1049576`, `"numBytes":1000`,
			`"storageTypes":["DISK","DISK"]`, `"xferPort":`, `!"startOffset":0`),
		do("GET ./f?op=GET_BLOCK_LOCATIONS&length=1", 200, `"fileLength":1049576`, `"numBytes":1048576`, `"startOffset":1048576`),
		do("GET ./f?op=GETCONTENTSUMMARY", 200, `"spaceConsumed":2099152`),
		send("PUT ./small?op=CREATE&blocksize=1536000", "small", 201),
		do("GET ./small?op=GETFILESTATUS", 200, `"blockSize":67108864`),
	)
	must(t, g.root.Truncate(t.Context(), dir+"/f", 5*dfs.MiB))
	for query, want := range map[string]string{
		"/f?":                        "0+1048576×2 1048576+1048576×2 2097152+3145728×0",
		"/f?offset=1048576&length=1": "1048576+1048576×2",
		"/f?offset=3145729&length=1": "3145728+1048576×0",
		"/f?offset=9999999":          "",
		"/small?":                    "0+5×0",
	} {
		var got []string
		for _, b := range decode[struct {
			BlockLocations struct {
				BlockLocation []struct {
					Offset, Length int64
					Hosts          []string
				}
			}
		}](t, g.ask("GET "+dir+query+"&op=GETFILEBLOCKLOCATIONS", "")).BlockLocations.BlockLocation {
			got = append(got, fmt.Sprintf("%d+%d×%d", b.Offset, b.Length, len(b.Hosts)))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("blocks of %s: %q, want %q", query, got, want)
		}
	}
}
