package wire

import (
	"bytes"
	"encoding/binary"
	"os"
	"reflect"
	"testing"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"
)

const testID = 77

// message returns a request as the kernel sends it.
func message(opcode uint32, fields ...any) []byte {
	ne := binary.NativeEndian
	b := make([]byte, InHeaderSize)
	for _, field := range fields {
		b, _ = binary.Append(b, ne, field) // The fields have fixed sizes.
	}
	ne.PutUint32(b, uint32(len(b)))
	ne.PutUint32(b[4:], opcode)
	ne.PutUint64(b[8:], testID)
	return b
}

// receive has bazil read a message, from a file in place of /dev/fuse.
func receive(t *testing.T, message []byte) fuse.Request {
	t.Helper()
	fd, err := unix.MemfdCreate("fuse", unix.MFD_CLOEXEC)
	if err == nil {
		_, err = unix.Pwrite(fd, message, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	conn := NewConn(os.NewFile(uintptr(fd), "fuse"), Negotiated{Minor: newestMinor})
	defer conn.Close()
	r, err := conn.ReadRequest()
	if err != nil {
		t.Fatal(err)
	}
	return Decode(r)
}

// TestDetach checks that only a large WRITE keeps its buffer, and that other requests keep their
// data when the buffer is reused.
func TestDetach(t *testing.T) {
	write := func(data []byte) []byte {
		return message(16, [2]uint64{}, uint32(len(data)), [5]uint32{}, data)
	}
	written := func(r fuse.Request) []byte { return r.(*fuse.WriteRequest).Data }
	for _, c := range []struct {
		name    string
		size    int
		message func(data []byte) []byte
		data    func(fuse.Request) []byte
		keeps   bool
	}{
		{"small write", largeWrite - 1, write, written, false},
		{"largest write", MaxData, write, written, true},
		{
			"setxattr", 100,
			func(data []byte) []byte { return message(21, uint32(len(data)), uint32(0), []byte("user.a\x00"), data) },
			func(r fuse.Request) []byte { return r.(*fuse.SetxattrRequest).Xattr }, false,
		},
		{
			"ioctl", 8,
			func(data []byte) []byte { return message(codeIoctl, [4]uint64{}, data) },
			func(r fuse.Request) []byte { return r.(*IoctlRequest).In }, false,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			want := bytes.Repeat([]byte{'x'}, c.size)
			r := receive(t, c.message(want))
			buffer := bodyOf(r.Hdr())
			Detach(r)
			holds := func() bool { return !reflect.ValueOf(r.Hdr()).Elem().FieldByName("msg").IsNil() }
			if holds() != c.keeps {
				t.Fatalf("the request holds its buffer: %v", holds())
			}
			if !c.keeps {
				clear(buffer)
			}
			if !bytes.Equal(c.data(r), want) {
				t.Error("the request has lost its data")
			}
			if Release(r.Hdr()); holds() {
				t.Error("the request holds its buffer after its release")
			}
		})
	}
}
