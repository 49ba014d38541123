package s3

import (
	"bufio"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/suite"
)

// TestObjectsAgreeWithFiles checks the places where objects meet permissions, links, quotas and
// other clients. Each case has a bucket of its name.
func TestObjectsAgreeWithFiles(t *testing.T) {
	g := newRig(t)
	for name, test := range map[string]func(*rig){
		"team": testTeamBucket, "private": testPrivate, "copy": testCopyPermissions, "kept": testKeptDirectories, "writer": testOpenWriter, "trees": testTrees,
		"links": testDeleteLinks, "presigned": testEmptyChecksum, "empty": testEmptyBody, "quota": testEarlyQuota, "uploads": testOthersUploads,
		"details": testDetails, "owner": testFormerOwner, "sums": testPartChecksums, "settings": testBucketSettings, "types": testContentTypes,
		"lifecycle": testLifecycle, "closed": testCopyFromClosedDirectory, "asked": testPrivateOnRequest, "overwrite": testUnfinishedOverwrite,
	} {
		t.Run(name, func(t *testing.T) {
			g.in(t).ok("PUT /"+name, "")
			test(g.in(t))
		})
	}
}

// mount returns ann's client in another session than the front end's.
func (g *rig) mount() *client.Client { return g.root.As(client.Caller{UID: ann, GID: ann}) }

func (g *rig) chmod(path string, mode fs.FileMode) { g.must(g.root.Chmod(g.Context(), path, mode)) }

// write creates a file and its directories as ann does on a mount with a umask.
func (g *rig) write(path, text string, umask fs.FileMode) {
	g.Helper()
	g.must(g.mount().MkdirAll(g.Context(), path[:strings.LastIndexByte(path, '/')], 0o777&^umask))
	g.must(g.mount().WriteFile(g.Context(), path, []byte(text), 0o666&^umask))
}

// wantMode checks a path's permission bits. Zero means that it must not exist.
func (g *rig) wantMode(path string, want fs.FileMode) {
	g.Helper()
	var got fs.FileMode
	if info, err := g.root.Lstat(g.Context(), path); err == nil {
		got = info.Mode().Perm()
	}
	if got != want {
		g.Errorf("%s has mode %#o, want %#o", path, got, want)
	}
}

// allow gives bob permissions by an ACL entry, and takes them from everybody else.
func (g *rig) allow(path string, perm client.ACLPerm) {
	g.must(g.root.SetACL(g.Context(), path, []client.ACLEntry{
		{Tag: client.ACLOwner, Perm: perm | 6}, {Tag: client.ACLUser, ID: bob, Perm: perm}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther},
	}))
}

// begin starts a multipart upload, and returns its address after a space.
func (g *rig) begin(path string, headers ...string) string {
	g.Helper()
	var started struct {
		ID string `xml:"UploadId"`
	}
	g.must(xml.Unmarshal([]byte(g.ok("POST "+path+"?uploads", "", headers...).body), &started))
	return " " + path + "?uploadId=" + started.ID
}

func onePart(text, more string) string {
	return "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + etagOf(text) + "</ETag>" + more + "</Part></CompleteMultipartUpload>"
}

