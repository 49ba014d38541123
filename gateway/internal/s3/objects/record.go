package objects

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/payload"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
)

// The extended attributes of objects. docs/format/s3.md describes them.
const (
	recordAttr   = frontend.RecordAttr
	partsAttr    = "user.s3.parts"
	partSumsAttr = "user.s3.part-checksums"
)

// Tag is one tag of an object.
type Tag struct{ Key, Value string }

// Metadata is what the writer of an object supplies besides its bytes.
type Metadata struct {
	// Headers has the content headers and the user metadata, by their names in lower case.
	Headers map[string]string
	Tags    []Tag
	// Access becomes the permissions of the file, so only the record of an upload keeps it.
	Access Access
}

// record is the value of recordAttr on a file, a directory, or an entry of a multipart upload. Its
// encoding is that of a URL's query, which preserves any bytes. Users can set the attribute
// themselves, so decoding ignores whatever is malformed.
type record struct {
	// size and mtime identify the content that the record describes.
	size, mtime int64
	stale       bool   // the master has seen a write to that content
	etag        string // without quotes; empty if only metadata was set
	checksum    Checksum
	Metadata

	implicit bool   // on a directory: it exists only for the keys below it
	origin   string // on a directory that a PUT has created: see originOf
	upload   string // on an object: the id of the upload that made it
	inSlot   bool   // on a part: its bytes are in the upload's data file

	readers readers // on a part: those of its source

	key, checksumType string // on the directory of an upload
}

func (r *record) encode() []byte {
	v := url.Values{}
	for name, value := range map[string]string{
		"etag": r.etag, "algorithm": string(r.checksum.Algorithm), "checksum": r.checksum.Value, "origin": r.origin,
		"upload": r.upload, "key": r.key, "checksum-type": r.checksumType, "acl": string(r.Access), "readers": string(r.readers),
	} {
		if value != "" {
			v.Set(name, value)
		}
	}
	for name, isSet := range map[string]bool{"implicit": r.implicit, "slot": r.inSlot} {
		if isSet {
			v.Set(name, "1")
		}
	}
	for name, n := range map[string]int64{namespace.ObjectSize: r.size, namespace.ObjectMtime: r.mtime} {
		if n != 0 {
			v.Set(name, strconv.FormatInt(n, 10))
		}
	}
	for name, value := range r.Headers {
		v.Set("h."+name, value)
	}
	for _, t := range r.Tags {
		v.Add("tag-key", t.Key)
		v.Add("tag-value", t.Value)
	}
	return []byte(v.Encode())
}

func decodeRecord(value []byte) record {
	v, _ := url.ParseQuery(string(value))
	r := record{
		implicit: v.Has("implicit"), upload: v.Get("upload"), inSlot: v.Has("slot"), key: v.Get("key"), checksumType: v.Get("checksum-type"),
	}
	r.Access, r.readers, r.origin = Access(v.Get("acl")), readers(v.Get("readers")), v.Get("origin")
	r.size, _ = strconv.ParseInt(v.Get(namespace.ObjectSize), 10, 64)
	r.mtime, _ = strconv.ParseInt(cmp.Or(v.Get(namespace.ObjectMtime), v.Get(namespace.ObjectStale)), 10, 64)
	r.stale = v.Has(namespace.ObjectStale)
	if etag := v.Get("etag"); strings.Trim(etag, "0123456789abcdef-") == "" {
		r.etag = etag
	}
	if algorithm, _ := payload.ParseAlgorithm(v.Get("algorithm")); algorithm != "" {
		r.checksum = Checksum{algorithm, v.Get("checksum")}
	}
	for name := range v {
		if header, ok := strings.CutPrefix(name, "h."); ok {
			if r.Headers == nil {
				r.Headers = map[string]string{}
			}
			r.Headers[header] = v.Get(name)
		}
	}
	keys, values := v["tag-key"], v["tag-value"]
	for i := range min(len(keys), len(values)) {
		r.Tags = append(r.Tags, Tag{keys[i], values[i]})
	}
	return r
}

// Object describes an object.
type Object struct {
	Key      string
	Size     int64
	Modified time.Time
	ETag     string // without quotes
	Checksum Checksum
	Owner    uint32
	Metadata
	// BeingWritten says that the bytes can change before Modified does. Only Open sets it.
	BeingWritten bool

	record record // as it applies to the present content
}

