package hadoop

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"
)

// The sums are what HDFS 3.4.2 gives for these bytes in blocks of 1 MiB.
func TestMD5OfCRCs(t *testing.T) {
	for size, want := range map[int64]string{
		0:       "MD5-of-0MD5-of-0CRC32 00000000000000000000000070bc8f4b72a86921468bf8e8441dce51",
		700:     "MD5-of-0MD5-of-512CRC32C 000002000000000000000000a7a671123286566487a336a4b67d7566",
		1048576: "MD5-of-0MD5-of-512CRC32C 000002000000000000000000bb94150bdc80b8227851ae15f301da73",
		1048577: "MD5-of-2048MD5-of-512CRC32C 0000020000000000000008008a447c9555ee4fc8efc1f5361c8d4607",
		2097665: "MD5-of-2048MD5-of-512CRC32C 000002000000000000000800710769a2a1d7dd749b3cc496d1bbf1b7",
	} {
		digest := NewMD5OfCRCs(1 << 20)
		for piece := range slices.Chunk([]byte(strings.Repeat("0123456", int(size))[:size]), 3*BytesPerCRC) {
			if err := digest.Add(piece); err != nil {
				t.Fatal(err)
			}
		}
		algorithm, sum := digest.Sum()
		if got := algorithm + " " + hex.EncodeToString(sum); got != want {
			t.Errorf("%d bytes: %s, want %s", size, got, want)
		}
	}
}
