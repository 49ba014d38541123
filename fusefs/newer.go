package fusefs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"

	"bazil.org/fuse"
)

// Requests that are newer than bazil (linux/include/uapi/linux/fuse.h). It hands them on unread,
// and keeps their bytes until they are answered. One that is answered leftToKernel is not sent
// again.
const (
	codeIoctl   = 39
	codeRename2 = 45
	codeLseek   = 46
	codeStatx   = 52
)

// inHeaderSize is the length of struct fuse_in_header.
const inHeaderSize = 40

// ioctlRequest is an IOCTL. The mount knows none.
type ioctlRequest struct{ fuse.Header }

func (r *ioctlRequest) String() string { return fmt.Sprintf("Ioctl [%v]", &r.Header) }

// rename2Request is a RENAME with the flags of renameat2(2).
type rename2Request struct {
	fuse.RenameRequest
	flags uint32
}

// lseekRequest asks for the next data, or the next hole, from an offset on.
type lseekRequest struct {
	fuse.Header
	handle fuse.HandleID
	offset int64
	whence uint32
}

func (r *lseekRequest) String() string { return fmt.Sprintf("Lseek [%v]", &r.Header) }

// getattrStatx marks a GETATTR that stands for a STATX, by which the kernel asks for the birth time
// as well. Only the form of the answer differs.
const getattrStatx fuse.GetattrFlags = 1 << 31

// decode returns a request as one of these, if it is one, and else as it is.
func decode(request fuse.Request) fuse.Request {
	r, ok := request.(*fuse.UnrecognizedRequest)
	if !ok {
		return request
	}
	in, ne := bodyOf(&r.Header), binary.NativeEndian
	switch {
	case r.Opcode == codeIoctl:
		return &ioctlRequest{r.Header}
	case r.Opcode == codeStatx:
		return &fuse.GetattrRequest{Header: r.Header, Flags: getattrStatx}
	case r.Opcode == codeLseek && len(in) >= 20:
		return &lseekRequest{r.Header, fuse.HandleID(ne.Uint64(in)), int64(ne.Uint64(in[8:])), ne.Uint32(in[16:])}
	case r.Opcode == codeRename2 && len(in) >= 16:
		if names := bytes.Split(in[16:], []byte{0}); len(names) == 3 {
			rename := fuse.RenameRequest{Header: r.Header, NewDir: fuse.NodeID(ne.Uint64(in)), OldName: string(names[0]), NewName: string(names[1])}
			return &rename2Request{rename, ne.Uint32(in[8:])}
		}
	}
	return request
}

// bodyOf returns what follows the header of a request. TestInitFlags checks the fields' names.
func bodyOf(h *fuse.Header) []byte {
	return reflect.ValueOf(h).Elem().FieldByName("msg").Elem().FieldByName("buf").Bytes()[inHeaderSize:]
}