// emptyETag is the MD5 of no bytes.
const emptyETag = "d41d8cd98f00b204e9800998ecf8427e"

// object describes the content of which r is the record.
func (r record) object(key string, owner uint32) Object {
	return Object{
		Key: key, Size: r.size, Modified: time.Unix(0, r.mtime), ETag: r.etag, Checksum: r.checksum, Owner: owner, Metadata: r.Metadata, record: r,
	}
}

// Foreign reports whether another kind of client has written the object's file.
func (o *Object) Foreign() bool { return o.record.etag == "" }

// outdated returns what remains of a record after another kind of client has written its file. User
// metadata goes with the checksums, because programs keep their own hashes and times there.
func (r record) outdated(a *client.Attr) record {
	kept := Metadata{Tags: r.Tags}
	if contentType, ok := r.Headers["content-type"]; ok {
		kept.Headers = map[string]string{"content-type": contentType}
	}
	return record{size: a.Size, mtime: a.Mtime.UnixNano(), Metadata: kept}
}

// derivedETag returns the ETag of a file without a record. version tells its contents of one size
// apart. The suffix keeps clients from taking the result for an MD5.
func derivedETag(inode client.InodeID, version, size int64) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d", uint64(inode), version, size))
	return fmt.Sprintf("%x-1", sum[:16])
}

// fileObject describes a regular file, given the value of its recordAttr.
func fileObject(key string, a *client.Attr, value []byte) Object {
	return decodeRecord(value).ofFile(key, a)
}

// appliesTo reports whether a file still has the content that its record describes.
func (r *record) appliesTo(a *client.Attr) bool {
	return !r.stale && r.size == a.Size && r.mtime == a.Mtime.UnixNano()
}

// ofFile describes the regular file that has the record.
func (r record) ofFile(key string, a *client.Attr) Object {
	if !r.appliesTo(a) {
		r = r.outdated(a)
	}
	o := r.object(key, a.UID)
	if o.Foreign() {
		o.ETag = derivedETag(a.Inode, r.mtime, r.size)
	}
	return o
}

// dirObject describes a directory, given the first page of its entries. The directory is an object
// if a PUT has named it, or if it is empty.
func dirObject(key string, page *client.XattrPage) (_ Object, ok bool) {
	r := decodeRecord(page.Dir.Value)
	if r.etag == "" {
		if len(page.Entries) > 0 {
			return Object{}, false
		}
		r = record{mtime: page.Dir.ModTime().UnixNano(), etag: emptyETag, origin: r.origin}
	}
	r.size = 0
	return r.object(key, page.Dir.Attr.UID), true
}

// encodeSizes returns the value of partsAttr: a count and a size for each run of equal parts.
func encodeSizes(parts []Part) (value []byte) {
	for len(parts) > 0 {
		n := 1
		for n < len(parts) && parts[n].Size == parts[0].Size {
			n++
		}
		value = binary.AppendUvarint(binary.AppendUvarint(value, uint64(n)), uint64(parts[0].Size))
		parts = parts[n:]
	}
	return value
}

// encodeSums returns the value of partSumsAttr: the checksums of the parts, one after another. It
// returns nil unless all parts have one of the same kind, and they fit.
func encodeSums(parts []Part) (value []byte) {
	for _, p := range parts {
		if p.Checksum.Algorithm == "" || p.Checksum.Algorithm != parts[0].Checksum.Algorithm {
			return nil
		}
		sum, err := p.Checksum.Algorithm.Decode(p.Checksum.Value)
		if value = append(value, sum...); err != nil || len(value) > dfs.XattrValueMax {
			return nil
		}
	}
	return value
}

// decodeSizes returns nil unless the value has sizes that add up to total.
func decodeSizes(value []byte, total int64) (sizes []int64) {
	for len(value) > 0 {
		count, n := binary.Uvarint(value)
		size, m := binary.Uvarint(value[max(n, 0):])
		if n <= 0 || m <= 0 || count > uint64(MaxParts-len(sizes)) || size > MaxPartBytes {
			return nil
		}
		for range count {
			sizes, total = append(sizes, int64(size)), total-int64(size)
		}
		value = value[n+m:]
	}
	if total != 0 {
		return nil
	}
	return sizes
}