func testPrivate(g *rig) {
	other := g.as("bob")
	g.ok("PUT /private/k", "secret", "X-Amz-Acl", "private")
	for _, line := range []string{"GET /private", "GET /private/k", "HEAD /private", "GET /private?acl"} {
		other.fails(s3err.AccessDenied, line, "")
	}
	g.has(g.ok("GET /private/k?acl", ""), "!READ")

	g.chmod("/s3/private", 0o755)
	g.has(other.ok("GET /private?acl", ""), "<Owner><ID>1000<", "AuthenticatedUsers</URI></Grantee><Permission>READ<", "!WRITE")
	g.has(g.ok("GET /private/k?acl", ""), "AuthenticatedUsers")
	other.fails(s3err.AccessDenied, "PUT /private/k?acl", "", "X-Amz-Acl", "private")
	g.allow("/s3/private/k", 4)
	g.has(g.ok("GET /private/k?acl", ""), "bob</DisplayName></Grantee><Permission>READ<", "!AuthenticatedUsers")
	g.ok("PUT /private/k?acl", "", "X-Amz-Acl", "private")
	other.fails(s3err.AccessDenied, "GET /private/k", "")
	g.fails(s3err.NotImplemented, "PUT /private?acl", g.ok("GET /private?acl", "").body)
	g.fails(s3err.NotImplemented, "PUT /private?acl", "", "X-Amz-Acl", "public-read")
	g.ok("PUT /private?acl", g.ok("GET /private/k?acl", "").body)
	g.wantMode("/s3/private", 0o700)
}

func testCopyPermissions(g *rig) {
	g.chmod("/s3/copy", 0o755)
	for _, text := range []string{"small", strings.Repeat("large", 2000)} {
		for _, mode := range []fs.FileMode{0o600, 0o640, 0o644} {
			g.write("/s3/copy/source", text, 0)
			g.chmod("/s3/copy/source", mode)
			key := fmt.Sprintf("/copy/%o-%d", mode, len(text))
			g.ok("PUT "+key+"-old", "")
			for _, key := range []string{key, key + "-old"} {
				g.ok("PUT "+key, "", copySource, "copy/source")
				g.wantMode("/s3"+key, mode)
			}
			at := g.begin(key + "-parts")
			g.ok("PUT"+at+"&partNumber=1", "", copySource, "copy/source")
			g.ok("POST"+at, onePart(text, ""))
			g.wantMode("/s3"+key+"-parts", mode)
			g.has(g.ok("GET "+key+"-parts?attributes", "", "X-Amz-Object-Attributes", "ObjectParts"), "<PartsCount>1</PartsCount></ObjectParts>")
		}
	}
	// The mask of an ACL looks like the permissions of the group.
	g.allow("/s3/copy/source", 4)
	g.ok("PUT /copy/acl", "", copySource, "copy/source")
	g.wantMode("/s3/copy/acl", 0o600)
}

// Objects have mode 0644, so usually only a directory protects them.
func testCopyFromClosedDirectory(g *rig) {
	ctx := g.Context()
	g.write("/s3/closed-not/d/k", "text", 0o022)
	g.write("/s3/closed-not/group/k", "text", 0o022)
	g.chmod("/s3/closed-not/d", 0o700)
	g.chmod("/s3/closed-not/group", 0o750)
	g.ok("PUT /closed/sub/k", "text")
	for link, target := range map[string]string{"closed-link": "closed/sub", "closed-not/file": "../closed/sub/k", "closed/out": "../closed-not"} {
		g.must(g.mount().Symlink(ctx, target, "/s3/"+link))
	}
	_, err := g.root.CreateSnapshot(ctx, "/s3/closed", "monday")
	g.must(err)
	for i, c := range []struct {
		source, dir string
		want        fs.FileMode
	}{
		{"closed/sub/k", "closed-not", 0o600},
		{"closed/sub/k", "closed/out", 0o600},
		{"closed-link/k", "closed-not", 0o600},
		{"closed-not/file", "closed-not", 0o600},
		{"closed-not/d/k", "closed-not/d2", 0o600},
		{"closed-not/group/k", "closed-not", 0o640},
		{"closed/.snapshot/monday/sub/k", "closed-not", 0o600},
		{"closed/.snapshot/monday/sub/k", "closed", 0o644},
		{"closed/sub/k", "closed/new", 0o644},
		{"closed-link/k", "closed", 0o644},
		{"closed-not/d/k", "closed-not/d", 0o644},
	} {
		key := fmt.Sprintf("/%s/copy%d", c.dir, i)
		g.ok("PUT "+key, "", copySource, c.source)
		g.wantMode("/s3"+key, c.want)
		at := g.begin(key + "-parts")
		g.ok("PUT"+at+"&partNumber=1", "", copySource, c.source)
		g.ok("POST"+at, onePart("text", ""))
		g.wantMode("/s3"+key+"-parts", c.want)
	}
}

