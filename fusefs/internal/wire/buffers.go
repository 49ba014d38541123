package wire

import (
	"bytes"
	"os"
	"reflect"
	"unsafe"

	"bazil.org/fuse"

	"dfs/internal/dfs"
)

// MaxData is the most bytes that one READ or WRITE carries. It equals the size of a frame, so that
// a full WRITE is one mutation of a chunk.
const MaxData = dfs.FrameSize

// bufferSize is the size of the buffers into which bazil reads requests. The kernel refuses a
// buffer that could not hold the largest WRITE, and bazil has no option for the size.
//
//go:linkname bufferSize bazil.org/fuse.bufSize
var bufferSize int

func init() { bufferSize = os.Getpagesize() + MaxData }

// largeWrite is the size from which a waiting WRITE keeps its buffer, to save a copy.
const largeWrite = 128 * dfs.KiB

// Detach copies what a request needs out of its buffer and releases the buffer, so that a small
// request does not hold a large buffer while it waits. Afterwards the caller must not use the
// request's Respond methods, which would release the buffer again.
func Detach(request fuse.Request) {
	switch r := request.(type) {
	case *fuse.WriteRequest:
		if len(r.Data) >= largeWrite {
			return
		}
		r.Data = bytes.Clone(r.Data)
	case *fuse.SetxattrRequest:
		r.Xattr = bytes.Clone(r.Xattr)
	case *IoctlRequest:
		r.In = bytes.Clone(r.In)
	}
	Release(request.Hdr())
}

// bufferOffset locates the field of a request's header that points to its buffer. TestBazilFields
// in fusefs checks its name.
var bufferOffset = func() uintptr {
	f, _ := reflect.TypeFor[fuse.Header]().FieldByName("msg")
	return f.Offset
}()

// Release returns a request's buffer to bazil, if the request still has one.
func Release(h *fuse.Header) {
	if buffer := (*unsafe.Pointer)(unsafe.Add(unsafe.Pointer(h), bufferOffset)); *buffer != nil {
		(&fuse.ForgetRequest{Header: *h}).Respond() // FORGET has no reply, so this only releases the buffer
		*buffer = nil
	}
}
