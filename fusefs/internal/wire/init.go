package wire

import (
	"encoding/binary"
	"fmt"
	"os"
	"reflect"
	"unsafe"

	"bazil.org/fuse"
)

// InitFlags are the features that the INIT exchange negotiates.
type InitFlags uint64

// The features that a mount may request.
const (
	InitAsyncRead        = InitFlags(fuse.InitAsyncRead)
	InitPOSIXLocks       = InitFlags(fuse.InitPOSIXLocks)
	InitAtomicTrunc      = InitFlags(fuse.InitAtomicTrunc)
	InitExportSupport    = InitFlags(fuse.InitExportSupport)
	InitBigWrites        = InitFlags(fuse.InitBigWrites)
	InitDontMask         = InitFlags(fuse.InitDontMask)
	InitFlockLocks       = InitFlags(fuse.InitFlockLocks)
	InitAutoInvalData    = InitFlags(fuse.InitAutoInvalData)
	InitAsyncDIO         = InitFlags(fuse.InitAsyncDIO)
	InitParallelDirOps   = InitFlags(fuse.InitParallelDirOps)
	InitPosixACL         = InitFlags(fuse.InitPosixACL)
	InitHandleKillPrivV2 = InitFlags(fuse.InitHandleKillPrivV2)
	InitSetxattrExt      = InitFlags(fuse.InitSetxattrExt)
)

// The features that bazil cannot negotiate.
const (
	InitMaxPages   InitFlags = 1 << 22 // Linux 4.20
	initExt        InitFlags = 1 << 30 // the upper 32 flags follow in a second word
	InitDirectMmap InitFlags = 1 << 36 // Linux 6.6
	InitHasResend  InitFlags = 1 << 39 // Linux 6.9
	InitAllowIDMap InitFlags = 1 << 40 // Linux 6.12
	InitHasSyncFS  InitFlags = 1 << 44 // Linux 7.4, if root has opened /dev/fuse
)

// The minor versions of protocol 7 that this package speaks.
const oldestMinor, newestMinor = 17, 33

// defaultMaxPages is the kernel's limit on the pages of a request without InitMaxPages.
const defaultMaxPages = 32

// InitSize is the size of the buffer into which the INIT request is read (FUSE_MIN_READ_BUFFER).
const InitSize = 8192

// InitConfig is what a mount asks of the kernel.
type InitConfig struct {
	Flags                     InitFlags
	MaxReadahead              uint32 // bytes
	MaxBackground, Congestion uint16 // requests
	PageSize                  int
}

// Negotiated is the minor version and the features that both sides support.
type Negotiated struct {
	Minor uint32
	Flags InitFlags
}

// NewConn returns bazil's connection for a descriptor whose INIT request was answered by
// AnswerInit. bazil's own exchange cannot ask for large requests or for the upper 32 flags.
func NewConn(dev *os.File, n Negotiated) *fuse.Conn {
	conn := &fuse.Conn{}
	*field[*os.File](conn, "dev") = dev
	*field[fuse.Protocol](conn, "proto") = fuse.Protocol{Major: 7, Minor: n.Minor}
	*field[fuse.InitFlags](conn, "flags") = fuse.InitFlags(n.Flags)
	return conn
}

// field returns an unexported field of a connection. TestBazilFields in fusefs checks the names.
func field[T any](conn *fuse.Conn, name string) *T {
	return (*T)(unsafe.Pointer(reflect.ValueOf(conn).Elem().FieldByName(name).UnsafeAddr()))
}

// AnswerInit returns the reply to an INIT request, and what it negotiates.
// request has InitSize bytes, and is zero where an older kernel has omitted fields.
func AnswerInit(request []byte, want InitConfig) (reply []byte, n Negotiated, err error) {
	ne, body := binary.NativeEndian, request[InHeaderSize:]
	minor, offered := min(ne.Uint32(body[4:]), newestMinor), InitFlags(ne.Uint32(body[12:]))
	if minor < oldestMinor {
		return nil, n, fmt.Errorf("the kernel supports FUSE 7.%d, but dfs requires 7.%d", minor, oldestMinor)
	}
	if offered&initExt != 0 {
		offered |= InitFlags(ne.Uint32(body[16:])) << 32
	}
	flags := offered & (want.Flags | initExt | InitMaxPages)
	maxWrite, maxPages := min(MaxData, defaultMaxPages*want.PageSize), 0
	if flags&InitMaxPages != 0 {
		// An unaligned buffer spans one more page. The kernel silently lowers the number to
		// fs.fuse.max_pages_limit, and then sends smaller requests.
		maxWrite, maxPages = MaxData, MaxData/want.PageSize+1
	}
	out := NewReply(64)
	out.U32(7)
	out.U32(minor)
	out.U32(want.MaxReadahead)
	out.U32(uint32(flags))
	out.Bytes = ne.AppendUint16(ne.AppendUint16(out.Bytes, want.MaxBackground), want.Congestion)
	out.U32(uint32(maxWrite))
	out.U32(0) // time_gran: nanoseconds
	out.Bytes = ne.AppendUint16(ne.AppendUint16(out.Bytes, uint16(maxPages)), 0)
	out.U32(uint32(flags >> 32))
	out.Bytes = append(out.Bytes, make([]byte, 28)...)
	return out.Finish(fuse.RequestID(ne.Uint64(request[8:]))), Negotiated{minor, flags}, nil
}