// The ACL private counts for copies, and not for uploads.
func testPrivateOnRequest(g *rig) {
	g.ok("PUT /asked/k", "text", aclHeader, "private")
	g.wantMode("/s3/asked/k", 0o644)
	sent, copied := g.begin("/asked/sent", aclHeader, "private"), g.begin("/asked/copied", aclHeader, "private")
	g.ok("PUT"+sent+"&partNumber=1", "text")
	g.ok("PUT"+copied+"&partNumber=1", "", copySource, "asked/k")
	g.ok("POST"+sent, onePart("text", ""))
	g.ok("POST"+copied, onePart("text", ""))
	g.wantMode("/s3/asked/sent", 0o644)
	g.wantMode("/s3/asked/copied", 0o600)
	for _, key := range []string{"/asked/copy", "/asked/k"} {
		g.ok("PUT "+key, "", copySource, "asked/k", aclHeader, "private", "X-Amz-Metadata-Directive", "REPLACE")
		g.wantMode("/s3"+key, 0o600)
	}
}

func testKeptDirectories(g *rig) {
	ctx := g.Context()
	for name, change := range map[string]func(path string) error{
		"mode":  func(path string) error { return g.root.Chmod(ctx, path, 0o700) },
		"group": func(path string) error { return g.root.Chown(ctx, path, ann, bob) },
		"xattr": func(path string) error { return g.root.Setxattr(ctx, path, "user.note", nil, 0) },
		"default": func(path string) error {
			return g.root.SetDefaultACL(ctx, path, []client.ACLEntry{{Tag: client.ACLOwner, Perm: 7}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther}})
		},
	} {
		g.ok("PUT /kept/"+name+"/k", "")
		g.must(change("/s3/kept/" + name))
		g.ok("DELETE /kept/"+name+"/k", "")
		g.has(g.ok("GET /kept", ""), "<Key>"+name+"/<")
	}
	g.write("/s3/kept/mounted/f", "", 0o077)
	for _, line := range []string{"PUT /kept/mounted/", "DELETE /kept/mounted/", "DELETE /kept/mounted/f"} {
		g.ok(line, "")
	}
	g.wantMode("/s3/kept/mounted", 0o700)
}

// A default ACL and a setgid bit decide what new buckets, directories and copies get.
func testTeamBucket(g *rig) {
	ctx := g.Context()
	g.must(g.root.Chown(ctx, "/s3/team", ann, 1500))
	g.chmod("/s3/team", fs.ModeSetgid|0o700)
	g.allow("/s3/team", 7)
	info, err := g.root.Stat(ctx, "/s3/team")
	g.must(err)
	g.must(g.root.SetDefaultACL(ctx, "/s3/team", info.Attr.ACLEntries()))
	g.ok("PUT /team/a/b/k", "")
	g.ok("PUT /team/moved", "", copySource, "team/a/b/k")
	g.ok("DELETE /team/a/b/k", "")
	g.wantMode("/s3/team/a", 0)
	g.as("bob").ok("GET /team/moved", "")
	g.chmod("/s3/team/moved", 0o600)
	g.ok("PUT /team/copy", "", copySource, "team/moved")
	g.as("bob").fails(s3err.AccessDenied, "GET /team/copy", "")

	inside := g.withGateway("inside")
	inside.front.cfg.Root = "/s3/team"
	inside.ok("PUT /inherits", "")
	inside.as("bob").ok("PUT /inherits/k", "")
	inside.ok("PUT /closed", "", aclHeader, "private")
	inside.as("bob").fails(s3err.AccessDenied, "GET /closed", "")
}

