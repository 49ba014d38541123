package wire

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
// undecoded, and keeps their bytes until the reply. After a reply of NotImplemented, the kernel
// does not send the opcode again.
const (
	codeIoctl   = 39
	codeRename2 = 45
	codeLseek   = 46
	codeSyncFS  = 50
	codeTmpfile = 51
	codeStatx   = 52
)

// InHeaderSize is the length of struct fuse_in_header.
const InHeaderSize = 40

// IoctlRequest is an IOCTL.
type IoctlRequest struct {
	fuse.Header
	Cmd, OutSize uint32
	In           []byte // valid until the reply
}

// String implements fuse.Request.
func (r *IoctlRequest) String() string { return fmt.Sprintf("Ioctl [%v]", &r.Header) }

// Rename2Request is a RENAME with the flags of renameat2(2).
type Rename2Request struct {
	fuse.RenameRequest
	Flags uint32
}

// LseekRequest asks for the next data or the next hole at or after an offset.
type LseekRequest struct {
	fuse.Header
	Handle fuse.HandleID
	Offset int64
	Whence uint32
}

// String implements fuse.Request.
func (r *LseekRequest) String() string { return fmt.Sprintf("Lseek [%v]", &r.Header) }

// SyncFSRequest is a SYNCFS, which the kernel sends for sync(2), syncfs(2) and a remount.
type SyncFSRequest struct{ fuse.Header }

// String implements fuse.Request.
func (r *SyncFSRequest) String() string { return fmt.Sprintf("SyncFS [%v]", &r.Header) }

// GetattrStatx marks a GETATTR that represents a STATX, by which the kernel also asks for the birth
// time. Only the format of the reply differs.
const GetattrStatx fuse.GetattrFlags = 1 << 31

// OpenKillPriv marks an OPEN with FUSE_OPEN_KILL_SUIDGID, which is in a field that bazil does not
// decode. No flag of open(2) uses this bit.
const OpenKillPriv fuse.OpenFlags = 1 << 31

// Decode decodes a request with one of the opcodes above, adds OpenKillPriv to an OPEN, and returns
// any other request unchanged.
func Decode(request fuse.Request) fuse.Request {
	const killSuidgid = 1 << 0 // FUSE_OPEN_KILL_SUIDGID
	if r, ok := request.(*fuse.OpenRequest); ok && r.Flags&fuse.OpenTruncate != 0 && binary.NativeEndian.Uint32(bodyOf(&r.Header)[4:])&killSuidgid != 0 {
		r.Flags |= OpenKillPriv
	}
	r, ok := request.(*fuse.UnrecognizedRequest)
	if !ok {
		return request
	}
	in, ne := bodyOf(&r.Header), binary.NativeEndian
	switch {
	case r.Opcode == codeIoctl && len(in) >= 32:
		return &IoctlRequest{r.Header, ne.Uint32(in[12:]), ne.Uint32(in[28:]), in[32:]}
	case r.Opcode == codeTmpfile && len(in) >= 12: // a CREATE without a name
		mode := namespace.FileMode(syscall.S_IFREG | ne.Uint32(in[4:])&0o7777)
		return &fuse.CreateRequest{Header: r.Header, Flags: fuse.OpenFlags(ne.Uint32(in)), Mode: mode, Umask: fs.FileMode(ne.Uint32(in[8:])).Perm()}
	case r.Opcode == codeSyncFS:
		return &SyncFSRequest{r.Header}
	case r.Opcode == codeStatx:
		return &fuse.GetattrRequest{Header: r.Header, Flags: GetattrStatx}
	case r.Opcode == codeLseek && len(in) >= 20:
		return &LseekRequest{r.Header, fuse.HandleID(ne.Uint64(in)), int64(ne.Uint64(in[8:])), ne.Uint32(in[16:])}
	case r.Opcode == codeRename2 && len(in) >= 16:
		if names := bytes.Split(in[16:], []byte{0}); len(names) == 3 {
			rename := fuse.RenameRequest{Header: r.Header, NewDir: fuse.NodeID(ne.Uint64(in)), OldName: string(names[0]), NewName: string(names[1])}
			return &Rename2Request{rename, ne.Uint32(in[8:])}
		}
	}
	return request
}

// bodyOf returns what follows the header of a request. TestBazilFields in fusefs checks the fields'
// names.
func bodyOf(h *fuse.Header) []byte {
	return reflect.ValueOf(h).Elem().FieldByName("msg").Elem().FieldByName("buf").Bytes()[InHeaderSize:]
}
