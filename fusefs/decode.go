package fusefs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io/fs"
	"reflect"
	"syscall"

	"bazil.org/fuse"

	"dfs/internal/namespace"
)

// Opcodes that are newer than bazil (linux/include/uapi/linux/fuse.h). It passes these requests on
// undecoded, and keeps their bytes until the reply. After a reply of notImplemented, the kernel
// does not send the opcode again.
const (
	codeIoctl   = 39
	codeRename2 = 45
	codeLseek   = 46
	codeTmpfile = 51
	codeStatx   = 52
)

// inHeaderSize is the length of struct fuse_in_header.
const inHeaderSize = 40

// ioctlRequest is an IOCTL.
type ioctlRequest struct {
	fuse.Header
	cmd, outSize uint32
	in           []byte // valid until the reply
}

func (r *ioctlRequest) String() string { return fmt.Sprintf("Ioctl [%v]", &r.Header) }

// rename2Request is a RENAME with the flags of renameat2(2).
type rename2Request struct {
	fuse.RenameRequest
	flags uint32
}

// lseekRequest asks for the next data or the next hole at or after an offset.
type lseekRequest struct {
	fuse.Header
	handle fuse.HandleID
	offset int64
	whence uint32
}

func (r *lseekRequest) String() string { return fmt.Sprintf("Lseek [%v]", &r.Header) }

// getattrStatx marks a GETATTR that represents a STATX, by which the kernel also asks for the birth
// time. Only the format of the reply differs.
const getattrStatx fuse.GetattrFlags = 1 << 31

// decode decodes a request with one of the opcodes above, and returns any other unchanged.
func decode(request fuse.Request) fuse.Request {
	r, ok := request.(*fuse.UnrecognizedRequest)
	if !ok {
		return request
	}
	in, ne := bodyOf(&r.Header), binary.NativeEndian
	switch {
	case r.Opcode == codeIoctl && len(in) >= 32:
		return &ioctlRequest{r.Header, ne.Uint32(in[12:]), ne.Uint32(in[28:]), in[32:]}
	case r.Opcode == codeTmpfile && len(in) >= 12: // a CREATE without a name
		mode := namespace.FileMode(syscall.S_IFREG | ne.Uint32(in[4:])&0o7777)
		return &fuse.CreateRequest{Header: r.Header, Flags: fuse.OpenFlags(ne.Uint32(in)), Mode: mode, Umask: fs.FileMode(ne.Uint32(in[8:])).Perm()}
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