// impatient returns a rig whose front end does not wait for writers.
func (g *rig) impatient(name string) *rig {
	g = g.withGateway(name)
	g.front.writerWait = time.Nanosecond
	return g
}

// A log is readable while its writer rests, whether it began as an upload or on a mount.
func testOpenWriter(g *rig) {
	g = g.impatient("logs")
	text := strings.Repeat("x", 10_000)
	g.ok("PUT /writer/uploaded", text)
	g.write("/s3/writer/mounted", text, 0o022)
	for _, key := range []string{"/writer/uploaded", "/writer/mounted"} {
		get := "GET " + key
		etag := g.ok(get, "").header.Get("ETag")
		f, err := g.mount().OpenFile(g.Context(), "/s3"+key, os.O_WRONLY|os.O_APPEND, 0)
		g.must(err)
		for _, line := range []string{"first", "again"} {
			_, err = f.WriteString(line)
			g.must(errors.Join(err, f.Sync(g.Context())))
			g.fails(s3err.PreconditionFailed, get, "", "If-Match", etag)
			g.ok(get, "", "If-Modified-Since", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat))
			a := g.ok(get, "", "If-None-Match", etag)
			g.has(a, line)
			etag = a.header.Get("ETag")
			g.ok(get, "", "If-Match", etag, "Range", "bytes=5-")
		}
		g.must(f.Close())
	}
}

// An object that is half overwritten was returned, and copied, as half of each version.
func testUnfinishedOverwrite(g *rig) {
	hasty := g.impatient("overwrites")
	for _, half := range []int{10, 10_000} {
		g.ok("PUT /overwrite/k", strings.Repeat("o", 2*half))
		for _, letter := range []string{"n", "m"} { // The second writer finds an outdated record.
			f, err := g.mount().OpenFile(g.Context(), "/s3/overwrite/k", os.O_WRONLY, 0)
			g.must(err)
			text := strings.Repeat(letter, half)
			_, err = f.WriteString(text)
			g.must(errors.Join(err, f.Sync(g.Context())))
			hasty.fails(s3err.ServiceUnavailable, "GET /overwrite/k", "")
			hasty.fails(s3err.ServiceUnavailable, "PUT /overwrite/copy", "", copySource, "overwrite/k")
			hasty.fails(s3err.ServiceUnavailable, "PUT"+g.begin("/overwrite/copy")+"&partNumber=1", "", copySource, "overwrite/k")
			hasty.ok("HEAD /overwrite/k", "")
			_, err = f.WriteString(text)
			g.must(errors.Join(err, f.Close()))
			g.has(g.ok("GET /overwrite/k", ""), text+text)
		}
	}
}

func testTrees(g *rig) {
	g.write("/s3/trees/a/b/c/f", "", 0o022)
	g.ok("DELETE /trees/a/b/c/f", "")
	g.wantMode("/s3/trees/a", 0)

	g.ok("PUT /trees/day=1/f", "")
	g.must(g.mount().Remove(g.Context(), "/s3/trees/day=1/f"))
	g.has(g.ok("GET /trees?prefix=day%3D1/", ""), "<Key>day=1/<")

	g.must(g.mount().Mkdir(g.Context(), "/s3/trees/empty", 0o755))
	g.ok("DELETE /trees/empty/absent", "")
	g.wantMode("/s3/trees/empty", 0o755)

	g.must(g.mount().Symlink(g.Context(), "trees", "/s3/trees-link"))
	g.write("/s3/trees/linked/f", "", 0o022)
	g.ok("DELETE /trees-link/linked/f", "")
	g.wantMode("/s3/trees/linked", 0o755)

	for _, umask := range []fs.FileMode{0o002, 0o027, 0o077} {
		key := fmt.Sprintf("/trees/%o/b/c/f", umask)
		g.write("/s3"+key, "", umask)
		g.ok("DELETE "+key, "")
	}
	g.ok("PUT /trees/object/", "")
	g.fails(s3err.BucketNotEmpty, "DELETE /trees", "")
	g.ok("DELETE /trees/object/", "")
	g.ok("DELETE /trees", "")
}

