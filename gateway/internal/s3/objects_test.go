package s3

import (
	"crypto/md5"
	"encoding/xml"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

// has checks that a response contains texts, in its body or as "Name: value" among its headers.
func (g *rig) has(a answer, texts ...string) {
	g.Helper()
	var all strings.Builder
	g.must(a.header.Write(&all))
	all.WriteString(strings.ReplaceAll(a.body, "&#34;", `"`))
	for _, text := range texts {
		if absent, negated := strings.CutPrefix(text, "!"); strings.Contains(all.String(), absent) == negated {
			g.Errorf("want %q in:\n%.2000s", text, &all)
		}
	}
}

func etagOf(text string) string { return fmt.Sprintf(`"%x"`, md5.Sum([]byte(text))) }

func crcOf(algorithm payload.Algorithm, text string) string {
	h := algorithm.New()
	h.Write([]byte(text))
	return objects.NewChecksum(algorithm, h.Sum(nil)).Value
}

// TestOperations checks how the handlers translate each operation. Package objects tests what the
// operations do.
func TestOperations(t *testing.T) {
	g := newRig(t)
	for name, test := range map[string]func(*rig){
		"buckets": testBuckets, "reads": testReads, "copies": testCopies, "listings": testListings, "deletes": testDeletes, "parts": testParts,
	} {
		t.Run(name, func(t *testing.T) {
			g.in(t).ok("PUT /"+name, "")
			test(g.in(t))
		})
	}
}

func testBuckets(g *rig) {
	g.fails(s3err.BucketAlreadyOwnedByYou, "PUT /buckets", "")
	g.as("bob").fails(s3err.BucketAlreadyExists, "PUT /buckets", "")
	g.as("bob").fails(s3err.AccessDenied, "PUT /buckets/key", "")
	g.fails(s3err.InvalidBucketName, "PUT /Capitals", "")
	g.fails(s3err.InvalidBucketName, "GET /../etc", "")
	g.must(g.root.Symlink(g.Context(), "buckets", "/s3/buckets-link"))
	g.has(g.ok("GET /?prefix=buckets&max-buckets=1", ""), "<Name>buckets</Name>", "<ContinuationToken>buckets<")
	g.has(g.ok("GET /?prefix=buckets&continuation-token=buckets", ""), "<Name>buckets-link</Name>", "!ContinuationToken")
	g.has(g.ok("GET /buckets?location", ""), "<LocationConstraint ")
	g.has(g.ok("GET /buckets?acl", ""), `xsi:type="CanonicalUser"><ID>1000</ID><DisplayName>ann<`, "</Grantee><Permission>FULL_CONTROL")
	g.ok("DELETE /buckets-link", "")
	g.ok("DELETE /buckets", "")
	for _, line := range []string{"HEAD /buckets", "GET /buckets", "GET /buckets/k", "PUT /buckets/k", "DELETE /buckets/k", "POST /buckets/k?uploads"} {
		g.fails(s3err.NoSuchBucket, line, "")
	}
}

func testReads(g *rig) {
	const text = "0123456789"
	etag, crc := etagOf(text), crcOf(payload.CRC32, text)
	g.has(g.ok("PUT /reads/k", text, "Content-Type", "text/html", "X-Amz-Meta-Who", "ann", "X-Amz-Checksum-Crc32", crc, "X-Amz-Tagging", "a=b"), etag)
	g.has(g.ok("GET /reads/k", "", "X-Amz-Checksum-Mode", "ENABLED"),
		text, etag, crc, "text/html", "Meta-Who: ann", "Tagging-Count: 1", "Content-Security-Policy: sandbox")
	g.has(g.ok("GET /reads/k", "", "Range", "bytes=-3", "X-Amz-Checksum-Mode", "ENABLED"), "bytes 7-9/10", "789", "!"+crc)
	g.has(g.ok("GET /reads/k", "", "Range", "bytes=-3", "If-Range", `"other"`), text)
	g.has(g.ok("HEAD /reads/k?response-content-type=a/b", ""), "Content-Length: 10", "Content-Type: a/b")
	g.has(g.ok("GET /reads/k?attributes", "", "X-Amz-Object-Attributes", "Checksum, ObjectSize"), crc+"</ChecksumCRC32>", "<ObjectSize>10<", "!<ETag>")
	g.has(g.fails(s3err.InvalidRange, "GET /reads/k", "", "Range", "bytes=10-"), "bytes */10")
	g.fails(s3err.PreconditionFailed, "GET /reads/k", "", "If-Match", `"other"`)
	if a := g.send(g.request("GET /reads/k", "", "If-None-Match", etag)); a.status != http.StatusNotModified {
		g.Errorf("If-None-Match: %d", a.status)
	}
	g.fails(s3err.PreconditionFailed, "PUT /reads/k", "", "If-None-Match", "*")
	g.fails(s3err.PreconditionFailed, "PUT /reads/k", "", "If-Match", "")
	g.fails(s3err.NotImplemented, "PUT /reads/k", "", "If-None-Match", etag)
	g.fails(s3err.MetadataTooLarge, "PUT /reads/k", "", "X-Amz-Meta-Big", strings.Repeat("x", 2048))
	g.fails(s3err.BadDigest, "PUT /reads/k", "flipped", "X-Amz-Checksum-Crc32", crc)
	g.ok("PUT /reads/k", "", "If-Match", etag)

	// A user can write the attribute, but cannot use it to remove the sandbox.
	g.must(g.root.WriteFile(g.Context(), "/s3/reads/forged", nil, 0o644))
	info, err := g.root.Stat(g.Context(), "/s3/reads/forged")
	g.must(err)
	forged := fmt.Sprintf("mtime=%d&h.content-security-policy=none&h.set-cookie=a&h.x-amz-meta-a=b", info.ModTime().UnixNano())
	g.must(g.root.Setxattr(g.Context(), "/s3/reads/forged", "user.s3", []byte(forged), 0))
	g.has(g.ok("GET /reads/forged", ""), "Content-Security-Policy: sandbox", "!Cookie", "Meta-A: b")
}

func testCopies(g *rig) {
	text := strings.Repeat("x", 10_000)
	g.ok("PUT /copies/a%20%2B", text, "X-Amz-Meta-Who", "ann")
	g.ok("PUT /copies/a%20%2B?tagging", "<Tagging><TagSet><Tag><Key>k</Key><Value>é</Value></Tag></TagSet></Tagging>")
	g.fails(s3err.InvalidTag, "PUT /copies/a%20%2B?tagging", "<Tagging><TagSet><Tag><Key>k!</Key></Tag></TagSet></Tagging>")
	g.has(g.ok("PUT /copies/b", "", copySource, "/copies/a%20%2B", "X-Amz-Checksum-Algorithm", "crc32c"), etagOf(text), crcOf(payload.CRC32C, text)+"</ChecksumCRC32C>", `!xmlns=""`)
	g.has(g.ok("GET /copies/b", ""), text, "Meta-Who: ann")
	g.has(g.ok("GET /copies/b?tagging", ""), "<Key>k</Key><Value>é</Value>")
	g.fails(s3err.InvalidRequest, "PUT /copies/b", "", copySource, "copies/b")
	g.fails(s3err.InvalidArgument, "PUT /copies/b", "", copySource, "copies/../b")
	g.fails(s3err.PreconditionFailed, "PUT /copies/c", "", copySource, "copies/b", copySource+"-If-None-Match", etagOf(text))
	g.ok("PUT /copies/b", "", copySource, "copies/b", "X-Amz-Metadata-Directive", "REPLACE", "X-Amz-Meta-New", "1")
	g.ok("DELETE /copies/b?tagging", "")
	g.has(g.ok("GET /copies/b", ""), text, etagOf(text), "Meta-New: 1", "!Meta-Who", "!Tagging-Count")
}

func testListings(g *rig) {
	for _, key := range []string{"a%20%2B", "b/c", "d%01"} {
		g.ok("PUT /listings/"+key, "")
	}
	g.has(g.ok("GET /listings?list-type=2&max-keys=1", ""), "<Key>a +</Key>", "<NextContinuationToken>a%20%2B<", "<IsTruncated>true<", "!Owner")
	g.has(g.ok("GET /listings?list-type=2&delimiter=/&encoding-type=url&continuation-token=a%2520%252B", ""),
		"<KeyCount>2<", "<CommonPrefixes><Prefix>b/<", "<Key>d%01<", "<IsTruncated>false<")
	g.has(g.fails(s3err.InvalidArgument, "GET /listings", ""), "encoding-type=url")
	g.has(g.ok("GET /listings?marker=a%20%2B&max-keys=1", ""), "<Key>b/c<", "<NextMarker>b/c<", "<DisplayName>ann<")
	g.has(g.ok("GET /listings?versions&prefix=b", ""), "<Version><Key>b/c</Key><VersionId>null</VersionId><IsLatest>true<")
	g.fails(s3err.InvalidArgument, "GET /listings?max-keys=-1", "")
}

func testDeletes(g *rig) {
	g.ok("PUT /deletes/a/b", "")
	g.ok("PUT /deletes/c", "")
	g.fails(s3err.PreconditionFailed, "DELETE /deletes/c", "", "X-Amz-If-Match-Size", "1")
	g.has(g.ok("POST /deletes?delete", `<Delete><Object><Key>a/b</Key></Object><Object><Key>none</Key></Object>
		<Object><Key>../x</Key></Object><Object><Key>c</Key><ETag>other</ETag></Object></Delete>`),
		"<Deleted><Key>a/b<", "<Deleted><Key>none<", "<Key>../x</Key><Code>InvalidArgument<", "<Key>c</Key><Code>PreconditionFailed<")
	g.has(g.ok("GET /deletes?delimiter=/", ""), "<Key>c<", "!a/")
	g.fails(s3err.MalformedXML, "POST /deletes?delete", "<Delete>"+strings.Repeat("<Object><Key>c</Key></Object>", 1001)+"</Delete>")
}

func testParts(g *rig) {
	first, last := strings.Repeat("x", 5<<20), "2345"
	g.ok("PUT /parts/source", "0123456789")
	var started struct {
		ID string `xml:"UploadId"`
	}
	a := g.ok("POST /parts/k?uploads", "", "X-Amz-Checksum-Algorithm", "CRC32", "X-Amz-Checksum-Type", "FULL_OBJECT", "Content-Type", "a/b")
	g.must(xml.Unmarshal([]byte(a.body), &started))
	at := " /parts/k?uploadId=" + started.ID
	g.fails(s3err.InvalidArgument, "PUT"+at+"&partNumber=10001", "")
	g.fails(s3err.InvalidRequest, "PUT"+at+"&partNumber=1", "", "X-Amz-Checksum-Crc32c", "AAAAAA==")
	g.ok("PUT"+at+"&partNumber=1", first)
	g.has(g.ok("PUT"+at+"&partNumber=2", "", copySource, "parts/source", copySource+"-Range", "bytes=2-5"), etagOf(last))
	g.has(g.ok("GET"+at+"&part-number-marker=1", ""), "<PartNumber>2<", "!<PartNumber>1<", crcOf(payload.CRC32, last)+"</ChecksumCRC32>")
	g.has(g.ok("GET /parts?uploads", ""), "<UploadId>"+started.ID, "<ChecksumAlgorithm>CRC32<")
	list := fmt.Sprintf("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part><Part><PartNumber>2</PartNumber><ETag>%s</ETag>"+
		"<ChecksumCRC32>%s</ChecksumCRC32></Part></CompleteMultipartUpload>", etagOf(first), etagOf(last), crcOf(payload.CRC32, last))
	g.fails(s3err.MalformedXML, "POST"+at, "<CompleteMultipartUpload/>")
	g.fails(s3err.BadDigest, "POST"+at, list, "X-Amz-Checksum-Crc32", "AAAAAA==")
	g.has(g.ok("POST"+at, list, "X-Amz-Checksum-Crc32", crcOf(payload.CRC32, first+last)), `-2"</ETag>`)
	g.has(g.ok("GET /parts/k?partNumber=2", ""), last, "Mp-Parts-Count: 2", "bytes 5242880-5242883/5242884", "Content-Type: a/b")
	g.fails(s3err.NoSuchUpload, "DELETE"+at, "")
}

func FuzzRange(f *testing.F) {
	for _, header := range []string{"bytes=0-0", "bytes=-5", "bytes=5-", "bytes=-0", "bytes=3-1", "bytes=0-1,3-4", "bytes=1-99999999999999999999"} {
		f.Add(header, uint32(10))
		f.Add(header, uint32(0))
	}
	f.Fuzz(func(t *testing.T, header string, size uint32) {
		for _, parse := range []func(string, int64) (span, error){parseRange, sourceRange} {
			s, err := parse(header, int64(size))
			if err == nil && (s.off < 0 || s.off+s.n > int64(size) || s.partial && s.n < 1 || !s.partial && s.n != int64(size)) {
				t.Errorf("%+v", s)
			}
		}
	})
}
