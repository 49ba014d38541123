package objects

import (
	"reflect"
	"slices"
	"testing"

	"dfs/gateway/internal/s3/payload"
)

// TestRecordFormat pins the bytes that are stored with objects.
func TestRecordFormat(t *testing.T) {
	const stored = "algorithm=CRC32&checksum=AAAAAA%3D%3D-2&etag=0a-2&h.content-type=a%2Fb&h.x-amz-meta-k=%E9&mtime=7&size=5&tag-key=t&tag-value=&upload=u"
	r := record{
		size: 5, mtime: 7, etag: "0a-2", checksum: Checksum{payload.CRC32, "AAAAAA==-2"}, upload: "u",
		Metadata: Metadata{Headers: map[string]string{"content-type": "a/b", "x-amz-meta-k": "\xe9"}, Tags: []Tag{{"t", ""}}},
	}
	if got := string(r.encode()); got != stored || !reflect.DeepEqual(decodeRecord([]byte(stored)), r) {
		t.Errorf("encoded as %s, decoded as %+v", got, decodeRecord([]byte(stored)))
	}
	const sizes = "\x02\xac\x02\x01\x07"
	if got := string(encodeSizes([]Part{{Size: 300}, {Size: 300}, {Size: 7}})); got != sizes || !slices.Equal(decodeSizes([]byte(sizes), 607), []int64{300, 300, 7}) {
		t.Errorf("sizes are encoded as %q, decoded as %v", got, decodeSizes([]byte(sizes), 607))
	}
}

func FuzzAttributes(f *testing.F) {
	f.Add([]byte("etag=0a&size=1&h.a=b&tag-key=k&tag-value=v&algorithm=crc32&implicit"), int64(0))
	f.Add([]byte("\x02\xac\x02\x01\x07"), int64(607))
	f.Add([]byte("\xff\xff\xff\xff\x0f\x00"), int64(0))
	f.Fuzz(func(t *testing.T, value []byte, total int64) {
		r := decodeRecord(value)
		if again := decodeRecord(r.encode()); !reflect.DeepEqual(again, r) {
			t.Errorf("%+v became %+v", r, again)
		}
		sizes := decodeSizes(value, total)
		for _, size := range sizes {
			total -= size
		}
		if len(sizes) > MaxParts || sizes != nil && total != 0 {
			t.Errorf("%d sizes leave %d bytes", len(sizes), total)
		}
	})
}

func TestFullChecksum(t *testing.T) {
	data := randomBytes(1, 70_000)
	for _, algorithm := range []payload.Algorithm{payload.CRC32, payload.CRC32C, payload.CRC64NVME} {
		sum := func(p []byte) Checksum {
			h := algorithm.New()
			h.Write(p)
			return NewChecksum(algorithm, h.Sum(nil))
		}
		var parts []Part
		rest := data
		for _, size := range []int{1000, 1000, 0, 1, 67_999} {
			parts, rest = append(parts, Part{Size: int64(size), Checksum: sum(rest[:size])}), rest[size:]
		}
		if got := fullChecksum(parts); got != sum(data) {
			t.Errorf("got %v, want %v", got, sum(data))
		}
	}
}