func testDeleteLinks(g *rig) {
	g.write("/s3/links-outside/d/f", "", 0o022)
	g.must(g.mount().Symlink(g.Context(), "../links-outside", "/s3/links/out"))
	g.has(g.fails(s3err.AccessDenied, "DELETE /links/out/d/f", ""), `"out" is a symbolic link`)
	g.has(g.ok("POST /links?delete", "<Delete><Object><Key>out/d/f</Key></Object></Delete>"), "AccessDenied")
	g.fails(s3err.AccessDenied, "PUT /links/out/d/f?acl", "", "X-Amz-Acl", "private")
	g.ok("PUT /links/a", "")
	for _, link := range []string{"latest", "second"} {
		g.must(g.mount().Symlink(g.Context(), "a", "/s3/links/"+link))
	}
	g.ok("DELETE /links/second", "", "If-Match", etagOf(""))
	for _, key := range []string{"/a", "/latest", "/out", ""} {
		g.ok("DELETE /links"+key, "")
	}
	g.wantMode("/s3/links-outside/d/f", 0o644)
}

// The JavaScript SDK signs the checksum of an empty body into every URL.
func testEmptyChecksum(g *rig) {
	for sum, want := range map[string]s3err.Code{"AAAAAA": "", "BBBBBA": s3err.BadDigest} {
		r, err := http.NewRequest("PUT", g.server.URL+"/presigned/k?x-amz-sdk-checksum-algorithm=CRC32&x-amz-checksum-crc32="+sum+"%3D%3D", strings.NewReader("text"))
		g.must(err)
		g.signer.Presign(r, time.Hour)
		if a := g.send(r); a.code != want || a.err != nil {
			g.Errorf("%s: %s %v", sum, a.body, a.err)
		}
	}
}

