package wire

import (
	"encoding/binary"
	"syscall"
	"testing"
	"time"
)

func TestLinkCountFitsThatOfExt4(t *testing.T) {
	for links, want := range map[uint32]uint32{0: 0, 65_000: 65_000, 65_001: 1} {
		if got := (&Attr{Nlink: links}).links(); got != want {
			t.Errorf("%d links are shown as %d, want %d", links, got, want)
		}
	}
}

// TestReplyLayout pins the kernel's structures: every field where linux/fuse.h has it.
func TestReplyLayout(t *testing.T) {
	a := Attr{
		Inode: 0x1122334455667788, Mode: syscall.S_IFDIR | 0o1777, UID: 11, GID: 12, Nlink: 13, Rdev: 14, Length: 1025, Allocated: 1025,
		AtimeNS: -1, MtimeNS: 2_000_000_003, CtimeNS: 4_000_000_005,
	}
	u32 := func(b []byte, at int) uint64 { return uint64(binary.NativeEndian.Uint32(b[at:])) }
	u64 := func(b []byte, at int) uint64 { return binary.NativeEndian.Uint64(b[at:]) }
	check := func(name string, got, want uint64) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %#x, want %#x", name, got, want)
		}
	}
	r := NewReply(EntrySize + 16)
	r.Entry(&a, 2250*time.Millisecond, 1500*time.Millisecond)
	r.OpenOut(77, 1)
	b := r.Bytes[OutHeaderSize:]
	check("size", uint64(len(b)), 128+16)
	check("nodeid", u64(b, 0), uint64(a.Inode))
	check("generation", u64(b, 8), 0)
	check("entry_valid", u64(b, 16), 2)
	check("attr_valid", u64(b, 24), 1)
	check("entry_valid_nsec", u32(b, 32), 250_000_000)
	check("attr_valid_nsec", u32(b, 36), 500_000_000)
	at := b[40:]
	check("ino", u64(at, 0), uint64(a.Inode))
	check("length", u64(at, 8), 1025)
	check("blocks", u64(at, 16), 3)
	check("atime", u64(at, 24), 1<<64-1)
	check("mtime", u64(at, 32), 2)
	check("ctime", u64(at, 40), 4)
	check("atimensec", u32(at, 48), 999_999_999)
	check("mtimensec", u32(at, 52), 3)
	check("ctimensec", u32(at, 56), 5)
	check("mode", u32(at, 60), syscall.S_IFDIR|0o1777)
	check("nlink", u32(at, 64), 13)
	check("uid", u32(at, 68), 11)
	check("gid", u32(at, 72), 12)
	check("rdev", u32(at, 76), 14)
	check("blksize", u32(at, 80), 128<<10)
	check("fh", u64(b, 128), 77)
	check("open_flags", u32(b, 136), 1)

	r = NewReply(16 + AttrSize)
	r.AttrOut(&a, 0)
	check("attr_out size", uint64(len(r.Bytes)-OutHeaderSize), 104)
	check("attr_out ino", u64(r.Bytes[OutHeaderSize:], 16), uint64(a.Inode))

	for _, name := range []string{"x", "12345678", "a name of some length"} {
		d := AppendDirent(nil, 5, 6, syscall.S_IFLNK|0o777, []byte(name))
		if len(d) != DirentSize([]byte(name)) || len(d)%8 != 0 {
			t.Errorf("dirent of %q has %d bytes", name, len(d))
		}
		check("dirent ino", u64(d, 0), 5)
		check("dirent off", u64(d, 8), 6)
		check("dirent namelen", u32(d, 16), uint64(len(name)))
		check("dirent type", u32(d, 20), syscall.DT_LNK)
		if string(d[24:24+len(name)]) != name {
			t.Errorf("dirent name %q", d[24:])
		}
	}
}

func TestBlockSize(t *testing.T) {
	const small, large = 128 << 10, 1 << 20
	for _, c := range []struct {
		mode   uint32
		length int64
		want   uint32
	}{
		{syscall.S_IFREG, 0, large},
		{syscall.S_IFREG, 1, small},
		{syscall.S_IFREG, large - 1, small},
		{syscall.S_IFREG, large, large},
		{syscall.S_IFDIR, 0, small},
		{syscall.S_IFSOCK, 0, small},
	} {
		if got := (&Attr{Mode: c.mode | 0o644, Length: c.length}).blockSize(); got != c.want {
			t.Errorf("mode %#o and length %d: got %d, want %d", c.mode, c.length, got, c.want)
		}
	}
}
