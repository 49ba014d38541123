package namespace

import "io/fs"

// FileMode turns st_mode into Go's form.
func FileMode(m uint32) fs.FileMode {
	out := fs.FileMode(m & 0o777)
	switch m & TypeMask {
	case TypeDir:
		out |= fs.ModeDir
	case TypeSymlink:
		out |= fs.ModeSymlink
	case TypeFifo:
		out |= fs.ModeNamedPipe
	case TypeSocket:
		out |= fs.ModeSocket
	case TypeChar:
		out |= fs.ModeDevice | fs.ModeCharDevice
	case TypeBlock:
		out |= fs.ModeDevice
	}
	if m&SetUID != 0 {
		out |= fs.ModeSetuid
	}
	if m&SetGID != 0 {
		out |= fs.ModeSetgid
	}
	if m&Sticky != 0 {
		out |= fs.ModeSticky
	}
	return out
}

// StatMode turns Go's form into st_mode.
func StatMode(m fs.FileMode) uint32 {
	out := PermBits(m)
	switch {
	case m&fs.ModeDir != 0:
		out |= TypeDir
	case m&fs.ModeSymlink != 0:
		out |= TypeSymlink
	case m&fs.ModeNamedPipe != 0:
		out |= TypeFifo
	case m&fs.ModeSocket != 0:
		out |= TypeSocket
	case m&fs.ModeCharDevice != 0:
		out |= TypeChar
	case m&fs.ModeDevice != 0:
		out |= TypeBlock
	default:
		out |= TypeRegular
	}
	return out
}

// PermBits returns permission, setuid, setgid and sticky bits of st_mode.
func PermBits(m fs.FileMode) uint32 {
	out := uint32(m.Perm())
	if m&fs.ModeSetuid != 0 {
		out |= SetUID
	}
	if m&fs.ModeSetgid != 0 {
		out |= SetGID
	}
	if m&fs.ModeSticky != 0 {
		out |= Sticky
	}
	return out
}
