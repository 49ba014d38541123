package wire

import (
	"encoding/binary"
	"testing"

	"dfs/internal/dfs"
)

func TestAnswerInit(t *testing.T) {
	const all = ^InitFlags(0)
	const wanted = InitAsyncRead | InitDirectMmap
	ne := binary.NativeEndian
	for _, c := range []struct {
		name               string
		minor              uint32
		offered            InitFlags
		pageSize           int
		flags              InitFlags
		maxWrite, maxPages int
	}{
		{"a current kernel", 45, all, 4096, wanted | initExt | InitMaxPages, dfs.MiB, 257},
		{"large pages", 45, all, 65536, wanted | initExt | InitMaxPages, dfs.MiB, 17},
		{"no second word of flags", 31, all &^ initExt, 4096, InitAsyncRead | InitMaxPages, dfs.MiB, 257},
		{"no large requests", 27, InitMaxPages - 1, 4096, InitAsyncRead, 128 * dfs.KiB, 0},
		{"no large requests, but large pages", 27, InitMaxPages - 1, 65536, InitAsyncRead, dfs.MiB, 0},
		{name: "too old", minor: 16},
	} {
		t.Run(c.name, func(t *testing.T) {
			request := make([]byte, InitSize)
			copy(request, message(26, uint32(7), c.minor, uint32(0), uint32(c.offered), uint32(c.offered>>32)))
			reply, got, err := AnswerInit(request, InitConfig{Flags: wanted, PageSize: c.pageSize})
			if (err != nil) != (c.flags == 0) {
				t.Fatalf("error: %v", err)
			} else if err != nil {
				return
			}
			body := reply[OutHeaderSize:]
			if len(body) != 64 || ne.Uint64(reply[8:]) != testID || ne.Uint32(body[4:]) != min(c.minor, 33) {
				t.Errorf("reply %x", reply)
			}
			if sent := InitFlags(ne.Uint32(body[12:])) | InitFlags(ne.Uint32(body[32:]))<<32; sent != c.flags || got.Flags != c.flags {
				t.Errorf("sent flags %#x and returned %#x, want %#x", sent, got.Flags, c.flags)
			}
			if size, pages := int(ne.Uint32(body[20:])), int(ne.Uint16(body[28:])); size != c.maxWrite || pages != c.maxPages {
				t.Errorf("max_write %d and max_pages %d, want %d and %d", size, pages, c.maxWrite, c.maxPages)
			}
		})
	}
}