// firstStatus sends only the headers of a PUT that waits for permission to send its body.
func (g *rig) firstStatus(target string, size int) int {
	r := g.request("PUT "+target, "", "Expect", "100-continue")
	conn, err := net.Dial("tcp", r.Host)
	g.must(err)
	defer conn.Close()
	var head bytes.Buffer
	fmt.Fprintf(&head, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n", target, r.Host, size)
	g.must(r.Header.Write(&head))
	_, err = conn.Write(append(head.Bytes(), "\r\n"...))
	g.must(err)
	response, err := http.ReadResponse(bufio.NewReader(conn), r)
	g.must(err)
	return response.StatusCode
}

func testEmptyBody(g *rig) {
	if status := g.firstStatus("/empty/k", 0); status != http.StatusContinue {
		g.Errorf("the first status is %d", status)
	}
}

func testEarlyQuota(g *rig) {
	g.ok("PUT /quota/team/", "")
	g.must(g.root.Admin().SetQuota(g.Context(), "/s3/quota/team", client.QuotaChange{Space: new(int64(300_000))}))
	refused := func(target string, size int) {
		g.Helper()
		if status := g.firstStatus(strings.TrimSpace(target), size); status != http.StatusForbidden {
			g.Errorf("%s: the first status for %d bytes is %d", target, size, status)
		}
	}
	refused("/quota/team/new/k", 1<<30)
	refused("/quota/team/k", 100_001)
	text := strings.Repeat("x", 60_000)
	at := g.begin("/quota/team/k")
	for range 2 { // A part that replaces another counts once.
		g.ok("PUT"+at+"&partNumber=1", text)
	}
	refused(at+"&partNumber=2", len(text))
	g.ok("DELETE"+at, "")
	g.ok("PUT /quota/team/k", strings.Repeat("x", 100_000))

	g.must(g.root.Admin().SetQuota(g.Context(), "/s3/quota", client.QuotaChange{Space: new(int64(600_000))}))
	refused(g.begin("/quota/k")+"&partNumber=1", 5<<20)
}

func testOthersUploads(g *rig) {
	other := g.as("bob")
	g.chmod("/s3/uploads", 0o755)
	g.ok("PUT /uploads/users/bob/", "")
	g.allow("/s3/uploads/users/bob", 7)
	text, at := strings.Repeat("x", 10_000), other.begin("/uploads/users/bob/k")
	other.ok("PUT"+at+"&partNumber=1", text)
	for _, user := range []string{"bob", "ann", "root"} {
		g.has(g.as(user).ok("GET /uploads?uploads", ""), "<Key>users/bob/k<", "<Initiator><ID>1001<")
	}
	g.has(g.ok("GET"+at, ""), "<PartNumber>1<")
	g.fails(s3err.NoSuchUpload, "POST"+at, onePart(text, ""))
	other.ok("POST"+at, onePart(text, ""))

	other.fails(s3err.NoSuchUpload, "DELETE"+g.begin("/uploads/own"), "")
	g.has(other.ok("GET /uploads?uploads", ""), "!<Key>own<")
	g.ok("DELETE"+other.begin("/uploads/users/bob/aborted"), "")
	other.begin("/uploads/users/bob/abandoned")
	g.ok("DELETE /uploads/users/bob/k", "")
	g.ok("DELETE /uploads/users/bob/", "")

	// Owning a bucket gives no access to uploads behind a link, or to other files of their user.
	g.as("bob").ok("PUT /uploads-of-bob", "")
	g.chmod("/s3/uploads-of-bob", 0o755)
	_, id, _ := strings.Cut(other.begin("/uploads-of-bob/k"), "=")
	g.must(g.mount().Symlink(g.Context(), "uploads-of-bob", "/s3/uploads-link"))
	g.must(g.mount().Symlink(g.Context(), "../uploads-of-bob", "/s3/uploads/link"))
	g.fails(s3err.NoSuchUpload, "DELETE /uploads-link/k?uploadId="+id, "")
	g.has(g.ok("GET /uploads?uploads&prefix=link/", ""), "!<Upload>")
	g.ok("DELETE /uploads/link", "")
	const notes = "/s3/uploads/users/bob/.s3-uploads-1001/notes"
	g.must(g.root.WriteFile(g.Context(), notes, nil, 0o600))
	g.fails(s3err.BucketNotEmpty, "DELETE /uploads", "")
	g.must(g.root.Remove(g.Context(), notes))
	g.ok("DELETE /uploads", "")
}

func testDetails(g *rig) {
	g.ok("PUT /details/a%20b", "text")
	g.has(g.fails(s3err.PreconditionFailed, "PUT /details/a%20b", "", "If-None-Match", "*"), "<Condition>If-None-Match<")
	g.has(g.fails(s3err.PreconditionFailed, "GET /details/a%20b", "", "If-Match", "other"), "<Condition>If-Match<")
	g.has(g.ok("GET /details", ""), ".000Z</LastModified>")
	g.fails(s3err.InvalidBucketName, "PUT /x.-y", "")
	before, err := g.root.Stat(g.Context(), "/s3/details/a b")
	g.must(err)
	g.ok("PUT /details/a%20b", "", copySource, "details/a%20b", "X-Amz-Metadata-Directive", "REPLACE")
	if after, err := g.root.Stat(g.Context(), "/s3/details/a b"); err != nil || !after.ModTime().After(before.ModTime()) {
		g.Errorf("a copy onto itself has kept the time: %v", err)
	}
	g.has(g.ok("PUT /details/c", "", copySource, "details/a+b"), etagOf("text"))
	g.has(g.ok("HEAD /details/a%20b", ""), etagOf("text"))
}

func testFormerOwner(g *rig) {
	g.ok("PUT /owner/k", "old")
	g.allow("/s3/owner", 7)
	g.allow("/s3/owner/k", 6)
	g.as("bob").ok("PUT /owner/k", "new")
	g.has(g.ok("GET /owner/k", ""), "new")
	g.ok("PUT /owner/k", "", copySource, "owner/k", "X-Amz-Metadata-Directive", "REPLACE")
	g.has(g.as("bob").ok("GET /owner/k", ""), "new")
}

func testPartChecksums(g *rig) {
	at, sum := g.begin("/sums/k", "X-Amz-Checksum-Algorithm", "SHA256"), crcOf(payload.SHA256, "text")
	g.ok("PUT"+at+"&partNumber=1", "text", "X-Amz-Checksum-Sha256", sum)
	g.ok("POST"+at, onePart("text", "<ChecksumSHA256>"+sum+"</ChecksumSHA256>"))
	g.has(g.ok("GET /sums/k?attributes", "", "X-Amz-Object-Attributes", "ObjectParts"), "<PartNumber>1</PartNumber><Size>4<", sum)
	g.has(g.ok("GET /sums/k?attributes", "", "X-Amz-Object-Attributes", "ObjectParts", "X-Amz-Part-Number-Marker", "1"), "<PartsCount>1<", "!<Part>")
	g.has(g.ok("GET /sums/k?partNumber=1", "", "X-Amz-Checksum-Mode", "ENABLED"), sum)
}

func testBucketSettings(g *rig) {
	for name, code := range map[string]string{
		"policy": "NoSuchBucketPolicy", "policyStatus": "NoSuchBucketPolicy", "lifecycle": "NoSuchLifecycleConfiguration", "tagging": "NoSuchTagSet", "cors": "NoSuchCORSConfiguration",
		"encryption": "ServerSideEncryptionConfigurationNotFoundError", "object-lock": "ObjectLockConfigurationNotFoundError",
	} {
		if a := g.send(g.request("GET /settings?"+name, "")); a.status != http.StatusNotFound || string(a.code) != code {
			g.Errorf("%s: %d %s", name, a.status, a.code)
		}
		g.fails(s3err.NoSuchBucket, "GET /absent?"+name, "")
	}
	g.fails(s3err.NotImplemented, "PUT /settings?policy", "{}")
	g.has(g.ok("GET /settings?requestPayment", ""), "<Payer>BucketOwner<")
	const tag = "<Tag><Key>team</Key><Value>é</Value></Tag>"
	g.ok("PUT /settings?tagging", "<Tagging><TagSet>"+tag+"</TagSet></Tagging>")
	g.fails(s3err.InvalidTag, "PUT /settings?tagging", "<Tagging><TagSet>"+tag+tag+"</TagSet></Tagging>")
	g.as("bob").fails(s3err.AccessDenied, "DELETE /settings?tagging", "")
	g.has(g.ok("GET /settings?tagging", ""), tag)
	g.ok("DELETE /settings?tagging", "")
	g.has(g.send(g.request("GET /settings?tagging", "")), "NoSuchTagSet")
	g.ok("PUT /settings-new", "<CreateBucketConfiguration><Tags>"+tag+"</Tags></CreateBucketConfiguration>")
	g.has(g.ok("GET /settings-new?tagging", ""), tag)
}

func testContentTypes(g *rig) {
	for name, want := range map[string]string{"a.PNG": "image/png", "a.html": "text/html", "a": "binary/octet-stream"} {
		g.write("/s3/types/"+name, "", 0o022)
		g.has(g.ok("GET /types/"+name, ""), "Content-Type: "+want, "Content-Security-Policy: sandbox")
	}
	g.ok("PUT /types/put.html", "")
	g.has(g.ok("GET /types/put.html", ""), "Content-Type: binary/octet-stream")
}

// interrupted is a response that runs a function before it accepts the first bytes of its body.
type interrupted struct {
	http.ResponseWriter
	first func()
}

func (w *interrupted) Write(p []byte) (int, error) {
	if first := w.first; first != nil {
		w.first = nil
		first()
	}
	return w.ResponseWriter.Write(p)
}

// TestDownloadWhileTheFileChanges changes a file after the first piece of a download. The soak
// tier repeats the cases.
func TestDownloadWhileTheFileChanges(t *testing.T) {
	suite.Long(t)
	g, changes := newRig(t), make(chan func(), 1)
	g.front.writerWait = time.Nanosecond
	g.ok("PUT /bucket", "")
	serve := g.server.Config.Handler
	g.server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve.ServeHTTP(&interrupted{w, <-changes}, r) })
	g.server.CloseClientConnections()
	// The file is longer than the gateway reads ahead. It has a letter at each end, and a hole
	// between them.
	const size = 16 << 20
	ends := func(f *client.File, letter string, length int64) error {
		_, err := f.WriteAt([]byte(letter), size-1)
		for _, off := range []int64{0, length - 1} {
			if err == nil {
				_, err = f.WriteAt([]byte(letter), off)
			}
		}
		return err
	}
	overwrites := suite.Effort(0, 300)
	for round := 0; round == 0 || overwrites > 0; round++ {
		for name, c := range map[string]struct {
			flag            int
			length          int64
			openFirst, stay bool
			keepTime        bool
		}{
			"in place":               {length: size},
			"with the old time":      {length: size, keepTime: true},
			"by a writer that stays": {length: size, stay: true},
			"by an earlier writer":   {length: size, openFirst: true, stay: true},
			"by a longer file":       {flag: os.O_TRUNC, length: size + 1},
			"a log":                  {flag: os.O_APPEND},
			"an open log":            {flag: os.O_APPEND, openFirst: true, stay: true},
		} {
			f, err := g.mount().Create(g.Context(), "/s3/bucket/f", 0o644)
			g.must(err)
			g.must(errors.Join(ends(f, "o", size), f.Close()))
			old, err := g.root.Stat(g.Context(), "/s3/bucket/f")
			g.must(err)
			f = nil
			isLog := c.flag == os.O_APPEND
			write := func(letter string) (err error) {
				if f == nil {
					f, err = g.mount().OpenFile(g.Context(), "/s3/bucket/f", os.O_WRONLY|c.flag, 0)
				}
				if err == nil && isLog {
					_, err = io.WriteString(f, letter)
				} else if err == nil {
					err = ends(f, letter, c.length)
				}
				if err == nil && !c.stay {
					err = f.Close()
				}
				if err == nil && c.keepTime {
					err = g.mount().Chtimes(g.Context(), "/s3/bucket/f", old.ModTime(), old.ModTime())
				}
				return err
			}
			if c.openFirst {
				g.must(write("o"))
			}
			written := make(chan error, 1)
			changes <- func() { written <- write("n") }
			a := g.send(g.request("GET /bucket/f", ""))
			if g.must(<-written); c.stay {
				g.must(f.Close())
			}
			if a.err == nil && (len(a.body) < size || strings.Contains(a.body, "n")) || isLog && a.err != nil {
				t.Errorf("%s: %d bytes, of which %d are new: %v", name, len(a.body), strings.Count(a.body, "n"), a.err)
			}
			if !isLog {
				overwrites--
			}
		}
	}

	// A change of the inode that leaves the bytes alone must not break a download.
	for _, byteRange := range []string{"", "bytes=1-"} {
		changed := make(chan error, 1)
		changes <- func() { changed <- g.mount().Chmod(g.Context(), "/s3/bucket/f", 0o600) }
		a := g.send(g.request("GET /bucket/f", "", "Range", byteRange))
		if g.must(<-changed); a.err != nil || len(a.body) < size-1 {
			t.Errorf("after chmod, %q gives %d bytes: %v", byteRange, len(a.body), a.err)
		}
	}
}
